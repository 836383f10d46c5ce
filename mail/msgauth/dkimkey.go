package msgauth

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/host"
)

// Accepted RSA key sizes. Shorter keys are insecure (RFC 8301 section 3.2). Longer keys cost more to verify than
// any sender can justify.
const (
	minRSABits = 1024
	maxRSABits = 4096
)

// failure is the result and reason of a check that did not pass. A nil *failure means pass.
type failure struct {
	result Result
	reason string
}

func failf(r Result, format string, args ...any) *failure {
	return &failure{r, fmt.Sprintf(format, args...)}
}

// publicKey is a DKIM public key with the restrictions from its key record (RFC 6376 section 3.6.1).
type publicKey struct {
	rsa          *rsa.PublicKey
	ed25519      ed25519.PublicKey
	noSubdomains bool // t=s: not valid for identities in subdomains
}

// parseKey parses a DKIM key record.
func parseKey(record string) (publicKey, *failure) {
	t, err := parseTagList(record, true) // lenient, because these records are written by hand
	if err != nil {
		return publicKey{}, failf(PermError, "malformed key record: %v", err)
	}
	if v, ok := t.find("v"); ok && v != "DKIM1" {
		return publicKey{}, failf(PermError, "unsupported key version")
	}
	if h, ok := t.find("h"); ok && !slices.Contains(strings.Split(stripSpace(h), ":"), "sha256") {
		return publicKey{}, failf(PermError, "key does not allow sha256")
	}
	if s, ok := t.find("s"); ok {
		if list := strings.Split(stripSpace(s), ":"); !slices.Contains(list, "*") && !slices.Contains(list, "email") {
			return publicKey{}, failf(PermError, "key is not for email (s=)")
		}
	}
	k := publicKey{noSubdomains: slices.Contains(strings.Split(stripSpace(t.get("t")), ":"), "s")}
	p, ok := t.find("p")
	if !ok {
		return publicKey{}, failf(PermError, "key record has no p= tag")
	}
	if p == "" {
		return publicKey{}, failf(PermError, "key revoked")
	}
	b, err := base64.StdEncoding.DecodeString(stripSpace(p))
	if err != nil {
		return publicKey{}, failf(PermError, "key is not valid base64")
	}
	switch kind, present := t.find("k"); {
	case kind == "ed25519" && len(b) == ed25519.PublicKeySize:
		k.ed25519 = b
		return k, nil
	case kind == "rsa" || !present:
		k.rsa = parseRSAKey(b)
	}
	if k.rsa == nil {
		return publicKey{}, failf(PermError, "malformed public key")
	}
	switch bits := k.rsa.N.BitLen(); {
	case bits < minRSABits:
		return publicKey{}, failf(Policy, "%d-bit key is too short; the minimum is %d", bits, minRSABits)
	case bits > maxRSABits:
		return publicKey{}, failf(Policy, "%d-bit key is too long; the maximum is %d", bits, maxRSABits)
	}
	return k, nil
}

// parseRSAKey accepts both encodings in use, PKIX and PKCS #1 (RFC 6376, erratum 3017). It returns nil on failure.
func parseRSAKey(b []byte) *rsa.PublicKey {
	if k, err := x509.ParsePKIXPublicKey(b); err == nil {
		r, _ := k.(*rsa.PublicKey)
		return r
	}
	r, _ := x509.ParsePKCS1PublicKey(b)
	return r
}

// verify checks a signature of a SHA-256 sum.
func (k publicKey) verify(algorithm string, sum, signature []byte) *failure {
	switch {
	case algorithm == "rsa-sha256" && k.rsa != nil:
		if rsa.VerifyPKCS1v15(k.rsa, crypto.SHA256, sum, signature) == nil {
			return nil
		}
	case algorithm == "ed25519-sha256" && k.ed25519 != nil:
		if ed25519.Verify(k.ed25519, sum, signature) { // RFC 8463 section 3
			return nil
		}
	default:
		return failf(PermError, "key type does not match %s", algorithm)
	}
	return failf(Fail, "signature verification failed: signed headers were modified or the key does not match")
}

// lookupKey fetches a signature's public key from DNS.
func (v *Verifier) lookupKey(ctx context.Context, selector, domain string) (publicKey, *failure) {
	r := v.dns.lookup(ctx, keyName(selector, domain))
	if r.err != nil && !host.IsNotFound(r.err) {
		return publicKey{}, failf(TempError, "DNS lookup for the key failed")
	}
	return r.key, r.failure
}

const domainKeyInfix = "._domainkey."

func keyName(selector, domain string) string { return selector + domainKeyInfix + domain }

// firstValidKey returns the first TXT record that is a valid key. Other records are skipped, because a domain's
// wildcard may also return its SPF record.
func firstValidKey(records []string) (publicKey, *failure) {
	lastFailure := failf(PermError, "key not found")
	for _, r := range records {
		k, f := parseKey(r)
		if f == nil {
			return k, nil
		}
		lastFailure = f
	}
	return publicKey{}, lastFailure
}
