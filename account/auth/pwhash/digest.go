package pwhash

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"hash"
	"strings"
)

// digests lists the {NAME}VALUE schemes of LDAP (RFC 2307) and Dovecot. Each hashes the password and any salt once.
// The salt follows the digest in VALUE.
var digests = map[string]struct {
	hash   func() hash.Hash
	salted bool
}{
	"SHA": {sha1.New, false}, "SHA1": {sha1.New, false}, "SSHA": {sha1.New, true},
	"SHA256": {sha256.New, false}, "SSHA256": {sha256.New, true},
	"SHA512": {sha512.New, false}, "SSHA512": {sha512.New, true},
	"MD5": {md5.New, false}, "PLAIN-MD5": {md5.New, false}, "LDAP-MD5": {md5.New, false}, "SMD5": {md5.New, true},
}

// parseDigest parses "NAME}VALUE". VALUE is read as hex if it is valid hex of sufficient length, and as base64
// otherwise.
func parseDigest(rest string) (verifier, error) {
	name, value, ok := strings.Cut(rest, "}")
	d, known := digests[name]
	if !ok || !known {
		return nil, errScheme(name)
	}
	n := d.hash().Size()
	b, err := hex.DecodeString(value)
	if err != nil || len(b) < n {
		b, err = base64.StdEncoding.DecodeString(value)
	}
	if err != nil || len(b) < n || !d.salted && len(b) != n {
		return nil, errors.New("wrong digest length")
	}
	return func(password string) bool {
		h := d.hash()
		h.Write([]byte(password))
		h.Write(b[n:])
		return constantTimeEqual(h.Sum(nil), string(b[:n]))
	}, nil
}
