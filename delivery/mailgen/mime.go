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

// NewPart returns a part whose content is already in the given transfer encoding.
func NewPart(mediaType string, content []byte, encoding string) Part {
	return Part{"Content-Type: " + mediaType + crlf + "Content-Transfer-Encoding: " + encoding + crlf, content}
}

// TextPart returns text as a UTF-8 text/plain part in language l.
func TextPart(text string, l Locale) Part {
	content, encoding := EncodeText([]byte(text))
	return NewPart("text/plain; charset=utf-8"+crlf+"Content-Language: "+string(l), content, encoding)
}

// EncodeText returns b unchanged if it is valid 7bit content, and as quoted-printable otherwise. It also returns
// the name of the transfer encoding.
func EncodeText(b []byte) (content []byte, encoding string) {
	if HasValidLines(b) && IsASCII(b) {
		return b, "7bit"
	}
	var out bytes.Buffer
	w := quotedprintable.NewWriter(&out)
	w.Write(b) // a bytes.Buffer never fails
	w.Close()
	if !bytes.HasSuffix(out.Bytes(), []byte(crlf)) {
		out.WriteString(crlf)
	}
	return out.Bytes(), "quoted-printable"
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

// IsASCII reports whether b contains only 7-bit bytes.
func IsASCII[T string | []byte](b T) bool {
	for i := range len(b) {
		if b[i] >= 0x80 {
			return false
		}
	}
	return true
}

// HeaderDate formats a time as an RFC 5322 date.
func HeaderDate(t mail.Time) string { return t.Std().UTC().Format(time.RFC1123Z) }

// HeaderAddress formats an address as a header value. a must be valid according to mail.ParseAddress.
func HeaderAddress(a mail.Address) string { return "<" + a.Wire() + ">" }
