package mailgen

import (
	"bytes"
	"mime/quotedprintable"
	"time"

	"bsmtpd/mail"
)

const crlf = "\r\n"

// MaxLineBytes is the maximum length of a line without its CRLF (RFC 5322 section 2.1.1).
const MaxLineBytes = 998

// Part is an encoded MIME body part.
type Part struct {
	Header  string // Content-* header fields, each ending in CRLF
	Content []byte // ends with CRLF
}

// NewPart returns a part with unencoded content, which must satisfy HasValidLines.
func NewPart(mediaType string, content []byte) Part {
	if mail.IsASCII(content) {
		return labeledPart(mediaType, content, "7bit")
	}
	return labeledPart(mediaType, content, "8bit")
}

func labeledPart(mediaType string, content []byte, encoding string) Part {
	return Part{"Content-Type: " + mediaType + crlf + "Content-Transfer-Encoding: " + encoding + crlf, content}
}

// TextPart returns text as a UTF-8 text/plain part in language l.
func TextPart(text string, l Locale) Part {
	return SevenBitPart("text/plain; charset=utf-8"+crlf+"Content-Language: "+string(l), []byte(text))
}

// SevenBitPart returns a part with b unchanged if it is valid 7bit content, and as quoted-printable otherwise.
func SevenBitPart(mediaType string, b []byte) Part {
	if HasValidLines(b) && mail.IsASCII(b) {
		return NewPart(mediaType, b)
	}
	var out bytes.Buffer
	w := quotedprintable.NewWriter(&out)
	w.Write(b) // a bytes.Buffer never fails
	w.Close()
	if !bytes.HasSuffix(out.Bytes(), []byte(crlf)) {
		out.WriteString(crlf)
	}
	return labeledPart(mediaType, out.Bytes(), "quoted-printable")
}

// HasValidLines reports whether b consists of CRLF-terminated lines of at most MaxLineBytes without NUL, as the
// 7bit and 8bit encodings require (RFC 2045 sections 2.7 and 2.8).
func HasValidLines(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	if !bytes.HasSuffix(b, []byte(crlf)) || bytes.IndexByte(b, 0) >= 0 {
		return false
	}
	for line := range bytes.SplitSeq(b[:len(b)-2], []byte(crlf)) {
		if len(line) > MaxLineBytes || bytes.ContainsAny(line, "\r\n") {
			return false
		}
	}
	return true
}

// HeaderDate formats a time as an RFC 5322 date.
func HeaderDate(t mail.Time) string { return t.Std().UTC().Format(time.RFC1123Z) }

// HeaderAddress formats an address as a header value. a must be valid according to mail.ParseAddress.
func HeaderAddress(a mail.Address) string { return "<" + a.Wire() + ">" }
