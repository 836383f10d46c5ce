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

// MaxText bounds what a file or a command may give, in bytes.
const MaxText = 64 << 10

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
func NewKey(chance io.Reader) (key Key, text string) {
	var b [keyBytes]byte
	chance.Read(b[:]) // never fails
	key = keyOf(b[:])
	return key, fmt.Sprintf("%x # key %s\n", b, key.Name())
}

func keyOf(b []byte) Key { return Key{derive(b, "operator's key", nil)} }

// sealer encrypts one text; salt is random, and never used for another.
func (k Key) sealer(purpose string, salt []byte) cipher.AEAD {
	aead, err := cipher.NewGCM(newBlock(derive(k.secret[:], purpose, salt)))
	if err != nil {
		panic(err) // only of a cipher with other blocks
	}
	return aead
}

func (k Key) seal(purpose string, salt, text []byte) []byte {
	aead := k.sealer(purpose, salt)
	return aead.Seal(nil, make([]byte, aead.NonceSize()), text, nil)
}

func (k Key) open(purpose string, salt, sealed []byte) ([]byte, error) {
	aead := k.sealer(purpose, salt)
	return aead.Open(nil, make([]byte, aead.NonceSize()), sealed, nil)
}

func newBlock(key [keyBytes]byte) cipher.Block {
	block, err := aes.NewCipher(key[:])
	if err != nil {
		panic(err) // only of a key of another length
	}
	return block
}

// Given is what the settings say. The zero value: nothing.
type Given struct {
	Keys []Key  // the first is to be used; the others open what was encrypted before
	From string // the file or the command, for people
	Off  bool   // nothing is to be encrypted any more
}

// On reports whether what is written is to be encrypted.
func (g Given) On() bool { return len(g.Keys) > 0 && !g.Off }

// Has reports whether the key of that name is among them.
func (g Given) Has(name string) bool {
	return slices.ContainsFunc(g.Keys, func(k Key) bool { return k.Name() == name })
}

// lacks is the error where something is encrypted with a key that is not given.
func (g Given) lacks(what, name string) error {
	if len(g.Keys) == 0 {
		return mail.Fail(mail.Denied, fmt.Sprintf("%s is encrypted with key %s, but no key is configured; set node.encryption.key_file or key_command in the --config file or with --set", what, name))
	}
	names := make([]string, len(g.Keys))
	for i, k := range g.Keys {
		names[i] = k.Name()
	}
	return mail.Fail(mail.Denied, fmt.Sprintf("%s is encrypted with key %s, but %s provides only %s; add the missing key on a new line", what, name, g.From, strings.Join(names, ", ")))
}

// Parse reads keys as people save them: one in a line, hexadecimal or in base64, with comments behind #.
// No error has any of the text.
func Parse(file []byte) (keys []Key, err error) {
	text, err := textfile.Decode(file)
	if err != nil {
		return nil, errors.New("not a text file; " + makeOne)
	}
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.Trim(textfile.Trim(line), `"'`); line == "" {
			continue
		}
		b, ok := decode(line)
		switch {
		case !ok:
			return nil, fmt.Errorf("line %d is neither hexadecimal nor base64; %s", i+1, makeOne)
		case len(b) < keyBytes:
			return nil, fmt.Errorf("the key on line %d has %d bytes, but needs %d on a single line; %s", i+1, len(b), keyBytes, makeOne)
		}
		keys = append(keys, keyOf(b))
	}
	if len(keys) == 0 {
		return nil, errors.New("no key found; " + makeOne)
	}
	return keys, nil
}

const makeOne = `create a key with "bsmtpd key new"`

// decode never takes hexadecimal digits for base64: a key that was cut short would be long enough as that.
func decode(word string) (b []byte, ok bool) {
	if digits := strings.TrimPrefix(word, "0x"); strings.Trim(digits, "0123456789abcdefABCDEF") == "" {
		b, err := hex.DecodeString(digits)
		return b, err == nil || len(b) < keyBytes
	}
	word = strings.NewReplacer("-", "+", "_", "/").Replace(strings.TrimRight(word, "="))
	b, err := base64.RawStdEncoding.DecodeString(word)
	return b, err == nil
}
