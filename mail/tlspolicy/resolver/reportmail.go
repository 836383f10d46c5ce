package resolver

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
)

// reportMail is a TLS report to be sent by email (RFC 8460 section 5.3).
type reportMail struct {
	from    mail.Address
	domain  string // the domain that the report covers
	day     string
	id      string
	gzipped []byte // the compressed JSON report
}

func compress(data []byte) ([]byte, error) {
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	_, err := z.Write(data)
	if cerr := z.Close(); err == nil {
		err = cerr
	}
	return buf.Bytes(), err
}

// render returns the complete message. Its "TLS-Required: No" header allows delivery even if the domain's TLS is
// broken, which may be what it reports.
func (m *reportMail) render(to mail.Address, now time.Time) []byte {
	endTime := endOfDay(m.day).Unix() - 1
	submitter := m.from.Domain()
	filename := fmt.Sprintf("%s!%s!%d!%d.json.gz", submitter, m.domain, endTime-86399, endTime)
	boundary := "=_" + strings.ReplaceAll(m.id, "@", "_")
	var buf strings.Builder
	for _, f := range [][2]string{
		{"From", "<" + m.from.Wire() + ">"},
		{"To", "<" + to.Wire() + ">"},
		{"Date", now.UTC().Format(time.RFC1123Z)},
		{"Message-ID", "<" + m.id + ">"},
		{"Subject", fmt.Sprintf("Report Domain: %s Submitter: %s Report-ID: <%s>", m.domain, submitter, m.id)},
		{"TLS-Report-Domain", m.domain},
		{"TLS-Report-Submitter", string(submitter)},
		{"TLS-Required", "No"},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", fmt.Sprintf("multipart/report; report-type=\"tlsrpt\";\r\n\tboundary=%q", boundary)},
	} {
		buf.WriteString(f[0] + ": " + f[1] + "\r\n")
	}
	fmt.Fprintf(&buf, "\r\n--%s\r\nContent-Type: text/plain; charset=us-ascii\r\n\r\n", boundary)
	fmt.Fprintf(&buf, "This is an aggregate TLS report from %s for %s,\r\ncovering %s (UTC). The report is attached.\r\n", submitter, m.domain, m.day)
	fmt.Fprintf(&buf, "\r\n--%s\r\nContent-Type: application/tlsrpt+gzip\r\nContent-Transfer-Encoding: base64\r\nContent-Disposition: attachment;\r\n\tfilename=%q\r\n\r\n", boundary, filename)
	for encoded := base64.StdEncoding.EncodeToString(m.gzipped); encoded != ""; {
		n := min(76, len(encoded))
		buf.WriteString(encoded[:n] + "\r\n")
		encoded = encoded[n:]
	}
	fmt.Fprintf(&buf, "--%s--\r\n", boundary)
	return []byte(buf.String())
}
