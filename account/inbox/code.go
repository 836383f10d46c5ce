package inbox

import (
	"crypto/sha256"
	"encoding/base32"
	"strings"
	"unicode"

	"bsmtpd/account/auth/users"
)

// The code of a link is passed on by phone, so it uses Crockford's Base32, which has no characters that look alike.
const (
	codeAlphabet   = "0123456789abcdefghjkmnpqrstvwxyz"
	codeLength     = 20 // 100 bits, which need no limit on guesses
	codeGroupChars = 4
)

// NewCode derives the code of a link, such as "7k3m-x9qd-2hvw-b8tn-5cfr", from a random secret of at least 100 bits.
func NewCode(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	text := base32.NewEncoding(codeAlphabet).EncodeToString(sum[:])
	var groups []string
	for i := 0; i < codeLength; i += codeGroupChars {
		groups = append(groups, text[i:i+codeGroupChars])
	}
	return strings.Join(groups, "-")
}

// DigestOf returns the digest under which a code is stored. It ignores case and all but alphanumeric characters, and
// reads O as 0, and I and L as 1.
func DigestOf(code string) users.Digest {
	canonical := strings.Map(func(r rune) rune {
		r = unicode.ToLower(r)
		switch {
		case r == 'o':
			return '0'
		case r == 'i' || r == 'l':
			return '1'
		case unicode.In(r, unicode.L, unicode.Nd):
			return r
		}
		return -1
	}, code)
	return sha256.Sum256([]byte(canonical))
}
