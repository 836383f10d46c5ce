package mirror

import (
	"bufio"
	"bytes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"filippo.io/age"
	"golang.org/x/crypto/chacha20poly1305"

	"bsmtpd/account/mirror/catalog"
)

// A staged mirror copy is an age file (https://age-encryption.org/v1) with this plaintext:
//
//	4 bytes  length of the encoded catalog.Metadata, big-endian
//	rest     the metadata, the message data, and zeros up to the next size class
//
// Its only stanza is an age X25519 stanza for the mirror's public key. The stanza's body is encrypted a second
// time, with the secret of the copy's expiry hour.

const (
	stanzaType       = "bsmtpd-hour"
	maxMetadataBytes = 4 << 20 // no Raft command has a larger envelope
	minPaddedSize    = 2 << 10
)

// paddedSize rounds size up to its size class. There are eight classes between consecutive powers of two.
func paddedSize(size int64) int64 {
	step := int64(1) << max(0, bits.Len64(uint64(size))-4)
	return max(minPaddedSize, (size+step-1)/step*step)
}

var errWrongPassword = errors.New("wrong password")

// saltedPassphrase returns the passphrase that encrypts a mirror's private key.
func saltedPassphrase(password string, secret *keySecret) string {
	return hex.EncodeToString(secret.Salt[:]) + password
}

// generateKey generates an X25519 key pair and encrypts the private key with the salted password.
func generateKey(password string, secret *keySecret, workFactor int) (catalog.Key, error) {
	//lint:ignore SA1019 the released key format is X25519
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return catalog.Key{}, err
	}
	recipient, err := age.NewScryptRecipient(saltedPassphrase(password, secret))
	if err != nil {
		return catalog.Key{}, err
	}
	recipient.SetWorkFactor(workFactor)
	r, err := age.EncryptReader(bytes.NewReader([]byte(identity.String())), recipient)
	if err != nil {
		return catalog.Key{}, err
	}
	wrapped, err := io.ReadAll(r)
	return catalog.Key{ID: secret.ID, Public: identity.Recipient().String(), Wrapped: wrapped}, err
}

// unwrapKey decrypts the private key. It returns errWrongPassword if the password or salt is wrong.
func unwrapKey(key *catalog.Key, password string, secret *keySecret) (*age.X25519Identity, error) {
	scryptIdentity, err := age.NewScryptIdentity(saltedPassphrase(password, secret))
	if err != nil {
		return nil, err
	}
	scryptIdentity.SetMaxWorkFactor(maxWorkFactor)
	r, err := age.Decrypt(bytes.NewReader(key.Wrapped), scryptIdentity)
	if noMatch := (*age.NoIdentityMatchError)(nil); errors.As(err, &noMatch) {
		return nil, errWrongPassword
	}
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	return age.ParseX25519Identity(string(data))
}

// hourlyKey is an age recipient or identity that combines a mirror's public or private key with one hour's secret.
type hourlyKey struct {
	public  *age.X25519Recipient
	private *age.X25519Identity
	secret  [32]byte
}

// newCipher returns the cipher and nonce for one stanza. The key is derived from the stanza's ephemeral share and
// so is used only once, which makes a zero nonce safe. The cipher is ChaCha20-Poly1305. Its key is HKDF-SHA-256 of
// the hour's secret, with the share as the salt and stanzaType as the info.
func (h *hourlyKey) newCipher(s *age.Stanza) (cipher.AEAD, []byte, error) {
	if len(s.Args) != 1 {
		return nil, nil, age.ErrIncorrectIdentity
	}
	key, err := hkdf.Key(sha256.New, h.secret[:], []byte(s.Args[0]), stanzaType, chacha20poly1305.KeySize)
	if err != nil {
		return nil, nil, err
	}
	c, err := chacha20poly1305.New(key)
	return c, make([]byte, chacha20poly1305.NonceSize), err
}

// Wrap implements age.Recipient.
func (h *hourlyKey) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	stanzas, err := h.public.Wrap(fileKey)
	if err != nil {
		return nil, err
	}
	c, nonce, err := h.newCipher(stanzas[0])
	if err != nil {
		return nil, err
	}
	return []*age.Stanza{{Type: stanzaType, Args: stanzas[0].Args, Body: c.Seal(nil, nonce, stanzas[0].Body, nil)}}, nil
}

// Unwrap implements age.Identity.
func (h *hourlyKey) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	if len(stanzas) != 1 || stanzas[0].Type != stanzaType {
		return nil, age.ErrIncorrectIdentity
	}
	c, nonce, err := h.newCipher(stanzas[0])
	if err != nil {
		return nil, err
	}
	inner, err := c.Open(nil, nonce, stanzas[0].Body, nil)
	if err != nil {
		return nil, age.ErrIncorrectIdentity
	}
	return h.private.Unwrap([]*age.Stanza{{Type: "X25519", Args: stanzas[0].Args, Body: inner}})
}

// encodePrefix returns the part of a copy's plaintext that precedes the message data.
func encodePrefix(meta *catalog.Metadata) []byte {
	encoded := meta.Encode()
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(encoded)), uint32(len(encoded))), encoded...)
}

// seal returns a reader that encrypts a copy for the hour secret.Hour as it is read. data must have meta.Size
// bytes.
func seal(public string, secret *keySecret, meta *catalog.Metadata, data io.Reader) (io.Reader, error) {
	//lint:ignore SA1019 the released key format is X25519
	recipient, err := age.ParseX25519Recipient(public)
	if err != nil {
		return nil, err
	}
	prefix := encodePrefix(meta)
	size := int64(len(prefix)) + meta.Size
	plaintext := io.MultiReader(bytes.NewReader(prefix), &exactReader{data, meta.Size}, io.LimitReader(zeroReader{}, paddedSize(size)-size))
	return age.EncryptReader(plaintext, &hourlyKey{public: recipient, secret: secret.Chain})
}

// unseal decrypts a copy that was sealed for the hour secret.Hour. data yields only authenticated bytes, and ends
// with an error if the message is truncated.
func unseal(identity *age.X25519Identity, secret *keySecret, sealed io.Reader) (meta catalog.Metadata, data io.Reader, err error) {
	r, err := decrypt(identity, secret, sealed)
	if err != nil {
		return meta, nil, err
	}
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return meta, nil, err
	}
	if length > maxMetadataBytes {
		return meta, nil, fmt.Errorf("envelope too large (%d bytes)", length)
	}
	encoded := make([]byte, length)
	if _, err := io.ReadFull(r, encoded); err != nil {
		return meta, nil, err
	}
	if err := meta.Decode(encoded); err != nil {
		return meta, nil, err
	}
	return meta, &exactReader{r, meta.Size}, nil
}

// decrypt returns the plaintext of a copy in either format.
func decrypt(identity *age.X25519Identity, secret *keySecret, sealed io.Reader) (io.Reader, error) {
	r := bufio.NewReader(sealed)
	magic, err := r.Peek(len(compactMagic))
	if err != nil {
		return nil, err
	}
	if string(magic) != compactMagic {
		return age.Decrypt(r, &hourlyKey{private: identity, secret: secret.Chain})
	}
	plaintext, err := openCompact(identity, secret, r)
	return bytes.NewReader(plaintext), err
}

// exactReader reads a fixed number of bytes from r. It returns errTruncated if r ends early.
type exactReader struct {
	r         io.Reader
	remaining int64
}

// errTruncated is distinct from io.ErrUnexpectedEOF, which age treats as the normal end of its input.
var errTruncated = errors.New("message data is truncated")

func (e *exactReader) Read(buf []byte) (int, error) {
	if e.remaining <= 0 {
		return 0, io.EOF
	}
	n, err := e.r.Read(buf[:min(int64(len(buf)), e.remaining)])
	if e.remaining -= int64(n); e.remaining > 0 && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
		err = errTruncated
	}
	return n, err
}

// zeroReader yields an endless stream of zero bytes.
type zeroReader struct{}

func (zeroReader) Read(buf []byte) (int, error) {
	clear(buf)
	return len(buf), nil
}
