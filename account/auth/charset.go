package auth

import (
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/internal/textfile"
)

// normalizePassword gives a password in the form in which it is kept: UTF-8, and ü as one letter (RFC 8265 section 4.2).
func normalizePassword(password string) string { return norm.NFC.String(textfile.ToUTF8(password)) }

// passwordEncodings are the bytes in which programs send one password, as it came first. Browsers write UTF-8; older mail
// programs and the systems from which hashes and RADIUS servers were taken over wrote letters of Windows, and some
// write ü as u with two dots. A password of ASCII has one.
func passwordEncodings(password string) []string {
	out := []string{password}
	if !slices.ContainsFunc([]byte(password), func(b byte) bool { return b >= utf8.RuneSelf }) {
		return out
	}
	normalized := normalizePassword(password)
	legacy, err := charmap.Windows1252.NewEncoder().String(normalized)
	if normalized != password {
		out = append(out, normalized)
	}
	if err == nil && legacy != password {
		out = append(out, legacy)
	}
	return out
}

// matchAny asks whether one of a password's spellings is right.
func matchAny(candidates []string, match func(string) (bool, error)) (ok bool, err error) {
	for _, p := range candidates {
		if ok, err = match(p); ok || err != nil {
			break
		}
	}
	return ok, err
}
