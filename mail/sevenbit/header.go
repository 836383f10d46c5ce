package sevenbit

import (
	"bytes"
	"mime"
	"strings"
	"unicode/utf8"
)

func isNamed(f []byte, name string) bool {
	i := bytes.IndexByte(f, ':')
	return i >= 0 && strings.EqualFold(string(bytes.TrimRight(f[:i], " \t")), name)
}

// asciiField is a field with encoded words (RFC 2047) for what is 8-bit in it. Where
// there can be none, as in an address itself, it stays as it is: servers that offer no
// 8BITMIME take such a header all the same.
func asciiField(e event) []byte {
	if e.long || isASCII(e.data) {
		return e.data
	}
	name, value, ok := strings.Cut(string(e.data), ":")
	if !ok {
		return e.data
	}
	var out string
	switch style(strings.ToLower(strings.TrimRight(name, " \t"))) {
	case untouched:
		return e.data
	case addresses:
		out = encodePhrases(value)
	case parameters:
		out = encodeQuoted(value)
	default:
		out = encodeText(value)
	}
	return []byte(name + ":" + out)
}

// fieldStyle tells where encoded words may stand in a field (RFC 2047 section 5).
type fieldStyle byte

const (
	text       fieldStyle = iota // anywhere
	addresses                    // for names and comments
	parameters                   // in quotes: not allowed, and what Outlook and Gmail write and read
	untouched                    // nowhere
)

func style(name string) fieldStyle {
	switch strings.TrimPrefix(name, "resent-") {
	case "from", "to", "cc", "bcc", "sender", "reply-to", "disposition-notification-to":
		return addresses
	case "content-type", "content-disposition":
		return parameters
	case "received", "return-path", "message-id", "in-reply-to", "references", "date", "mime-version", "dkim-signature",
		"authentication-results", "arc-seal", "arc-message-signature", "arc-authentication-results":
		return untouched
	}
	return text
}

// encodeText encodes from the first to the last word that is 8-bit: white space between
// two encoded words is not shown, so what stands between them is encoded with them.
func encodeText(s string) string {
	first := strings.IndexFunc(s, isEight)
	if first < 0 {
		return s
	}
	last := strings.LastIndexFunc(s, isEight)
	from := strings.LastIndexAny(s[:first], " \t\r\n") + 1
	to := len(s)
	if i := strings.IndexAny(s[last:], " \t\r\n"); i >= 0 {
		to = last + i
	}
	return s[:from] + words(unfold(s[from:to])) + s[to:]
}

func isEight(r rune) bool { return r >= 0x80 }

// encodePhrases encodes names: words and quoted strings that stand together. Comments
// are encoded by themselves; what has an @ is an address.
func encodePhrases(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		n := endOf(s, "<>,;:()")
		phrase := s[:n]
		if text := strings.TrimSpace(phrase); strings.IndexFunc(text, isEight) >= 0 && !strings.Contains(text, "@") {
			at := strings.Index(phrase, text)
			phrase = phrase[:at] + words(unquote(unfold(text))) + phrase[at+len(text):]
		}
		b.WriteString(phrase)
		if s = s[n:]; s == "" {
			break
		}
		switch end := 1; s[0] {
		case '<':
			if i := strings.IndexByte(s, '>'); i >= 0 {
				end = i + 1
			}
			b.WriteString(s[:end])
			s = s[end:]
		case '(':
			if i := strings.IndexByte(s, ')'); i >= 0 {
				b.WriteString("(" + encodeText(s[1:i]) + ")")
				end = i + 1
			} else {
				b.WriteByte('(')
			}
			s = s[end:]
		default:
			b.WriteByte(s[0])
			s = s[1:]
		}
	}
	return b.String()
}

// endOf is where the first of stops stands in s that is not quoted.
func endOf(s, stops string) int {
	quoted := false
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\' && quoted:
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && strings.IndexByte(stops, c) >= 0:
			return i
		}
	}
	return len(s)
}

// encodeQuoted encodes the values of parameters, each as a whole.
func encodeQuoted(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		n := min(endOf(s, ";")+1, len(s))
		key, value, ok := strings.Cut(s[:n], "=")
		if ok && strings.IndexFunc(value, isEight) >= 0 {
			text := strings.TrimRight(value, "; \t\r\n")
			b.WriteString(key + `="` + words(unquote(unfold(text))) + `"` + value[len(text):])
		} else {
			b.WriteString(s[:n])
		}
		s = s[n:]
	}
	return b.String()
}

// unquote takes quotes and backslashes off a phrase.
func unquote(s string) string {
	if !strings.Contains(s, `"`) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
		} else if s[i] == '"' {
			continue
		}
		b.WriteByte(s[i])
	}
	return b.String()
}

func unfold(s string) string { return strings.NewReplacer("\r", "", "\n", "").Replace(s) }

// wordOctets is how much of a text in one-octet characters fits into an encoded word of
// 75 characters, all of them quoted.
const wordOctets = 18

// words are encoded words, one in a line. Text that is no UTF-8 is taken for what western
// mail without a name for its characters has always been.
func words(s string) string {
	if utf8.ValidString(s) {
		return strings.ReplaceAll(mime.QEncoding.Encode("utf-8", s), "?= =?", "?=\r\n =?")
	}
	var out []string
	for len(s) > 0 {
		n := min(len(s), wordOctets)
		out = append(out, encodeWord(s[:n]))
		s = s[n:]
	}
	return strings.Join(out, "\r\n ")
}

func encodeWord(s string) string {
	var b strings.Builder
	b.WriteString("=?windows-1252?q?")
	for i := range len(s) {
		switch c := s[i]; {
		case c == ' ':
			b.WriteByte('_')
		case '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z':
			b.WriteByte(c)
		default:
			b.WriteString("=" + string(hex[c>>4]) + string(hex[c&15]))
		}
	}
	return b.String() + "?="
}
