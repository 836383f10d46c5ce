package tlspolicy

import (
	"encoding/json"
	"net/url"
	"strings"
	"unicode"
)

// Report is the daily TLS report for one domain (RFC 8460 section 4.4).
type Report struct {
	Organization string         `json:"organization-name"`
	Range        dateRange      `json:"date-range"`
	Contact      string         `json:"contact-info"`
	ID           string         `json:"report-id"`
	Policies     []policyResult `json:"policies"`
}

type dateRange struct {
	Start string `json:"start-datetime"`
	End   string `json:"end-datetime"`
}

// policyResult is the section of a Report for one policy.
type policyResult struct {
	Policy struct {
		Kind   Kind     `json:"policy-type"`
		Text   []string `json:"policy-string,omitempty"`
		Domain string   `json:"policy-domain"`
		Hosts  []string `json:"mx-host,omitempty"`
	} `json:"policy"`
	Summary struct {
		Successful int64 `json:"total-successful-session-count"`
		Failed     int64 `json:"total-failure-session-count"`
	} `json:"summary"`
	Details []failureDetail `json:"failure-details,omitempty"`
}

type failureDetail struct {
	Result      string `json:"result-type"`
	SendingIP   string `json:"sending-mta-ip,omitempty"`
	Host        string `json:"receiving-mx-hostname,omitempty"`
	Helo        string `json:"receiving-mx-helo,omitempty"`
	ReceivingIP string `json:"receiving-ip,omitempty"`
	Count       int64  `json:"failed-session-count"`
	Reason      string `json:"failure-reason-code,omitempty"`
}

// Report returns the day's JSON report for a domain. r supplies the organization, contact and report ID.
func (d *DailyStats) Report(domain string, r Report) ([]byte, error) {
	r.Range = dateRange{d.Day + "T00:00:00Z", d.Day + "T23:59:59Z"}
	for _, stats := range d.forDomain(domain) {
		var p policyResult
		p.Policy.Kind, p.Policy.Domain, p.Policy.Text, p.Policy.Hosts = stats.Kind, stats.Domain, stats.Text, stats.Hosts
		p.Summary.Successful = stats.Successful
		for _, c := range stats.Failures {
			p.Summary.Failed += c.N
			p.Details = append(p.Details, failureDetail{c.Result, c.SendingIP, c.Host, c.Helo, c.ReceivingIP, c.N, c.Reason})
		}
		r.Policies = append(r.Policies, p)
	}
	return json.MarshalIndent(r, "", " ")
}

// maxReportURIs is the maximum number of destinations for one domain's report.
const maxReportURIs = 4

// ReportURIs returns the mailto: and https: reporting URIs from the TXT records of _smtp._tls.DOMAIN (RFC 8460
// section 3). As with MTA-STS, multiple records count as none.
func ReportURIs(records []string) []string {
	var uris []string
	seen := false
	for _, r := range records {
		fields := parseTags(r)
		if len(fields) == 0 || fields[0] != [2]string{"v", "TLSRPTv1"} {
			continue
		}
		if seen {
			return nil
		}
		seen = true
		for _, f := range fields {
			if f[0] == "rua" {
				uris = parseRUA(f[1])
			}
		}
	}
	return uris
}

func parseRUA(list string) (out []string) {
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		u, err := url.Parse(text)
		if err != nil || len(out) == maxReportURIs || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > unicode.MaxASCII }) {
			continue
		}
		if u.Scheme == "mailto" && strings.Contains(u.Opaque, "@") || u.Scheme == "https" && u.Host != "" && u.User == nil {
			out = append(out, text)
		}
	}
	return out
}
