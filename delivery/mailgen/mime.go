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

// Part is one body part, encoded.
type Part struct {
	Header  string // Content- lines with their CRLF
	Content []byte // ends with CRLF
}

// TextPart is what people read.
func TextPart(text string, l Locale) Part {
	h := "Content-Type: text/plain; charset=utf-8" + crlf + "Content-Language: " + string(l) + crlf
	content, encoding := EncodeText([]byte(text))
	return Part{h + "Content-Transfer-Encoding: " + encoding + crlf, content}
}

// EncodeText gives the bytes as they are where they are short lines of ASCII,
// else as quoted-printable.
func EncodeText(b []byte) (content []byte, encoding string) {
	if HasValidLines(b) && IsASCII(b) {
		return b, "7bit"
	}
	return QuotedPrintable(b), "quoted-printable"
}

// QuotedPrintable encodes b as quoted-printable. The result ends with CRLF.
func QuotedPrintable(b []byte) []byte {
	var out bytes.Buffer
	w := quotedprintable.NewWriter(&out)
	w.Write(b) // a bytes.Buffer never fails
	w.Close()
	if !bytes.HasSuffix(out.Bytes(), []byte(crlf)) {
		out.WriteString(crlf)
	}
	return out.Bytes()
}

// HasValidLines reports that b is whole lines ended by CRLF, none of them too long,
// without NUL: fit to travel as 7bit or 8bit (RFC 2045 section 2.7, 2.8).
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

// HeaderAddress writes an address that ParseAddress takes as a header value.
func HeaderAddress(a mail.Address) string { return "<" + a.Wire() + ">" }
