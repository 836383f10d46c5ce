package resolver

import (
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/mail/reportmail"
)

// newReportMail returns the message for a domain's JSON report (RFC 8460 section 5.3). Its "TLS-Required: No" header
// allows delivery even if the domain's TLS is broken, which may be what it reports.
func newReportMail(from mail.Address, domain, day, id string, report []byte) *reportmail.Message {
	endTime := endOfDay(day).Unix() - 1
	submitter := from.Domain()
	return &reportmail.Message{
		From: from, Domain: domain, ID: id,
		Headers:     [][2]string{{"TLS-Report-Domain", domain}, {"TLS-Report-Submitter", string(submitter)}, {"TLS-Required", "No"}},
		ContentType: `multipart/report; report-type="tlsrpt"`,
		Text:        fmt.Sprintf("This is an aggregate TLS report from %s for %s,\r\ncovering %s (UTC). The report is attached.\r\n", submitter, domain, day),
		Filename:    fmt.Sprintf("%s!%s!%d!%d.json.gz", submitter, domain, endTime-86399, endTime),
		MediaType:   "application/tlsrpt+gzip",
		Gzipped:     reportmail.Compress(report),
	}
}
