package smtpclient

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"

	"bsmtpd/mail/fault"
)

// PinOf returns the pin to recommend for a certificate: the SHA-256 fingerprint of its public key, which survives a
// renewal with the same key.
func PinOf(cert *x509.Certificate) string { return fingerprint(cert.RawSubjectPublicKeyInfo) }

func fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:])
}

// verifyPins checks a server's certificate or its public key against pins. The rest of the chain does not count,
// because the handshake proves possession of the leaf's key only.
func verifyPins(leaf *x509.Certificate, pins []string) error {
	if slices.Contains(pins, PinOf(leaf)) || slices.Contains(pins, fingerprint(leaf.Raw)) {
		return nil
	}
	err := fmt.Errorf("the server's certificate does not match the route's pin; it presented pin=%s", PinOf(leaf))
	return fault.Wrap(fault.PinMismatch, err)
}
