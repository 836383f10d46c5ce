// Package dnsrecords is what domains publish in DNS so that their mail is welcome elsewhere: the keys
// of DKIM, and SPF. It writes the records, and says whether the live ones are right.
package dnsrecords

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"io"

	"bsmtpd/host"
)

// keyBits is what RFC 8301 section 3.2 wants of signers, and the most that all receivers check.
const keyBits = 2048

// NewRSA draws a key, in PKCS #1.
func NewRSA() ([]byte, error) {
	k, err := host.GenerateRSAKey(keyBits)
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS1PrivateKey(k), nil
}

// NewEd25519 draws the seed of a key.
func NewEd25519(random io.Reader) ([]byte, error) {
	seed := make([]byte, ed25519.SeedSize)
	_, err := io.ReadFull(random, seed)
	return seed, err
}

// NewSigner makes a secret ready for use: one of NewRSA or NewEd25519.
func NewSigner(secret []byte) (crypto.Signer, error) {
	if len(secret) == ed25519.SeedSize {
		return ed25519.NewKeyFromSeed(secret), nil
	}
	return x509.ParsePKCS1PrivateKey(secret)
}

// DKIMRecordText is the record that belongs to a secret (RFC 6376 section 3.6.1).
func DKIMRecordText(secret []byte) (string, error) {
	s, err := NewSigner(secret)
	if err != nil {
		return "", err
	}
	switch k := s.Public().(type) {
	case ed25519.PublicKey:
		return "v=DKIM1; k=ed25519; p=" + base64.StdEncoding.EncodeToString(k), nil
	case *rsa.PublicKey:
		der, err := x509.MarshalPKIXPublicKey(k)
		return "v=DKIM1; k=rsa; p=" + base64.StdEncoding.EncodeToString(der), err
	}
	return "", errors.New("unsupported key type")
}
