package webauthn

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
)

// Algorithms lists the IANA COSE algorithm identifiers offered to browsers, in order of preference: Ed25519, ECDSA
// with P-256, and RSA, which Windows uses without a recent TPM.
var Algorithms = [...]int{-8, -7, -257}

const (
	maxKeyBytes = 2 << 10
	minRSABits  = 2048
	maxRSABits  = 8192
)

// publicKey is a passkey's Ed25519, ECDSA P-256 or RSA public key.
type publicKey struct{ crypto.PublicKey }

func parsePublicKey(data []byte) (publicKey, error) {
	var k publicKey
	if len(data) > maxKeyBytes {
		return k, errRejected("public key too long")
	}
	key, err := x509.ParsePKIXPublicKey(data)
	if err != nil {
		return k, errRejected("malformed public key")
	}
	supported := false
	switch key := key.(type) {
	case ed25519.PublicKey:
		supported = true
	case *ecdsa.PublicKey:
		supported = key.Curve == elliptic.P256()
	case *rsa.PublicKey:
		bits := key.N.BitLen()
		supported = minRSABits <= bits && bits <= maxRSABits
	}
	if !supported {
		return k, errRejected("unsupported public key type")
	}
	return publicKey{key}, nil
}

func (k publicKey) verify(message, signature []byte) bool {
	sum := sha256.Sum256(message)
	switch key := k.PublicKey.(type) {
	case ed25519.PublicKey:
		return ed25519.Verify(key, message, signature)
	case *ecdsa.PublicKey:
		return ecdsa.VerifyASN1(key, sum[:], signature)
	case *rsa.PublicKey:
		return rsa.VerifyPKCS1v15(key, crypto.SHA256, sum[:], signature) == nil
	}
	return false
}
