// Package reportmail composes the messages that carry TLS reports (RFC 8460 section 5.3) and DMARC aggregate reports
// (RFC 7489 section 7.2.1.1), and parses the addresses to which they are sent.
package reportmail

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

// SubjectPrefix starts the subject of both kinds of report.
const SubjectPrefix = "Report Domain:"

// base64LineBytes is the length of an encoded line (RFC 2045 section 6.8).
const base64LineBytes = 76

// Message is a report to be sent by email. All its strings must be ASCII and safe in a header.
type Message struct {
	From        mail.Address
	Domain      string      // the domain that the report covers
	ID          string      // the Report-ID, in the form of a Message-ID without angle brackets
	Headers     [][2]string // names and values of additional header fields
	ContentType string      // a multipart type, without the boundary
	Text        string      // explanation for a human reader, ending in CRLF

	Filename  string
	MediaType string // of the attachment
	Gzipped   []byte // the attachment
}

// Compress returns data in gzip format.
func Compress(data []byte) []byte {
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	z.Write(data) // a bytes.Buffer never fails
	z.Close()
	return buf.Bytes()
}

// EncodedSize returns the size of the attachment in bytes after transfer encoding.
func (m *Message) EncodedSize() int64 {
	n := base64.StdEncoding.EncodedLen(len(m.Gzipped))
	return int64(n + 2*((n+base64LineBytes-1)/base64LineBytes))
}

// Render returns the complete message for one recipient.
func (m *Message) Render(to mail.Address, now time.Time) []byte {
	id, _, _ := strings.Cut(m.ID, "@")
	boundary := "=_" + id
	var buf bytes.Buffer
	headers := append([][2]string{
		{"From", "<" + m.From.Wire() + ">"},
		{"To", "<" + to.Wire() + ">"},
		{"Date", now.UTC().Format(time.RFC1123Z)},
		{"Message-ID", "<" + m.ID + ">"},
		{"Subject", fmt.Sprintf("%s %s Submitter: %s Report-ID: <%s>", SubjectPrefix, m.Domain, m.From.Domain(), m.ID)},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", fmt.Sprintf("%s;\r\n\tboundary=%q", m.ContentType, boundary)},
	}, m.Headers...)
	for _, f := range headers {
		buf.WriteString(f[0] + ": " + f[1] + "\r\n")
	}
	fmt.Fprintf(&buf, "\r\n--%s\r\nContent-Type: text/plain; charset=us-ascii\r\n\r\n%s", boundary, m.Text)
	fmt.Fprintf(&buf, "\r\n--%s\r\nContent-Type: %s\r\nContent-Transfer-Encoding: base64\r\nContent-Disposition: attachment;\r\n\tfilename=%q\r\n\r\n",
		boundary, m.MediaType, m.Filename)
	for encoded := base64.StdEncoding.EncodeToString(m.Gzipped); encoded != ""; {
		n := min(base64LineBytes, len(encoded))
		buf.WriteString(encoded[:n] + "\r\n")
		encoded = encoded[n:]
	}
	fmt.Fprintf(&buf, "--%s--\r\n", boundary)
	return buf.Bytes()
}

// ParseMailto returns the address in a mailto URI (RFC 6068). It ignores any header fields in the URI.
func ParseMailto(uri string) (mail.Address, error) {
	scheme, rest, _ := strings.Cut(uri, ":")
	if !strings.EqualFold(scheme, "mailto") {
		return "", fmt.Errorf("%q is not a mailto URI", uri)
	}
	rest, _, _ = strings.Cut(rest, "?")
	addr, err := url.PathUnescape(rest)
	if err != nil {
		return "", err
	}
	return mail.ParseAddress(strings.TrimSpace(addr))
}
