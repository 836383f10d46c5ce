package atrest

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// MaxKeyFileBytes limits the size of a key file and of a key command's output.
const MaxKeyFileBytes = 64 << 10

// Key is an operator's key. It is used only to wrap or derive other keys.
type Key struct{ secret [keyBytes]byte }

// Name returns a short identifier for messages and the status. It reveals nothing about the key.
func (k Key) Name() string {
	name := derive(k.secret[:], "name of a key", nil)
	return hex.EncodeToString(name[:4])
}

// String returns the key's name, so that the secret is not logged by accident.
func (k Key) String() string { return k.Name() }

// Derive derives the key for one purpose (HKDF, RFC 5869).
func (k Key) Derive(purpose string) [keyBytes]byte { return derive(k.secret[:], purpose, nil) }

// NewKey generates a key, and also returns it as a line for a key file.
func NewKey(rng io.Reader) (key Key, text string) {
	var b [keyBytes]byte
	rng.Read(b[:]) // never fails
	key = keyFromBytes(b[:])
	return key, fmt.Sprintf("%x # key %s\n", b, key.Name())
}

func keyFromBytes(b []byte) Key { return Key{derive(b, "operator's key", nil)} }

// newAEAD returns a cipher for a single message. The nonce is fixed, so salt must be random and never reused.
func (k Key) newAEAD(purpose string, salt []byte) cipher.AEAD {
	aead, err := cipher.NewGCM(newBlock(derive(k.secret[:], purpose, salt)))
	if err != nil {
		panic(err) // fails only for another block size
	}
	return aead
}

func (k Key) seal(purpose string, salt, plaintext []byte) []byte {
	aead := k.newAEAD(purpose, salt)
	return aead.Seal(nil, make([]byte, aead.NonceSize()), plaintext, nil)
}

func (k Key) open(purpose string, salt, sealed []byte) ([]byte, error) {
	aead := k.newAEAD(purpose, salt)
	return aead.Open(nil, make([]byte, aead.NonceSize()), sealed, nil)
}

func newBlock(key [keyBytes]byte) cipher.Block {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		panic(err) // fails only for an invalid key length
	}
	return block
}

// Keyring holds the operator's configured keys. The zero value means that no key is configured.
type Keyring struct {
	Keys        []Key  // the first encrypts; the others only decrypt older data
	Source      string // the key file or key command, for messages
	DecryptOnly bool   // encryption is being disabled
}

// ShouldEncrypt reports whether new data should be encrypted.
func (r Keyring) ShouldEncrypt() bool { return len(r.Keys) > 0 && !r.DecryptOnly }

// Has reports whether the keyring contains the key with the given name.
func (r Keyring) Has(name string) bool {
	return slices.ContainsFunc(r.Keys, func(k Key) bool { return k.Name() == name })
}

// Find returns the key with the given name. If there is none, the error has kind mail.Denied and says that subject
// is encrypted with that key.
func (r Keyring) Find(subject, name string) (Key, error) {
	for _, k := range r.Keys {
		if k.Name() == name {
			return k, nil
		}
	}
	return Key{}, r.missingKeyError(subject, name)
}

// missingKeyError returns the error for data that is encrypted with a key that the keyring lacks.
func (r Keyring) missingKeyError(subject, name string) error {
	if len(r.Keys) == 0 {
		return mail.Failf(mail.Denied, "%s is encrypted with key %s, but no key is configured; set node.encryption.key_file or key_command in the --config file or with --set", subject, name)
	}
	names := make([]string, len(r.Keys))
	for i, k := range r.Keys {
		names[i] = k.Name()
	}
	return mail.Failf(mail.Denied, "%s is encrypted with key %s, but %s provides only %s; add the missing key on a new line", subject, name, r.Source, strings.Join(names, ", "))
}

// Parse parses a key file: one key per line, in hexadecimal or base64, with # starting a comment. Errors never
// quote the input.
func Parse(data []byte) (keys []Key, err error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, errors.New("not a text file; " + newKeyHint)
	}
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.Trim(textfile.Trim(line), `"'`); line == "" {
			continue
		}
		b, ok := decodeKey(line)
		switch {
		case !ok:
			return nil, fmt.Errorf("line %d is neither hexadecimal nor base64; %s", i+1, newKeyHint)
		case len(b) < keyBytes:
			return nil, fmt.Errorf("the key on line %d has %d bytes, but needs %d on a single line; %s", i+1, len(b), keyBytes, newKeyHint)
		}
		keys = append(keys, keyFromBytes(b))
	}
	if len(keys) == 0 {
		return nil, errors.New("no key found; " + newKeyHint)
	}
	return keys, nil
}

const newKeyHint = `create a key with "bsmtpd key new"`

// decodeKey decodes a hexadecimal or base64 key. It never reads a string of hexadecimal digits as base64, because a
// truncated key would then pass the length check.
func decodeKey(encoded string) (b []byte, ok bool) {
	if digits := strings.TrimPrefix(encoded, "0x"); strings.Trim(digits, "0123456789abcdefABCDEF") == "" {
		b, err := hex.DecodeString(digits)
		return b, err == nil || len(b) < keyBytes
	}
	encoded = strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(encoded, "="))
	b, err := base64.RawStdEncoding.DecodeString(encoded)
	return b, err == nil
}
