// Package pwhash knows the forms in which passwords are kept: our own, and those that people bring
// with them from other systems.
//
// It is pure: salts are given to it.
package pwhash

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/argon2"
)

// Hash is a password as it is kept. In a log or an error text it does not show itself.
type Hash string

// String implements fmt.Stringer.
func (h Hash) String() string { return "[" + h.Form() + "]" }

// GoString implements fmt.GoStringer.
func (h Hash) GoString() string { return h.String() }

// Limits.
const (
	MaxPassword = 256 // bytes
	MaxHash     = 512 // bytes
	SaltBytes   = 16
)

// What a password that is set here costs to check, as OWASP advises: 19 MiB and, on a usual
// processor, 50 ms.
const (
	ownMemory = 19 << 10 // KiB
	ownTime   = 2
	ownBytes  = 32
)

const argon2id = "$argon2id$"

// New makes the form in which a password is kept. salt has SaltBytes that nobody can guess.
func New(password string, salt []byte) Hash {
	key := argon2.IDKey([]byte(password), salt, ownTime, ownMemory, 1, ownBytes)
	return Hash(fmt.Sprintf("%sv=%d$m=%d,t=%d,p=1$%s$%s", argon2id, argon2.Version, ownMemory, ownTime,
		base64.RawStdEncoding.EncodeToString(salt), base64.RawStdEncoding.EncodeToString(key)))
}

// checker is a hash that was read: whether a password is the one.
type checker func(password string) bool

// ways are the forms that Read knows. The first that begins as a hash does counts. A form's name
// stands in lists and in the audit.
var ways = []struct {
	begins, name string
	read         func(rest string) (checker, error)
}{
	{argon2id, "argon2id", readArgon(argon2.IDKey)},
	{"$argon2i$", "argon2i", readArgon(argon2.Key)},
	{scramBegins, "scram-sha-256", readScram},
	{"$2a$", "bcrypt", readBcrypt("$2a$")},
	{"$2b$", "bcrypt", readBcrypt("$2b$")},
	{"$2y$", "bcrypt", readBcrypt("$2y$")},
	{"$6$", "sha512-crypt", readShaCrypt(sha512Crypt)},
	{"$5$", "sha256-crypt", readShaCrypt(sha256Crypt)},
	{"$1$", "md5-crypt", readMD5Crypt("$1$")},
	{"$apr1$", "md5-crypt", readMD5Crypt("$apr1$")},
	{"{", "digest", readDigest},
}

func read(h Hash) (form string, is checker, err error) {
	if len(h) > MaxHash {
		return "", nil, fmt.Errorf("the hash is %d bytes long; the maximum is %d", len(h), MaxHash)
	}
	for _, w := range ways {
		if rest, ok := strings.CutPrefix(string(h), w.begins); ok {
			is, err := w.read(rest)
			if errors.Is(err, errDear) {
				err = fmt.Errorf("the cost of this %s hash is above the limit: %w; set a new password", w.name, err)
			} else if err != nil {
				err = fmt.Errorf("malformed %s hash: %w", w.name, err)
			}
			return w.name, is, err
		}
	}
	return "", nil, errUnknown
}

var errUnknown = errors.New("unknown hash format")

// Form is the name of a hash's form; "unknown" for others.
func (h Hash) Form() string {
	for _, w := range ways {
		if strings.HasPrefix(string(h), w.begins) {
			return w.name
		}
	}
	return "unknown"
}

// Is reports whether a password is the one that is kept. It takes as long as the form wants. An
// error says that the hash is damaged, or was kept by a newer build.
func (h Hash) Is(password string) (bool, error) {
	_, is, err := read(h)
	if err != nil {
		return false, err
	}
	return len(password) <= MaxPassword && is(password), nil
}

// Lasts reports a form that is kept as it is. Others give way to New when the password is known.
func (h Hash) Lasts() bool {
	return strings.HasPrefix(string(h), scramBegins) ||
		strings.HasPrefix(string(h), fmt.Sprintf("%sv=%d$m=%d,t=%d,p=1$", argon2id, argon2.Version, ownMemory, ownTime))
}
