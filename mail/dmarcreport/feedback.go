package dmarcreport

import (
	"cmp"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/reportmail"
)

// feedback is the XML document of a report (RFC 7489 appendix C).
type feedback struct {
	XMLName xml.Name        `xml:"feedback"`
	Version string          `xml:"version"`
	OrgName mail.Domain     `xml:"report_metadata>org_name"`
	Email   string          `xml:"report_metadata>email"`
	ID      string          `xml:"report_metadata>report_id"`
	Begin   int64           `xml:"report_metadata>date_range>begin"`
	End     int64           `xml:"report_metadata>date_range>end"`
	Errors  []string        `xml:"report_metadata>error"`
	Policy  publishedPolicy `xml:"policy_published"`
	Rows    []row           `xml:"record"`
}

// publishedPolicy is the DMARC record that a report refers to.
type publishedPolicy struct {
	Domain  mail.Domain `xml:"domain" json:"domain"`
	ADKIM   string      `xml:"adkim" json:"adkim"`
	ASPF    string      `xml:"aspf" json:"aspf"`
	P       string      `xml:"p" json:"p"`
	SP      string      `xml:"sp" json:"sp"`
	Percent int         `xml:"pct" json:"pct"`
	FO      string      `xml:"fo" json:"fo"`
}

func newPublishedPolicy(domain mail.Domain, r *msgauth.DMARCRecord) publishedPolicy {
	return publishedPolicy{Domain: domain, ADKIM: pick(r.StrictDKIM, "s", "r"), ASPF: pick(r.StrictSPF, "s", "r"),
		P: r.P.String(), SP: r.SP.String(), Percent: r.Percent, FO: r.FailureOptions}
}

func pick(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}

// row describes the messages with the same source, identifiers, results and disposition. It holds no address and no
// recipient domain, which would reveal where mail is forwarded.
type row struct {
	SourceIP     string       `xml:"row>source_ip" json:"ip"`
	Count        int64        `xml:"row>count" json:"-"`
	Disposition  string       `xml:"row>policy_evaluated>disposition" json:"action"`
	AlignedDKIM  string       `xml:"row>policy_evaluated>dkim" json:"adkim"`
	AlignedSPF   string       `xml:"row>policy_evaluated>spf" json:"aspf"`
	Reasons      []reason     `xml:"row>policy_evaluated>reason" json:"reasons,omitempty"`
	EnvelopeFrom mail.Domain  `xml:"identifiers>envelope_from" json:"sender"`
	HeaderFrom   mail.Domain  `xml:"identifiers>header_from" json:"from"`
	DKIM         []authResult `xml:"auth_results>dkim" json:"dkim,omitempty"`
	SPF          authResult   `xml:"auth_results>spf" json:"spf"`
}

// reason explains why a disposition differs from the published policy.
type reason struct {
	Type    string `xml:"type" json:"t"`
	Comment string `xml:"comment,omitempty" json:"c,omitempty"`
}

// authResult is the result of SPF or of one DKIM signature, regardless of alignment.
type authResult struct {
	Domain   mail.Domain    `xml:"domain" json:"d"`
	Selector string         `xml:"selector,omitempty" json:"s,omitempty"`
	Scope    string         `xml:"scope,omitempty" json:"scope,omitempty"`
	Result   msgauth.Result `xml:"result" json:"r"`
}

// newRow returns the row in which a message is counted for one of its authors.
func newRow(h msgauth.Handling, author *msgauth.Author) row {
	spf := h.Report.SPF
	r := row{SourceIP: h.Client.Unmap().WithZone("").String(), Disposition: msgauth.PolicyNone.String(), HeaderFrom: author.Domain,
		AlignedDKIM: pick(author.DKIM, "pass", "fail"), AlignedSPF: pick(author.SPF, "pass", "fail"),
		SPF: authResult{Domain: spf.Domain, Scope: pick(spf.FromHELO, "helo", "mfrom"), Result: cmp.Or(spf.Result, msgauth.None)}}
	if !spf.FromHELO {
		r.EnvelopeFrom = spf.Domain
	}
	// A sender must not learn from reports what the filter catches. A rejection is known to it already, but a quarantine
	// is reported only if DMARC called for one.
	if h.Action == msgauth.PolicyQuarantine && (author.Result != msgauth.Fail || author.Policy == msgauth.PolicyNone || h.Report.DMARC.Vouched) {
		h.Action = msgauth.PolicyNone
	}
	if author.Result != msgauth.Pass {
		r.Disposition, r.Reasons = h.Action.String(), overrideReasons(h, author)
	}
	for _, s := range h.Report.DKIM {
		if s.Domain == "" {
			continue
		}
		selector, _ := mail.ParseDomain(s.Selector) // empty if it is malformed
		r.DKIM = append(r.DKIM, authResult{Domain: s.Domain, Selector: string(selector), Result: s.Result})
	}
	return r
}

// overrideReasons explains why a message that did not pass was handled otherwise than its author domain published.
// It returns nil if it was not.
func overrideReasons(h msgauth.Handling, author *msgauth.Author) (out []reason) {
	switch {
	case h.Action == author.Requested:
		return nil
	case h.Action > author.Requested:
		return []reason{{"local_policy", "stopped by other checks"}}
	case author.Result == msgauth.TempError:
		return []reason{{"other", "temporary DNS failure"}}
	case author.Policy == author.Requested:
	case author.Record.Percent == 0:
		out = []reason{{Type: "sampled_out"}}
	default:
		out = []reason{{"other", "policy test mode (t=y)"}}
	}
	switch {
	case h.Action >= author.Policy:
		return out
	case h.Report.DMARC.Vouched:
		return append(out, reason{"trusted_forwarder", "arc=pass"})
	case h.MailingList:
		return append(out, reason{Type: "mailing_list"})
	}
	return append(out, reason{Type: "local_policy"})
}

// key encodes the row without its count.
func (r row) key() string {
	b, _ := json.Marshal(r) // strings cannot fail
	return string(b)
}

// compose returns the message for a report of a closed period (RFC 7489 section 7.2.1.1). A report that is sent again
// has the same ID and file name, so that its receiver can discard the duplicate.
func compose(from mail.Address, begin, end time.Time, rep *report) (*reportmail.Message, error) {
	submitter, domain := from.Domain(), rep.Policy.Domain
	doc := feedback{Version: "1.0", OrgName: submitter, Email: from.Wire(), ID: rep.ID + "@" + string(submitter),
		Begin: begin.Unix(), End: end.Unix() - 1, Policy: rep.Policy}
	if rep.Omitted > 0 {
		doc.Errors = []string{fmt.Sprintf("messages omitted because the report reached its size limit: %d", rep.Omitted)}
	}
	for _, key := range slices.Sorted(maps.Keys(rep.Rows)) {
		r := row{Count: rep.Rows[key]}
		if err := json.Unmarshal([]byte(key), &r); err != nil {
			return nil, fmt.Errorf("the saved counts are damaged: %w", err)
		}
		doc.Rows = append(doc.Rows, r)
	}
	data, err := xml.MarshalIndent(doc, "", "  ")
	if err != nil {
		return nil, err
	}
	return &reportmail.Message{
		From: from, Domain: string(domain), ID: doc.ID, ContentType: "multipart/mixed",
		Text: fmt.Sprintf("This is a DMARC aggregate report from %s for %s,\r\ncovering %s (UTC). The report is attached.\r\n",
			submitter, domain, begin.UTC().Format(time.DateOnly)),
		Filename:  fmt.Sprintf("%s!%s!%d!%d!%s.xml.gz", submitter, domain, doc.Begin, doc.End, rep.ID),
		MediaType: "application/gzip",
		Gzipped:   reportmail.Compress(slices.Concat([]byte(xml.Header), data, []byte("\n"))),
	}, nil
}
