package scanner

import (
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// Field is a header field as it stands in a message: further lines of the value begin with
// white space, and lines end in CRLF.
type Field struct{ Name, Value string }

// String is the field with its CRLF.
func (f Field) String() string { return f.Name + ": " + f.Value + "\r\n" }

// Limits of a field that an engine may put on a message.
const (
	maxName  = 76
	maxValue = 16 << 10
	maxLine  = 998 // RFC 5322 section 2.1.1
)

// add puts a field of an engine below those that are there, or on top of them. What would
// break the header is left out.
func (r *Result) add(name, value string, onTop bool) {
	value, ok := fieldValue(value)
	if !ok || !isName(name) || len(name) > maxName || len(r.Fields) >= maxFields {
		r.ignore("add header " + name)
		return
	}
	f := Field{name, value}
	if onTop {
		r.Fields = append([]Field{f}, r.Fields...)
	} else {
		r.Fields = append(r.Fields, f)
	}
}

// isName reports the name of a header field (RFC 5322 section 2.2).
func isName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == ':' })
}

// fieldValue makes a value fit to stand in a header, whatever its line ends are.
func fieldValue(s string) (string, bool) {
	if len(s) > maxValue {
		return "", false
	}
	s = strings.ReplaceAll(strings.ReplaceAll(s, "\r\n", "\n"), "\r", "\n")
	var out []string
	for line := range strings.SplitSeq(s, "\n") {
		line = strings.TrimRight(strings.Map(printable, line), " \t")
		switch {
		case strings.TrimLeft(line, " \t") == "":
			continue // an empty line would end the header
		case len(out) == 0:
			line = strings.TrimLeft(line, " \t")
		case line[0] != ' ' && line[0] != '\t':
			line = "\t" + line
		}
		if len(line) > maxLine-maxName-2 {
			return "", false
		}
		out = append(out, line)
	}
	return strings.Join(out, "\r\n"), true
}

func printable(r rune) rune {
	if r < ' ' && r != '\t' || r == 0x7f {
		return -1
	}
	return r
}

// clean makes an engine's words fit for a reply or a log: one line of valid text, not long.
func clean(s string) string {
	s = strings.ToValidUTF8(s[:min(len(s), maxWords)], " ")
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) { // marks that turn text around, too
			return ' '
		}
		return r
	}, s)
	return strings.Join(strings.Fields(s), " ")
}

// reply makes a reply of an engine's words, which may begin with a code of their own. Where
// they do not fit the action, or there are none, it is code and status that are given.
func reply(words string, code int, status mail.Status, otherwise string) mail.Reply {
	r := mail.Reply{Code: code, Status: status}
	s, text := mail.ParseStatus(clean(words))
	if s != (mail.Status{}) && int(s[0]) == code/100 {
		r.Status = s
	}
	if text == "" {
		text = otherwise
	}
	r.Text = strings.Map(func(r rune) rune {
		if r > '~' { // not every client takes other than ASCII
			return '?'
		}
		return r
	}, text)
	return r
}
