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

// MaxKeyFileBytes bounds what a file or a command may give, in bytes.
const MaxKeyFileBytes = 64 << 10

// Key is one of the operator's. It encrypts other keys, and nothing else.
type Key struct{ secret [keyBytes]byte }

// Name tells keys apart in messages and in status, and gives nothing away.
func (k Key) Name() string {
	name := derive(k.secret[:], "name of a key", nil)
	return hex.EncodeToString(name[:4])
}

// String is the name, so that no log has the key by mistake.
func (k Key) String() string { return k.Name() }

// NewKey draws a key, and gives it as it stands in a file, too.
func NewKey(rng io.Reader) (key Key, text string) {
	var b [keyBytes]byte
	rng.Read(b[:]) // never fails
	key = keyFromBytes(b[:])
	return key, fmt.Sprintf("%x # key %s\n", b, key.Name())
}

func keyFromBytes(b []byte) Key { return Key{derive(b, "operator's key", nil)} }

// newAEAD encrypts one text; salt is random, and never used for another.
func (k Key) newAEAD(purpose string, salt []byte) cipher.AEAD {
	aead, err := cipher.NewGCM(newBlock(derive(k.secret[:], purpose, salt)))
	if err != nil {
		panic(err) // only of a cipher with other blocks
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
		panic(err) // only of a key of another length
	}
	return block
}

// Keyring is what the settings say. The zero value: nothing.
type Keyring struct {
	Keys        []Key  // the first is to be used; the others open what was encrypted before
	Source      string // the file or the command, for people
	DecryptOnly bool   // nothing is to be encrypted any more
}

// ShouldEncrypt reports whether what is written is to be encrypted.
func (r Keyring) ShouldEncrypt() bool { return len(r.Keys) > 0 && !r.DecryptOnly }

// Has reports whether the key of that name is among them.
func (r Keyring) Has(name string) bool {
	return slices.ContainsFunc(r.Keys, func(k Key) bool { return k.Name() == name })
}

// missingKeyError is the error where something is encrypted with a key that is not given.
func (r Keyring) missingKeyError(subject, name string) error {
	if len(r.Keys) == 0 {
		return mail.Fail(mail.Denied, fmt.Sprintf("%s is encrypted with key %s, but no key is configured; set node.encryption.key_file or key_command in the --config file or with --set", subject, name))
	}
	names := make([]string, len(r.Keys))
	for i, k := range r.Keys {
		names[i] = k.Name()
	}
	return mail.Fail(mail.Denied, fmt.Sprintf("%s is encrypted with key %s, but %s provides only %s; add the missing key on a new line", subject, name, r.Source, strings.Join(names, ", ")))
}

// Parse reads keys as people save them: one in a line, hexadecimal or in base64, with comments behind #.
// No error has any of the text.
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

// decodeKey never takes hexadecimal digits for base64: a key that was cut short would be long enough as that.
func decodeKey(encoded string) (b []byte, ok bool) {
	if digits := strings.TrimPrefix(encoded, "0x"); strings.Trim(digits, "0123456789abcdefABCDEF") == "" {
		b, err := hex.DecodeString(digits)
		return b, err == nil || len(b) < keyBytes
	}
	encoded = strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(encoded, "="))
	b, err := base64.RawStdEncoding.DecodeString(encoded)
	return b, err == nil
}
