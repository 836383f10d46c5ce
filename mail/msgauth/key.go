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

// Bits of an RSA key. Less is no proof (RFC 8301 section 3.2); more costs us more than a
// sender can want.
const (
	leastBits = 1024
	mostBits  = 4096
)

// fault is why something does not pass. A nil *fault is a pass.
type fault struct {
	result Result
	words  string
}

func faulty(r Result, format string, args ...any) *fault {
	return &fault{r, fmt.Sprintf(format, args...)}
}

// key is a public key with what its owner allows (RFC 6376 section 3.6.1).
type key struct {
	rsa     *rsa.PublicKey
	ed25519 ed25519.PublicKey
	exact   bool // it signs for its domain, and for none below
}

// readKey reads a key record.
func readKey(record string) (key, *fault) {
	t, err := readParts(record, true) // people write them by hand
	if err != nil {
		return key{}, faulty(PermError, "malformed key record: %v", err)
	}
	if v, ok := t.find("v"); ok && v != "DKIM1" {
		return key{}, faulty(PermError, "unsupported key version")
	}
	if h, ok := t.find("h"); ok && !slices.Contains(strings.Split(dense(h), ":"), "sha256") {
		return key{}, faulty(PermError, "key does not allow sha256")
	}
	if s, ok := t.find("s"); ok {
		if list := strings.Split(dense(s), ":"); !slices.Contains(list, "*") && !slices.Contains(list, "email") {
			return key{}, faulty(PermError, "key is not for email (s=)")
		}
	}
	k := key{exact: slices.Contains(strings.Split(dense(t.get("t")), ":"), "s")}
	p, ok := t.find("p")
	if !ok {
		return key{}, faulty(PermError, "key record has no p= tag")
	}
	if p == "" {
		return key{}, faulty(PermError, "key revoked")
	}
	b, err := base64.StdEncoding.DecodeString(dense(p))
	if err != nil {
		return key{}, faulty(PermError, "key is not valid base64")
	}
	switch kind, given := t.find("k"); {
	case kind == "ed25519" && len(b) == ed25519.PublicKeySize:
		k.ed25519 = b
		return k, nil
	case kind == "rsa" || !given:
		k.rsa = readRSA(b)
	}
	if k.rsa == nil {
		return key{}, faulty(PermError, "malformed public key")
	}
	switch bits := k.rsa.N.BitLen(); {
	case bits < leastBits:
		return key{}, faulty(Policy, "%d-bit key is too short; the minimum is %d", bits, leastBits)
	case bits > mostBits:
		return key{}, faulty(Policy, "%d-bit key is too long; the maximum is %d", bits, mostBits)
	}
	return k, nil
}

// readRSA knows both forms that are in use (erratum 3017 of RFC 6376).
func readRSA(b []byte) *rsa.PublicKey {
	if k, err := x509.ParsePKIXPublicKey(b); err == nil {
		r, _ := k.(*rsa.PublicKey)
		return r
	}
	r, _ := x509.ParsePKCS1PublicKey(b)
	return r
}

// check checks a signature of a SHA-256 sum.
func (k key) check(algorithm string, sum, signature []byte) *fault {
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
		return faulty(PermError, "key type does not match %s", algorithm)
	}
	return faulty(Fail, "signature verification failed: signed headers were modified or the key does not match")
}

// key asks for the key of a signature.
func (a *Asker) key(ctx context.Context, selector, domain string) (key, *fault) {
	r := a.dns.ask(ctx, keyName(selector, domain))
	if r.err != nil && !host.IsNotFound(r.err) {
		return key{}, faulty(TempError, "DNS lookup for the key failed")
	}
	return r.key, r.fault
}

const keysBelow = "._domainkey."

func keyName(selector, domain string) string { return selector + keysBelow + domain }

// firstKey finds the key among the records of a name. Of several the first that is one
// counts: a domain whose wildcard answers with its SPF record has keys all the same.
func firstKey(records []string) (key, *fault) {
	worst := faulty(PermError, "key not found")
	for _, r := range records {
		k, f := readKey(r)
		if f == nil {
			return k, nil
		}
		worst = f
	}
	return key{}, worst
}
