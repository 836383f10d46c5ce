package mailview

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/html/charset"

	"bsmtpd/mail/mimeparse"
)

// maxSniffBytes limits how much of a text is examined for its charset.
const maxSniffBytes = 8 << 10

// minUTF8Bytes is the number of non-ASCII bytes from which valid UTF-8 is no coincidence in any charset.
const minUTF8Bytes = 16

// charsetRE matches the charset in a Content-Type value, a <meta> element or an XML declaration.
var charsetRE = regexp.MustCompile(`(?i)(?:charset|<\?xml[^>]*encoding)\s*=\s*["']?\s*([\w:.-]+)`)

// findCharset returns the charset that a Content-Type value or the start of an HTML document names, or "".
func findCharset(text []byte) string {
	if match := charsetRE.FindSubmatch(text[:min(len(text), maxSniffBytes)]); match != nil {
		return string(match[1])
	}
	return ""
}

// decodeText converts text to UTF-8. labels are the charsets declared for it, the most reliable first. Labels are
// often missing or wrong, so clear evidence in the text takes precedence. Without a usable label, the text is read as
// UTF-8 where that is valid, and otherwise as Windows-1252.
func decodeText(text []byte, labels ...string) string {
	for _, mark := range [][2]string{{"\xEF\xBB\xBF", "utf-8"}, {"\xFF\xFE", "utf-16le"}, {"\xFE\xFF", "utf-16be"}} {
		if rest, ok := bytes.CutPrefix(text, []byte(mark[0])); ok {
			s, _ := mimeparse.DecodeCharset(rest, mark[1])
			return s
		}
	}
	nonASCII, isUTF8 := countNonASCII(text), utf8.Valid(text)
	if nonASCII == 0 && usesISO2022JP(string(text)) {
		labels = []string{"iso-2022-jp"}
	}
	for _, label := range labels {
		name := mimeparse.CharsetName(label)
		switch {
		case strings.HasPrefix(name, "utf-16"):
			name = utf16Variant(text, strings.ToLower(label))
		case isUTF8 && nonASCII >= minUTF8Bytes, isUTF8 && nonASCII > 0 && (strings.HasPrefix(name, "windows-") || strings.HasPrefix(name, "iso-8859-")):
			name = ""
		}
		if name != "" {
			if s, ok := decodeDamaged(text, name); ok {
				return s
			}
		}
		if isUTF8 && label != "" {
			break
		}
	}
	s, _ := mimeparse.DecodeCharset(text, "")
	return s
}

// decodeDamaged converts text from a charset if that fits the first half. The rest may be damaged, as when a mailing
// list has appended its footer to base64.
func decodeDamaged(text []byte, name string) (s string, ok bool) {
	if s, ok = mimeparse.DecodeCharset(text, name); ok {
		return s, true
	}
	e, _ := charset.Lookup(name)
	half := text[:len(text)/2]
	if _, ok = mimeparse.DecodeCharset(half, name); !ok || e == nil || countNonASCII(half) < minDamagedBytes {
		return "", false
	}
	decoded, err := e.NewDecoder().Bytes(text)
	return string(decoded), err == nil
}

// minDamagedBytes is the number of non-ASCII bytes from which a fitting charset is no coincidence.
const minDamagedBytes = 12

func countNonASCII(text []byte) (n int) {
	for _, c := range text {
		n += int(c >> 7)
	}
	return n
}

// usesISO2022JP reports whether s has an escape sequence that switches to Japanese (RFC 1468).
func usesISO2022JP(s string) bool {
	return strings.Contains(s, "\x1b$B") || strings.Contains(s, "\x1b$@")
}

// utf16Variant returns the byte order of text that is labeled UTF-16 and has no byte order mark. It returns "" if the
// text is not UTF-16.
func utf16Variant(text []byte, label string) string {
	var zeros [2]int // at even and odd offsets
	for i, c := range text[:min(len(text), maxSniffBytes)] {
		if c == 0 {
			zeros[i%2]++
		}
	}
	switch {
	case zeros[0]+zeros[1] == 0 && utf8.Valid(text):
		return ""
	case strings.HasSuffix(label, "le"), !strings.HasSuffix(label, "be") && zeros[1] > zeros[0]:
		return "utf-16le"
	}
	return "utf-16be" // RFC 2781 section 4.3
}

// isRawText reports whether a header value is in a legacy charset that it does not name.
func isRawText(value string) bool { return !utf8.ValidString(value) || usesISO2022JP(value) }

// decodeRawFields returns h with such values converted to UTF-8, from the charset of the body if that fits.
func decodeRawFields(h mimeparse.Header) mimeparse.Header {
	if !slices.ContainsFunc(h, func(f mimeparse.Field) bool { return isRawText(f.Value) }) {
		return h
	}
	h, label := slices.Clone(h), findCharset([]byte(h.Get("Content-Type")))
	for i, f := range h {
		if isRawText(f.Value) {
			h[i].Value = decodeText([]byte(f.Value), label)
		}
	}
	return h
}
