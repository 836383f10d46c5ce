package mimeparse

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/net/html/charset"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
)

// charsetLabel returns the name of a charset for lookupCharset. It returns "" for the charsets that toUTF8 handles
// directly: UTF-8, ASCII and unknown ones.
func charsetLabel(name string) (string, Anomalies) {
	name = strings.ToLower(strings.Trim(name, " \t\"'"))
	switch name {
	case "", "utf-8", "us-ascii", "utf8", "ascii":
		return "", 0
	}
	e, label := charset.Lookup(name)
	if e == nil {
		if name = respellCharset(name); name == "utf-7" {
			return name, 0
		}
		e, label = lookupCharset(name)
	}
	switch {
	case e == nil || label == "replacement": // "replacement" marks a charset that is unsafe to decode
		return "", UnknownCharset
	case label == "utf-8":
		return "", 0
	}
	return label, 0
}

// respellCharset converts the charset names of Windows, Java and Python to those of the WHATWG Encoding Standard.
func respellCharset(name string) string {
	name = strings.TrimPrefix(strings.ReplaceAll(strings.ReplaceAll(name, "-", ""), "_", ""), "x")
	for _, prefix := range []string{"windows", "win", "ms", "ibm"} {
		if number, ok := strings.CutPrefix(name, prefix); ok {
			name = "cp" + number
		}
	}
	switch name {
	case "utf7", "unicode11utf7", "unicode20utf7", "csunicode11utf7", "cp65000":
		return "utf-7"
	case "cp65001":
		return "utf-8"
	case "utf16", "utf16le", "utf16be":
		return "utf-" + name[len("utf"):]
	case "cp874", "tis620":
		return "windows-874"
	case "cp932", "shiftjis":
		return "shift_jis"
	case "eucjp":
		return "euc-jp"
	case "iso2022jp", "iso2022jp1", "iso2022jp2", "iso2022jp3", "cp50220", "cp50221":
		return "iso-2022-jp"
	case "cp936", "euccn":
		return "gbk"
	case "cp949", "euckr", "uhc", "ksc56011987":
		return "euc-kr"
	case "cp950", "chinesebig5", "big5hkscs":
		return "big5"
	case "koi8r":
		return "koi8-r"
	case "latin9":
		return "iso-8859-15"
	}
	return name
}

// lookupCharset is like charset.Lookup, but also knows the DOS code pages.
func lookupCharset(name string) (e encoding.Encoding, label string) {
	switch name {
	case "cp437":
		return charmap.CodePage437, name
	case "cp850":
		return charmap.CodePage850, name
	case "cp852":
		return charmap.CodePage852, name
	}
	return charset.Lookup(name)
}

// CharsetName returns the canonical name of a charset, such as windows-1252 for latin1. It returns "" for UTF-8,
// ASCII and unknown charsets.
func CharsetName(name string) string {
	label, _ := charsetLabel(name)
	return label
}

// DecodeCharset converts text from the named charset to UTF-8. If the charset is unknown or does not fit the text,
// ok is false, and the text is decoded as UTF-8 where that is valid and as windows-1252 elsewhere.
func DecodeCharset(text []byte, name string) (s string, ok bool) {
	s, anomalies := toUTF8(text, name)
	return s, anomalies == 0
}

// decodeHeaderText converts the text of an encoded word or a parameter to UTF-8. It never fails, so that an unknown
// or wrong charset cannot stop the inspection. Many programs label UTF-8 as Latin-1, and real Latin-1 is almost
// never valid UTF-8.
func decodeHeaderText(text []byte, name string) string {
	if !isASCII(text) && utf8.Valid(text) && CharsetName(name) == "windows-1252" {
		return string(text)
	}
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
	e, _ := lookupCharset(label)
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

// decodeUTF8OrLatin1 keeps valid UTF-8 sequences and decodes every other byte as windows-1252. One stray byte, as in
// a footer or in text that was cut at a limit, thus does not garble the rest.
func decodeUTF8OrLatin1[T string | []byte](text T) string {
	s := string(text)
	var b strings.Builder
	b.Grow(len(s) + len(s)/4)
	for i := 0; i < len(s); {
		r, size := utf8.DecodeRuneInString(s[i:])
		if r == utf8.RuneError && size == 1 {
			r = charmap.Windows1252.DecodeByte(s[i])
		}
		b.WriteRune(r)
		i += size
	}
	return b.String()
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
