package scanner

import (
	"strings"

	"bsmtpd/mail"
)

// HeaderField is a header field in wire format. The lines of a folded Value are separated by CRLF and white space.
type HeaderField struct{ Name, Value string }

// String returns the field with a trailing CRLF.
func (f HeaderField) String() string { return f.Name + ": " + f.Value + "\r\n" }

// Limits on a header field that a scanner adds.
const (
	maxHeaderNameLen  = 76
	maxHeaderValueLen = 16 << 10
	maxLineLen        = 998 // RFC 5322 section 2.1.1
)

// addHeader appends or prepends a field to r.Headers. A field that is invalid or exceeds a limit is recorded as
// ignored.
func (r *Result) addHeader(name, value string, prepend bool) {
	value, ok := sanitizeHeaderValue(value)
	if !ok || !isHeaderName(name) || len(name) > maxHeaderNameLen || len(r.Headers) >= maxHeaders {
		r.addIgnored("add header " + name)
		return
	}
	f := HeaderField{name, value}
	if prepend {
		r.Headers = append([]HeaderField{f}, r.Headers...)
	} else {
		r.Headers = append(r.Headers, f)
	}
}

// isHeaderName reports whether s is a valid header field name (RFC 5322 section 2.2).
func isHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == ':' })
}

// sanitizeHeaderValue normalizes the line endings and folding of a header value and removes control characters. It
// returns false if the value or one of its lines is too long.
func sanitizeHeaderValue(s string) (string, bool) {
	if len(s) > maxHeaderValueLen {
		return "", false
	}
	s = strings.ReplaceAll(strings.ReplaceAll(s, "\r\n", "\n"), "\r", "\n")
	var out []string
	for line := range strings.SplitSeq(s, "\n") {
		line = strings.TrimRight(strings.Map(dropControl, line), " \t")
		switch {
		case strings.TrimLeft(line, " \t") == "":
			continue // an empty line would end the header
		case len(out) == 0:
			line = strings.TrimLeft(line, " \t")
		case line[0] != ' ' && line[0] != '\t':
			line = "\t" + line
		}
		if len(line) > maxLineLen-maxHeaderNameLen-2 {
			return "", false
		}
		out = append(out, line)
	}
	return strings.Join(out, "\r\n"), true
}

func dropControl(r rune) rune {
	if r < ' ' && r != '\t' || r == 0x7f {
		return -1
	}
	return r
}

// sanitize reduces s to one line of printable UTF-8 of at most maxTextLen bytes, which is safe in a reply or log.
func sanitize(s string) string {
	s = strings.ToValidUTF8(s[:min(len(s), maxTextLen)], " ")
	return strings.Join(strings.Fields(mail.ReplaceUnprintable(s, ' ')), " ")
}

// newReply builds an SMTP reply from a scanner's text. A leading enhanced status code in raw replaces status if its
// class matches code. If there is no text, fallback is used.
func newReply(raw string, code int, status mail.Status, fallback string) mail.Reply {
	r := mail.Reply{Code: code, Status: status}
	s, text := mail.ParseStatus(sanitize(raw))
	if s != (mail.Status{}) && int(s[0]) == code/100 {
		r.Status = s
	}
	if text == "" {
		text = fallback
	}
	r.Text = mail.PrintableASCII(text) // some clients accept only ASCII
	return r
}
