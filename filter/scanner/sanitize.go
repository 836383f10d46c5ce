package scanner

import (
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// HeaderField is a header field as it stands in a message: further lines of the value begin with
// white space, and lines end in CRLF.
type HeaderField struct{ Name, Value string }

// String is the field with its CRLF.
func (f HeaderField) String() string { return f.Name + ": " + f.Value + "\r\n" }

// Limits of a field that an engine may put on a message.
const (
	maxHeaderNameLen  = 76
	maxHeaderValueLen = 16 << 10
	maxLineLen        = 998 // RFC 5322 section 2.1.1
)

// addHeader puts a field of an engine below those that are there, or on top of them. What would
// break the header is left out.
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

// isHeaderName reports the name of a header field (RFC 5322 section 2.2).
func isHeaderName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == ':' })
}

// sanitizeHeaderValue makes a value fit to stand in a header, whatever its line ends are.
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

// sanitize makes an engine's words fit for a reply or a log: one line of valid text, not long.
func sanitize(s string) string {
	s = strings.ToValidUTF8(s[:min(len(s), maxTextLen)], " ")
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) { // marks that turn text around, too
			return ' '
		}
		return r
	}, s)
	return strings.Join(strings.Fields(s), " ")
}

// newReply makes a reply of an engine's words, which may begin with a code of their own. Where
// they do not fit the action, or there are none, it is code and status that are given.
func newReply(raw string, code int, status mail.Status, fallback string) mail.Reply {
	r := mail.Reply{Code: code, Status: status}
	s, text := mail.ParseStatus(sanitize(raw))
	if s != (mail.Status{}) && int(s[0]) == code/100 {
		r.Status = s
	}
	if text == "" {
		text = fallback
	}
	r.Text = strings.Map(func(r rune) rune {
		if r > '~' { // not every client takes other than ASCII
			return '?'
		}
		return r
	}, text)
	return r
}
