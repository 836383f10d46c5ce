package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"

	"bsmtpd/test/harness"
)

// keyType is the algorithm and size of a certificate's key.
type keyType string

const (
	keyRSA   keyType = "RSA-2048"
	keyECDSA keyType = "ECDSA P-256"
)

// publicKey is implemented by all public keys of the standard library.
type publicKey interface{ Equal(crypto.PublicKey) bool }

// certificate is a self-signed certificate for serverHostname, in PEM files.
type certificate struct {
	keyType           keyType
	key               publicKey
	certFile, keyFile string
}

func (b *bench) newCertificate(t keyType) (certificate, error) {
	dir, err := b.newDir("certificate")
	if err != nil {
		return certificate{}, err
	}
	var key crypto.Signer
	if t == keyRSA {
		key, err = rsa.GenerateKey(rand.Reader, 2048)
	} else {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	if err != nil {
		return certificate{}, err
	}
	c := certificate{keyType: t, key: key.Public().(publicKey)}
	c.certFile, c.keyFile, err = harness.WriteCertForKey(dir, key, serverHostname)
	return c, err
}
