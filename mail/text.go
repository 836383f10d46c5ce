package mail

import "strings"

// IsASCII reports whether b contains only 7-bit bytes.
func IsASCII[T string | []byte](b T) bool {
	for i := range len(b) {
		if b[i] >= 0x80 {
			return false
		}
	}
	return true
}

// Truncate returns at most limit bytes of s, without invalid or partial UTF-8 sequences.
func Truncate(s string, limit int) string { return strings.ToValidUTF8(s[:min(len(s), limit)], "") }
