package sevenbit

import (
	"bytes"
	"mime"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail"
)

func hasFieldName(f []byte, name string) bool {
	i := bytes.IndexByte(f, ':')
	return i >= 0 && strings.EqualFold(string(bytes.TrimRight(f[:i], " \t")), name)
}

// encodeField returns a header field with its 8-bit text converted to encoded words (RFC 2047). Where encoded words
// are not allowed, as in an address, the text is unchanged. Servers without 8BITMIME accept such headers in
// practice.
func encodeField(e event) []byte {
	if e.partial || mail.IsASCII(e.data) {
		return e.data
	}
	name, value, ok := strings.Cut(string(e.data), ":")
	if !ok {
		return e.data
	}
	var out string
	switch styleOf(strings.ToLower(strings.TrimRight(name, " \t"))) {
	case styleVerbatim:
		return e.data
	case styleAddresses:
		out = encodePhrases(value)
	case styleParameters:
		out = encodeParameters(value)
	default:
		out = encodeText(value)
	}
	return []byte(name + ":" + out)
}

// fieldStyle specifies where a header field may contain encoded words (RFC 2047 section 5).
type fieldStyle byte

const (
	styleText       fieldStyle = iota // anywhere
	styleAddresses                    // in display names and comments
	styleParameters                   // in quoted values: nonstandard, but Outlook and Gmail write and accept it
	styleVerbatim                     // nowhere
)

func styleOf(name string) fieldStyle {
	switch strings.TrimPrefix(name, "resent-") {
	case "from", "to", "cc", "bcc", "sender", "reply-to", "disposition-notification-to":
		return styleAddresses
	case "content-type", "content-disposition":
		return styleParameters
	case "received", "return-path", "message-id", "in-reply-to", "references", "date", "mime-version", "dkim-signature",
		"authentication-results", "arc-seal", "arc-message-signature", "arc-authentication-results":
		return styleVerbatim
	}
	return styleText
}

// encodeText encodes everything from the first to the last 8-bit word. The text between them is included because
// decoders drop white space between encoded words.
func encodeText(s string) string {
	first := strings.IndexFunc(s, isNonASCII)
	if first < 0 {
		return s
	}
	last := strings.LastIndexFunc(s, isNonASCII)
	from := strings.LastIndexAny(s[:first], " \t\r\n") + 1
	to := len(s)
	if i := strings.IndexAny(s[last:], " \t\r\n"); i >= 0 {
		to = last + i
	}
	return s[:from] + encodeWords(unfold(s[from:to])) + s[to:]
}

func isNonASCII(r rune) bool { return r >= 0x80 }

// encodePhrases encodes the display names in an address list, each a run of words and quoted strings. Comments are
// encoded separately. A phrase with an @ is an address and is left unchanged.
func encodePhrases(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		n := indexUnquoted(s, "<>,;:()")
		phrase := s[:n]
		if text := strings.TrimSpace(phrase); strings.IndexFunc(text, isNonASCII) >= 0 && !strings.Contains(text, "@") {
			at := strings.Index(phrase, text)
			phrase = phrase[:at] + encodeWords(unquote(unfold(text))) + phrase[at+len(text):]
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

// indexUnquoted returns the index of the first unquoted character of delims in s, or len(s).
func indexUnquoted(s, delims string) int {
	quoted := false
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\' && quoted:
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && strings.IndexByte(delims, c) >= 0:
			return i
		}
	}
	return len(s)
}

// encodeParameters encodes each parameter value that contains 8-bit text as a whole.
func encodeParameters(s string) string {
	var b strings.Builder
	for len(s) > 0 {
		n := min(indexUnquoted(s, ";")+1, len(s))
		key, value, ok := strings.Cut(s[:n], "=")
		if ok && strings.IndexFunc(value, isNonASCII) >= 0 {
			text := strings.TrimRight(value, "; \t\r\n")
			b.WriteString(key + `="` + encodeWords(unquote(unfold(text))) + `"` + value[len(text):])
		} else {
			b.WriteString(s[:n])
		}
		s = s[n:]
	}
	return b.String()
}

// unquote removes quotes and backslash escapes from a phrase.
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

// maxWordOctets is the number of single-byte characters that fit in a 75-character encoded word even if all are
// escaped.
const maxWordOctets = 18

// encodeWords converts s to encoded words, one per line. Text that is not UTF-8 is labeled windows-1252, the
// traditional charset of unlabeled Western mail.
func encodeWords(s string) string {
	if utf8.ValidString(s) {
		return strings.ReplaceAll(mime.QEncoding.Encode("utf-8", s), "?= =?", "?=\r\n =?")
	}
	var out []string
	for len(s) > 0 {
		n := min(len(s), maxWordOctets)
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
			b.WriteString("=" + string(hexDigits[c>>4]) + string(hexDigits[c&15]))
		}
	}
	return b.String() + "?="
}
