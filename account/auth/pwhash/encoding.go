package pwhash

import (
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// decodeScheme removes Dovecot's encoding suffix from a scheme name, as in {PLAIN.HEX}, and decodes the value.
// A binary digest is returned in hex, which parseDigest tries first.
func decodeScheme(name, value string) (scheme, decoded string, err error) {
	scheme, encoding, _ := strings.Cut(name, ".")
	var raw []byte
	switch encoding {
	case "HEX":
		raw, err = hex.DecodeString(value)
	case "B64", "BASE64":
		raw, err = base64.StdEncoding.DecodeString(value)
	default:
		return name, value, nil
	}
	if err != nil {
		return "", "", fmt.Errorf("the value is not valid %s", encoding) // err would quote part of the secret
	}
	if _, digest := digests[scheme]; digest && (scheme != "MD5" || !strings.HasPrefix(string(raw), "$1$")) {
		return scheme, hex.EncodeToString(raw), nil
	}
	return scheme, string(raw), nil
}

// checkCleartext rejects a password that cannot be used to log in.
func checkCleartext(password string) error {
	switch {
	case len(password) > MaxPasswordBytes:
		return fmt.Errorf("the password is longer than %d bytes", MaxPasswordBytes)
	case strings.ContainsFunc(password, func(r rune) bool { return r != '\t' && r < unicode.MaxASCII && unicode.IsControl(r) }):
		return errors.New("the password contains a line break or another control character")
	}
	return nil
}

// errScheme describes an unsupported {SCHEME}. It quotes only well-known names, because other text in
// braces may be a cleartext password.
func errScheme(name string) error {
	if slices.Contains([]string{"NTLM", "LANMAN", "RPA", "OTP", "SKEY", "CRAM-MD5", "HMAC-MD5", "DIGEST-MD5", "PLAIN-MD4", "PLAIN-TRUNC",
		"DES-CRYPT", "SCRAM-SHA-1", "PBKDF2", "SASL", "ARGON2"}, name) {
		return fmt.Errorf("unsupported password scheme {%s}", name)
	}
	return errors.New("unknown password scheme in braces")
}
