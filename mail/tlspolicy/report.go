package tlspolicy

import (
	"encoding/json"
	"net/url"
	"strings"
	"unicode"
)

// Report is what a domain is told of a day (RFC 8460 section 4.4).
type Report struct {
	Organization string    `json:"organization-name"`
	Range        dates     `json:"date-range"`
	Contact      string    `json:"contact-info"`
	ID           string    `json:"report-id"`
	Policies     []summary `json:"policies"`
}

type dates struct {
	Start string `json:"start-datetime"`
	End   string `json:"end-datetime"`
}

type summary struct {
	Policy struct {
		Kind   Kind     `json:"policy-type"`
		Text   []string `json:"policy-string,omitempty"`
		Domain string   `json:"policy-domain"`
		Hosts  []string `json:"mx-host,omitempty"`
	} `json:"policy"`
	Summary struct {
		Good   int64 `json:"total-successful-session-count"`
		Failed int64 `json:"total-failure-session-count"`
	} `json:"summary"`
	Details []detail `json:"failure-details,omitempty"`
}

type detail struct {
	Result string `json:"result-type"`
	From   string `json:"sending-mta-ip,omitempty"`
	Host   string `json:"receiving-mx-hostname,omitempty"`
	Greets string `json:"receiving-mx-helo,omitempty"`
	To     string `json:"receiving-ip,omitempty"`
	N      int64  `json:"failed-session-count"`
	Reason string `json:"failure-reason-code,omitempty"`
}

// Report is the day's for a domain; r has who sends it.
func (t *Tally) Report(domain string, r Report) ([]byte, error) {
	r.Range = dates{t.Day + "T00:00:00Z", t.Day + "T23:59:59Z"}
	for _, row := range t.of(domain) {
		var p summary
		p.Policy.Kind, p.Policy.Domain, p.Policy.Text, p.Policy.Hosts = row.Kind, row.Domain, row.Text, row.Hosts
		p.Summary.Good = row.Good
		for _, c := range row.Faults {
			p.Summary.Failed += c.N
			p.Details = append(p.Details, detail{c.Result, c.From, c.Host, c.Greets, c.To, c.N, c.Text})
		}
		r.Policies = append(r.Policies, p)
	}
	return json.MarshalIndent(r, "", " ")
}

// maxPlaces is how many places of a domain get its report.
const maxPlaces = 4

// ReportTo reads the TXT records of _smtp._tls.DOMAIN, and gives where the domain wants its reports
// (RFC 8460 section 3): URLs that begin with mailto: or https:. As with policies, one record counts or
// none.
func ReportTo(records []string) []string {
	var found []string
	seen := false
	for _, r := range records {
		fields := tags(r)
		if len(fields) == 0 || fields[0] != [2]string{"v", "TLSRPTv1"} {
			continue
		}
		if seen {
			return nil
		}
		seen = true
		for _, f := range fields {
			if f[0] == "rua" {
				found = places(f[1])
			}
		}
	}
	return found
}

func places(list string) (out []string) {
	for text := range strings.SplitSeq(list, ",") {
		text = strings.TrimSpace(text)
		u, err := url.Parse(text)
		if err != nil || len(out) == maxPlaces || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > unicode.MaxASCII }) {
			continue
		}
		if u.Scheme == "mailto" && strings.Contains(u.Opaque, "@") || u.Scheme == "https" && u.Host != "" && u.User == nil {
			out = append(out, text)
		}
	}
	return out
}
