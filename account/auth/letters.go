package auth

import (
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/internal/textfile"
)

// written gives a password in the form in which it is kept: UTF-8, and ü as one letter (RFC 8265 section 4.2).
func written(password string) string { return norm.NFC.String(textfile.Letters(password)) }

// spellings are the bytes in which programs send one password, as it came first. Browsers write UTF-8; older mail
// programs and the systems from which hashes and RADIUS servers were taken over wrote letters of Windows, and some
// write ü as u with two dots. A password of ASCII has one.
func spellings(password string) []string {
	out := []string{password}
	if !slices.ContainsFunc([]byte(password), func(b byte) bool { return b >= utf8.RuneSelf }) {
		return out
	}
	clear := written(password)
	old, err := charmap.Windows1252.NewEncoder().String(clear)
	if clear != password {
		out = append(out, clear)
	}
	if err == nil && old != password {
		out = append(out, old)
	}
	return out
}

// anyOf asks whether one of a password's spellings is right.
func anyOf(spellings []string, is func(string) (bool, error)) (yes bool, err error) {
	for _, p := range spellings {
		if yes, err = is(p); yes || err != nil {
			break
		}
	}
	return yes, err
}
