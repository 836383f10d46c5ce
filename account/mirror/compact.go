package mirror

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"io"

	"filippo.io/age"

	"bsmtpd/spool"
)

// A copy that is attached to its message's command has the compact format, because setting up an age file costs many
// times more than encrypting a small message. It consists of:
//
//	8 bytes   compactMagic
//	32 bytes  the encapsulated key of the ratchet (ratchet.go)
//	1 byte    the ratchet's step
//	rest      a random nonce and the AES-256-GCM ciphertext, which also authenticates the fields above
//
// The plaintext is the same as in an age file; see encrypt.go.

const (
	compactMagic       = "bsmtpd/1"
	compactHeaderBytes = len(compactMagic) + x25519KeyBytes + 1
	compactOverhead    = compactHeaderBytes + 12 + 16 // with the nonce and the tag
)

// compactSize returns the size of a compact copy. prefix is the result of encodePrefix.
func compactSize(prefix []byte, messageSize int64) int64 {
	return int64(compactOverhead) + paddedSize(int64(len(prefix))+messageSize)
}

// newCompactCipher returns the cipher of one copy. Its key is HKDF-SHA-256 of the ratchet's value, with the hour's
// secret as the salt and compactMagic as the info.
func newCompactCipher(r *ratchet, secret *keySecret) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, r.value[:], secret.Chain[:], compactMagic, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// sealCompact encrypts a copy for the hour secret.Hour. prefix is the result of encodePrefix, and data must have
// messageSize bytes.
func sealCompact(r ratchet, secret *keySecret, prefix []byte, data io.Reader, messageSize int64) ([]byte, error) {
	c, err := newCompactCipher(&r, secret)
	if err != nil {
		return nil, err
	}
	sealed := make([]byte, compactSize(prefix, messageSize))
	header := append(append(append(sealed[:0], compactMagic...), r.encapsulated[:]...), byte(r.step))
	plaintext := sealed[len(header) : len(sealed)-c.Overhead()]
	message := plaintext[copy(plaintext, prefix):][:messageSize]
	if _, err := io.ReadFull(&exactReader{data, messageSize}, message); err != nil {
		return nil, err
	}
	return c.Seal(header, nil, plaintext, header), nil // in place
}

// openCompact returns the plaintext of a compact copy that was sealed for the hour secret.Hour.
func openCompact(identity *age.X25519Identity, secret *keySecret, sealed io.Reader) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(sealed, spool.ChunkBytes))
	if err != nil {
		return nil, err
	}
	if len(b) < compactOverhead {
		return nil, errTruncated
	}
	header, ciphertext := b[:compactHeaderBytes], b[compactHeaderBytes:]
	r, err := recoverRatchet(identity, [x25519KeyBytes]byte(header[len(compactMagic):]))
	if err != nil {
		return nil, err
	}
	for range header[compactHeaderBytes-1] {
		r = r.next()
	}
	c, err := newCompactCipher(&r, secret)
	if err != nil {
		return nil, err
	}
	plaintext, err := c.Open(ciphertext[:0], nil, ciphertext, header)
	if err != nil {
		return nil, fmt.Errorf("the copy is damaged, or has another key: %w", err)
	}
	return plaintext, nil
}
