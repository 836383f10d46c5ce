package auth

import (
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"bsmtpd/internal/textfile"
)

// normalizePassword converts a password to the form that is hashed: UTF-8 in Normalization Form C (RFC 8265 section
// 4.2).
func normalizePassword(password string) string { return norm.NFC.String(textfile.ToUTF8(password)) }

// passwordEncodings returns the distinct encodings of a password to try: as received, as NFC UTF-8, and as
// Windows-1252. Browsers send UTF-8, and some clients decompose accented characters. Older mail clients use
// Windows-1252, as may imported hashes and legacy RADIUS servers. An ASCII password has only one encoding.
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

// matchAny reports whether match accepts any of the candidates. It stops at the first error.
func matchAny(candidates []string, match func(string) (bool, error)) (ok bool, err error) {
	for _, p := range candidates {
		if ok, err = match(p); ok || err != nil {
			break
		}
	}
	return ok, err
}
