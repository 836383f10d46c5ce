// Package dnsrecords generates the DKIM keys and the DKIM and SPF records that a domain needs for outbound mail,
// and verifies the published records. A [Record] is a TXT record to publish, and [SPF] is the analysis of a
// domain's SPF record.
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

// keyBits is the RSA key size that RFC 8301 section 3.2 recommends, and the largest that all receivers support.
const keyBits = 2048

// NewRSA generates an RSA private key in PKCS #1 DER form.
func NewRSA() ([]byte, error) {
	k, err := host.GenerateRSAKey(keyBits)
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS1PrivateKey(k), nil
}

// NewEd25519 generates the seed of an Ed25519 private key.
func NewEd25519(random io.Reader) ([]byte, error) {
	seed := make([]byte, ed25519.SeedSize)
	_, err := io.ReadFull(random, seed)
	return seed, err
}

// NewSigner returns a signer for a private key from NewRSA or NewEd25519.
func NewSigner(secret []byte) (crypto.Signer, error) {
	if len(secret) == ed25519.SeedSize {
		return ed25519.NewKeyFromSeed(secret), nil
	}
	return x509.ParsePKCS1PrivateKey(secret)
}

// DKIMRecordText returns the text of the DKIM key record for a private key (RFC 6376 section 3.6.1).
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
