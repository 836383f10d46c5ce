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

// letter is a report as mail (RFC 8460 section 5.3).
type letter struct {
	from   mail.Address
	domain string // that it is about
	day    string
	id     string
	packed []byte // by gzip
}

func pack(text []byte) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, err := z.Write(text)
	if cerr := z.Close(); err == nil {
		err = cerr
	}
	return b.Bytes(), err
}

// text is the whole message. Its field TLS-Required lets it arrive though the domain's TLS is broken:
// that is what it tells of.
func (l *letter) text(to mail.Address, now time.Time) []byte {
	last := end(l.day).Unix() - 1
	submitter := l.from.Domain()
	name := fmt.Sprintf("%s!%s!%d!%d.json.gz", submitter, l.domain, last-86399, last)
	bound := "=_" + strings.ReplaceAll(l.id, "@", "_")
	var b strings.Builder
	for _, f := range [][2]string{
		{"From", "<" + l.from.Wire() + ">"},
		{"To", "<" + to.Wire() + ">"},
		{"Date", now.UTC().Format(time.RFC1123Z)},
		{"Message-ID", "<" + l.id + ">"},
		{"Subject", fmt.Sprintf("Report Domain: %s Submitter: %s Report-ID: <%s>", l.domain, submitter, l.id)},
		{"TLS-Report-Domain", l.domain},
		{"TLS-Report-Submitter", string(submitter)},
		{"TLS-Required", "No"},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", fmt.Sprintf("multipart/report; report-type=\"tlsrpt\";\r\n\tboundary=%q", bound)},
	} {
		b.WriteString(f[0] + ": " + f[1] + "\r\n")
	}
	fmt.Fprintf(&b, "\r\n--%s\r\nContent-Type: text/plain; charset=us-ascii\r\n\r\n", bound)
	fmt.Fprintf(&b, "This is an aggregate TLS report from %s for %s,\r\ncovering %s (UTC). The report is attached.\r\n", submitter, l.domain, l.day)
	fmt.Fprintf(&b, "\r\n--%s\r\nContent-Type: application/tlsrpt+gzip\r\nContent-Transfer-Encoding: base64\r\nContent-Disposition: attachment;\r\n\tfilename=%q\r\n\r\n", bound, name)
	for code := base64.StdEncoding.EncodeToString(l.packed); code != ""; {
		n := min(76, len(code))
		b.WriteString(code[:n] + "\r\n")
		code = code[n:]
	}
	fmt.Fprintf(&b, "--%s--\r\n", bound)
	return []byte(b.String())
}
