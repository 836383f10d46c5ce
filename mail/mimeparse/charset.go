package mimeparse

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/net/html/charset"
)

// charsetLabel returns package charset's name for a charset. It returns "" for the charsets that toUTF8 handles
// directly: UTF-8, ASCII and unknown ones.
func charsetLabel(name string) (string, Anomalies) {
	name = strings.ToLower(strings.Trim(name, " \t\"'"))
	switch name {
	case "", "utf-8", "us-ascii", "utf8", "ascii":
		return "", 0
	case "utf-7", "unicode-1-1-utf-7":
		return "utf-7", 0
	case "cp932": // Windows code page names
		return "shift_jis", 0
	case "cp936":
		return "gbk", 0
	case "cp949":
		return "euc-kr", 0
	case "cp950":
		return "big5", 0
	}
	e, label := charset.Lookup(name)
	switch {
	case e == nil || label == "replacement": // "replacement" marks a charset that is unsafe to decode
		return "", UnknownCharset
	case label == "utf-8":
		return "", 0
	}
	return label, 0
}

// decodeCharset converts text to UTF-8. It never fails, so that an unknown or wrong charset cannot stop the
// inspection.
func decodeCharset(text []byte, name string) string {
	s, _ := toUTF8(text, name)
	return s
}

// toUTF8 converts text from the named charset to UTF-8 and returns any charset anomalies.
func toUTF8(text []byte, name string) (string, Anomalies) {
	if isASCII(text) && !strings.Contains(name, "7") { // ASCII is the same in nearly all charsets, but not in UTF-7
		return string(text), 0
	}
	label, anomalies := charsetLabel(name)
	switch label {
	case "":
		if utf8.Valid(text) {
			return string(text), anomalies
		}
		if name != "" && anomalies == 0 {
			anomalies = WrongCharset
		}
		return decodeUTF8OrLatin1(text), anomalies
	case "utf-7":
		return decodeUTF7(text), anomalies
	}
	e, _ := charset.Lookup(label)
	decoded, err := e.NewDecoder().Bytes(text)
	if err != nil || bytes.Count(decoded, []byte("\uFFFD")) > len(decoded)/50+1 {
		return decodeUTF8OrLatin1(text), WrongCharset
	}
	return string(decoded), anomalies
}

// isASCII reports whether text has the same meaning in nearly all charsets: it contains no 8-bit bytes, no ESC
// (which switches charsets) and no NUL.
func isASCII(text []byte) bool {
	rest := text
	for ; len(rest) >= 8; rest = rest[8:] {
		if binary.LittleEndian.Uint64(rest)&0x8080808080808080 != 0 {
			return false
		}
	}
	for _, c := range rest {
		if c >= 0x80 {
			return false
		}
	}
	return bytes.IndexByte(text, 0x1B) < 0 && bytes.IndexByte(text, 0) < 0
}

// decodeUTF8OrLatin1 keeps valid UTF-8 sequences and decodes every other byte as Latin-1, or as windows-1252 where
// Latin-1 has control characters.
func decodeUTF8OrLatin1[T string | []byte](text T) string {
	s := string(text)
	var b strings.Builder
	b.Grow(len(s) + len(s)/4)
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		if r == utf8.RuneError && size == 1 {
			if r = rune(s[i]); r >= 0x80 && r < 0xA0 {
				r = rune(windows1252[r-0x80])
			}
		}
		b.WriteRune(r)
		i += size
	}
	return b.String()
}

// windows1252 maps the bytes 0x80 to 0x9F to code points.
var windows1252 = [32]uint16{
	0x20AC, 0x81, 0x201A, 0x0192, 0x201E, 0x2026, 0x2020, 0x2021, 0x02C6, 0x2030, 0x0160, 0x2039, 0x0152, 0x8D, 0x017D, 0x8F,
	0x90, 0x2018, 0x2019, 0x201C, 0x201D, 0x2022, 0x2013, 0x2014, 0x02DC, 0x2122, 0x0161, 0x203A, 0x0153, 0x9D, 0x017E, 0x0178,
}

// decodeUTF7 decodes UTF-7 (RFC 2152), such as "+AGE-", which package charset does not support.
func decodeUTF7(text []byte) string {
	var b strings.Builder
	for {
		plain, rest, more := bytes.Cut(text, []byte("+"))
		b.WriteString(decodeUTF8OrLatin1(plain))
		if !more {
			return b.String()
		}
		n := 0
		for n < len(rest) && base64Values[rest[n]] < 64 && rest[n] != '-' && rest[n] != '_' {
			n++
		}
		raw, _ := base64.RawStdEncoding.DecodeString(string(rest[:n]))
		units := make([]uint16, len(raw)/2)
		for i := range units {
			units[i] = binary.BigEndian.Uint16(raw[2*i:])
		}
		b.WriteString(string(utf16.Decode(units)))
		text = rest[n:]
		if len(text) > 0 && text[0] == '-' {
			text = text[1:]
			if n == 0 { // "+-" encodes a plus sign
				b.WriteByte('+')
			}
		}
	}
}
