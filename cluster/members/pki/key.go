package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"

	"bsmtpd/mail"
)

const (
	keyBytes    = 32 // size of a P-256 scalar
	serialBytes = 16

	// maxKeyAttempts limits how many random scalars NewKey tries. Only one in 2^32 is out of range, so a source
	// that fails every attempt is broken.
	maxKeyAttempts = 8

	// MaxPEM limits the size in bytes of the files and records that hold keys and certificates.
	MaxPEM = 32 << 10

	pemKey  = "PRIVATE KEY"
	pemCert = "CERTIFICATE"
)

// Fingerprint is the SHA-256 hash of a DER-encoded certificate or public key.
type Fingerprint [sha256.Size]byte

// String returns the fingerprint in hexadecimal.
func (f Fingerprint) String() string { return hex.EncodeToString(f[:]) }

// FingerprintOf returns the fingerprint of a certificate.
func FingerprintOf(c *x509.Certificate) Fingerprint { return sha256.Sum256(c.Raw) }

func keyFingerprint(pub *ecdsa.PublicKey) (Fingerprint, error) {
	der, err := x509.MarshalPKIXPublicKey(pub)
	return sha256.Sum256(der), err
}

// NewKey generates a P-256 private key from 32 bytes of random, which must be cryptographically secure. It retries
// if the value is not a valid scalar (FIPS 186-5, A.2.2).
func NewKey(random io.Reader) (*ecdsa.PrivateKey, error) {
	var b [keyBytes]byte
	for range maxKeyAttempts {
		if _, err := io.ReadFull(random, b[:]); err != nil {
			return nil, fmt.Errorf("generate private key: %w", err)
		}
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), b[:]); err == nil {
			return key, nil
		}
	}
	return nil, mail.Fail(mail.Broken, "generate private key: the random source returned no usable value")
}

func newSerial(random io.Reader) (*big.Int, error) {
	var b [serialBytes]byte
	if _, err := io.ReadFull(random, b[:]); err != nil {
		return nil, fmt.Errorf("generate serial number: %w", err)
	}
	b[0] = b[0]&0x7f | 0x40 // positive, and always of the same length
	return new(big.Int).SetBytes(b[:]), nil
}

// MarshalKey encodes key as PEM (PKCS #8).
func MarshalKey(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: der}), nil
}

// ParseKey parses the output of MarshalKey.
func ParseKey(data []byte) (*ecdsa.PrivateKey, error) {
	key, certs, err := parsePEM(data)
	if err != nil {
		return nil, err
	}
	if key == nil || len(certs) > 0 {
		return nil, mail.Fail(mail.Broken, "the file must contain exactly one private key; restore it from a backup of this node")
	}
	return key, nil
}

func marshalPEM(key *ecdsa.PrivateKey, certs ...*x509.Certificate) ([]byte, error) {
	out, err := MarshalKey(key)
	if err != nil {
		return nil, err
	}
	for _, c := range certs {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: c.Raw})...)
	}
	return out, nil
}

// parsePEM parses at most one private key and any number of certificates. Other blocks and trailing text are
// errors.
func parsePEM(data []byte) (key *ecdsa.PrivateKey, certs []*x509.Certificate, err error) {
	if len(data) > MaxPEM {
		return nil, nil, mail.Failf(mail.Broken, "the PEM data is too large: %d bytes (limit %d)", len(data), MaxPEM)
	}
	for {
		block, rest := pem.Decode(data)
		if block == nil {
			if len(data) > 0 {
				return nil, nil, mail.Fail(mail.Broken, "the PEM data is truncated or has trailing text")
			}
			return key, certs, nil
		}
		data = rest
		switch {
		case block.Type == pemCert:
			c, err := x509.ParseCertificate(block.Bytes)
			if err != nil {
				return nil, nil, mail.Failf(mail.Broken, "certificate %d is damaged: %v", len(certs)+1, err)
			}
			certs = append(certs, c)
		case block.Type == pemKey && key == nil:
			k, err := x509.ParsePKCS8PrivateKey(block.Bytes)
			if err != nil {
				return nil, nil, mail.Failf(mail.Broken, "the private key is damaged: %v", err)
			}
			p, ok := k.(*ecdsa.PrivateKey)
			if !ok || p.Curve != elliptic.P256() {
				return nil, nil, mail.Fail(mail.Broken, "the private key is not an ECDSA key on P-256")
			}
			key = p
		default:
			return nil, nil, mail.Failf(mail.Broken, "unexpected PEM block %q", block.Type)
		}
	}
}
