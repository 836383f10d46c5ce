package dnsrecords

import (
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Sizes of imported RSA keys, in bits: those that every verifier must support (RFC 8301 section 3.2).
const (
	minImportBits = 1024
	maxImportBits = 4096
)

// maxKeyText limits the size of a key file. A 4096-bit key takes 3.3 KB, and a certificate may accompany it.
const maxKeyText = 64 << 10

// privateKeyBlock matches the contents of a PEM private key. Unlike encoding/pem, it accepts a key that was indented
// or joined into one line when it was copied.
var privateKeyBlock = regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----(.*?)-----END`)

var errNotPrivateKey = errors.New("not a private key; use the file that contains BEGIN PRIVATE KEY or BEGIN RSA PRIVATE KEY, not the DNS record")

// ImportRSA converts the private key of another DKIM signer to the form that NewRSA returns. The key is PKCS #1 or
// PKCS #8, as PEM or as base64 DER. Errors never quote the key.
func ImportRSA(text string) ([]byte, error) {
	if len(text) > maxKeyText {
		return nil, fmt.Errorf("the key file is larger than %d bytes", maxKeyText)
	}
	if strings.Contains(text, "BEGIN ENCRYPTED") || strings.Contains(text, "Proc-Type: 4,ENCRYPTED") {
		return nil, errors.New("the key is encrypted; decrypt it with: openssl pkey -in FILE")
	}
	switch blocks := privateKeyBlock.FindAllStringSubmatch(text, 2); len(blocks) {
	case 1:
		text = blocks[0][1]
	case 2:
		return nil, errors.New("the file contains several private keys; import one at a time")
	}
	der, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(text), ""))
	if err != nil {
		return nil, errNotPrivateKey
	}
	var parsed any
	if parsed, err = x509.ParsePKCS1PrivateKey(der); err != nil {
		parsed, err = x509.ParsePKCS8PrivateKey(der)
	}
	key, isRSA := parsed.(*rsa.PrivateKey)
	switch {
	case err != nil && len(der) != ed25519.SeedSize && len(der) != ed25519.PrivateKeySize: // Rspamd stores raw Ed25519 keys
		return nil, errNotPrivateKey
	case err != nil || !isRSA:
		return nil, errors.New("only RSA keys can be imported; for an Ed25519 key, use: bsmtpd dkim add DOMAIN --ed25519")
	case key.N.BitLen() < minImportBits || key.N.BitLen() > maxImportBits:
		return nil, fmt.Errorf("the key has %d bits, but receivers accept %d to %d; create a new one with: bsmtpd dkim add DOMAIN", key.N.BitLen(), minImportBits, maxImportBits)
	}
	return x509.MarshalPKCS1PrivateKey(key), nil
}

// selectorSyntax matches a selector (RFC 6376 section 3.1), and also allows underscores, which are common in practice.
var selectorSyntax = regexp.MustCompile(`^[a-z0-9_][a-z0-9_-]{0,62}(\.[a-z0-9_][a-z0-9_-]{0,62})*$`)

// maxNameBytes is the maximum length of a DNS name in text form.
const maxNameBytes = 253

// ParseSelector validates the DKIM selector of a domain, and returns it in lower case.
func ParseSelector(text, domain string) (string, error) {
	selector := strings.ToLower(text)
	if before, _, found := strings.Cut(selector, "._domainkey"); found {
		return "", fmt.Errorf("%q is a DNS name; its selector is %q", text, before)
	}
	if !selectorSyntax.MatchString(selector) || len(DKIMRecordName(selector, domain)) > maxNameBytes {
		return "", fmt.Errorf("%q is not a valid DKIM selector; use the part of the DNS name before ._domainkey", text)
	}
	return selector, nil
}
