package mail

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsASCII reports whether b contains only 7-bit bytes.
func IsASCII[T string | []byte](b T) bool {
	for i := range len(b) {
		if b[i] >= 0x80 {
			return false
		}
	}
	return true
}

// State packages store the results of the functions below, so their output must not change.

// Truncate returns at most limit bytes of s, without invalid or partial UTF-8 sequences.
func Truncate(s string, limit int) string { return strings.ToValidUTF8(s[:min(len(s), limit)], "") }

// Shorten returns s unchanged if it has at most limit bytes, even if it is not valid UTF-8. Otherwise it returns
// Truncate(s, limit) followed by mark, which may be empty.
func Shorten(s string, limit int, mark string) string {
	if len(s) <= limit {
		return s
	}
	return Truncate(s, limit) + mark
}

// ShortenMiddle limits s to limit bytes by replacing its middle with an ellipsis. It keeps up to tail bytes of the end,
// and splits no UTF-8 sequence. The limit must have room for the tail and the ellipsis.
func ShortenMiddle(s string, limit, tail int) string {
	if len(s) <= limit {
		return s
	}
	cut, resume := limit-tail-len("…"), len(s)-tail
	for cut > 0 && !utf8.RuneStart(s[cut]) {
		cut--
	}
	for resume < len(s) && !utf8.RuneStart(s[resume]) {
		resume++
	}
	return s[:cut] + "…" + s[resume:]
}

// ReplaceUnprintable replaces control characters, invisible characters, bidirectional overrides and all white space
// other than U+0020. A negative replacement removes them. Invalid UTF-8 becomes U+FFFD.
func ReplaceUnprintable(s string, replacement rune) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return replacement
		}
		return r
	}, s)
}

// PrintableLine makes untrusted text safe for a terminal or a header. Line breaks and tabs become spaces. Other
// unprintable characters and invalid UTF-8 become question marks.
func PrintableLine(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case ' ' <= r && r <= '~':
			return r
		case r == '\n' || r == '\t' || r == '\r':
			return ' '
		case r == utf8.RuneError || !unicode.IsPrint(r):
			return '?'
		}
		return r
	}, s)
}

// PrintableASCII replaces each character that is not printable ASCII with a question mark, as protocol replies require.
func PrintableASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r > '~' {
			return '?'
		}
		return r
	}, s)
}
