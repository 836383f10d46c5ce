package mimeparse

import (
	"strings"
	"unicode/utf8"
)

// DecodeWords returns a value of a header as people read it: encoded words (RFC 2047) decoded,
// raw UTF-8 as it is, other raw bytes as Latin-1. What is broken stays as it is.
func DecodeWords(s string) string {
	if !strings.Contains(s, "=?") {
		return ensureUTF8(s)
	}
	var b strings.Builder
	var pending []byte // words of one charset that follow each other: a character may be cut in two
	pendingCharset, afterWord := "", false
	flush := func() {
		b.WriteString(decodeCharset(pending, pendingCharset))
		pending = pending[:0]
	}
	tailLen := len(s) - strings.LastIndex(s, "?=") // so long is s behind the end of the last word
	for {
		start := strings.Index(s, "=?")
		if start < 0 || len(s)-start < tailLen {
			break
		}
		charset, text, length := parseEncodedWord(s[start:])
		if length == 0 {
			flush()
			b.WriteString(ensureUTF8(s[:start+2]))
			s, afterWord = s[start+2:], false
			continue
		}
		// White space between two encoded words is no text (RFC 2047 section 6.2).
		if !afterWord || strings.Trim(s[:start], " \t") != "" {
			flush()
			b.WriteString(ensureUTF8(s[:start]))
		} else if !strings.EqualFold(charset, pendingCharset) {
			flush()
		}
		pending = append(pending, text...)
		pendingCharset, afterWord = charset, true
		s = s[start+length:]
	}
	flush()
	b.WriteString(ensureUTF8(s))
	return b.String()
}

// parseEncodedWord reads the word =?charset?encoding?text?= at the beginning of s. White space in
// the text is not allowed, and all programs bear it. Its length is 0 if it is none.
func parseEncodedWord(s string) (charset string, text []byte, length int) {
	charset, rest, ok := strings.Cut(s[2:], "?")
	if !ok || len(rest) < 2 || !strings.Contains("BbQq", rest[:1]) || rest[1] != '?' || len(charset) > 64 || strings.ContainsAny(charset, " \t") {
		return "", nil, 0
	}
	end := strings.Index(rest[2:], "?=")
	if end < 0 {
		return "", nil, 0
	}
	data := rest[2 : 2+end]
	length = 2 + len(charset) + 1 + 2 + end + 2
	charset, _, _ = strings.Cut(charset, "*") // the language of RFC 2231 section 5
	if rest[0]|0x20 == 'q' {
		return charset, unescape(strings.ReplaceAll(data, "_", " "), '='), length
	}
	var d base64Decoder
	return charset, d.decode([]byte(data)), length
}

// unescape replaces =XX or %XX by the byte it stands for.
func unescape(s string, escapeChar byte) []byte {
	b := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] == escapeChar && i+2 < len(s) {
			high, low := hexDigit(s[i+1]), hexDigit(s[i+2])
			if high < 16 && low < 16 {
				b = append(b, high<<4|low)
				i += 2
				continue
			}
		}
		b = append(b, s[i])
	}
	return b
}

// hexDigit is the value of a digit, and 16 or more if it is none.
func hexDigit(c byte) byte {
	switch {
	case '0' <= c && c <= '9':
		return c - '0'
	case 'A' <= c && c <= 'F':
		return c - 'A' + 10
	case 'a' <= c && c <= 'f':
		return c - 'a' + 10
	}
	return 16
}

// ensureUTF8 returns s if it is UTF-8, and else takes what is not for Latin-1.
func ensureUTF8(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return decodeUTF8OrLatin1(s)
}
