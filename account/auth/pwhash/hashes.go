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
func (h Hash) String() string { return "[" + h.Scheme() + "]" }

// GoString implements fmt.GoStringer.
func (h Hash) GoString() string { return h.String() }

// Limits.
const (
	MaxPasswordBytes = 256 // bytes
	MaxHashBytes     = 512 // bytes
	SaltBytes        = 16
)

// What a password that is set here costs to check, as OWASP advises: 19 MiB and, on a usual
// processor, 50 ms.
const (
	defaultArgonMemory = 19 << 10 // KiB
	defaultArgonTime   = 2
	defaultKeyBytes    = 32
)

const argon2idPrefix = "$argon2id$"

// New makes the form in which a password is kept. salt has SaltBytes that nobody can guess.
func New(password string, salt []byte) Hash {
	key := argon2.IDKey([]byte(password), salt, defaultArgonTime, defaultArgonMemory, 1, defaultKeyBytes)
	return Hash(fmt.Sprintf("%sv=%d$m=%d,t=%d,p=1$%s$%s", argon2idPrefix, argon2.Version, defaultArgonMemory, defaultArgonTime,
		base64.RawStdEncoding.EncodeToString(salt), base64.RawStdEncoding.EncodeToString(key)))
}

// verifier is a hash that was read: whether a password is the one.
type verifier func(password string) bool

// schemes are the forms that Read knows. The first that begins as a hash does counts. A form's name
// stands in lists and in the audit.
var schemes = []struct {
	prefix, name string
	parse        func(rest string) (verifier, error)
}{
	{argon2idPrefix, "argon2id", argonParser(argon2.IDKey)},
	{"$argon2i$", "argon2i", argonParser(argon2.Key)},
	{scramPrefix, "scram-sha-256", parseScram},
	{"$2a$", "bcrypt", bcryptParser("$2a$")},
	{"$2b$", "bcrypt", bcryptParser("$2b$")},
	{"$2y$", "bcrypt", bcryptParser("$2y$")},
	{"$6$", "sha512-crypt", shaCryptParser(sha512Crypt)},
	{"$5$", "sha256-crypt", shaCryptParser(sha256Crypt)},
	{"$1$", "md5-crypt", md5CryptParser("$1$")},
	{"$apr1$", "md5-crypt", md5CryptParser("$apr1$")},
	{"{", "digest", parseDigest},
}

func parse(h Hash) (scheme string, verify verifier, err error) {
	if len(h) > MaxHashBytes {
		return "", nil, fmt.Errorf("the hash is %d bytes long; the maximum is %d", len(h), MaxHashBytes)
	}
	for _, s := range schemes {
		if rest, ok := strings.CutPrefix(string(h), s.prefix); ok {
			verify, err := s.parse(rest)
			if errors.Is(err, errTooExpensive) {
				err = fmt.Errorf("the cost of this %s hash is above the limit: %w; set a new password", s.name, err)
			} else if err != nil {
				err = fmt.Errorf("malformed %s hash: %w", s.name, err)
			}
			return s.name, verify, err
		}
	}
	return "", nil, errUnknownFormat
}

var errUnknownFormat = errors.New("unknown hash format")

// Scheme is the name of a hash's form; "unknown" for others.
func (h Hash) Scheme() string {
	for _, s := range schemes {
		if strings.HasPrefix(string(h), s.prefix) {
			return s.name
		}
	}
	return "unknown"
}

// Verify reports whether a password is the one that is kept. It takes as long as the form wants. An
// error says that the hash is damaged, or was kept by a newer build.
func (h Hash) Verify(password string) (bool, error) {
	_, verify, err := parse(h)
	if err != nil {
		return false, err
	}
	return len(password) <= MaxPasswordBytes && verify(password), nil
}

// IsCurrent reports a form that is kept as it is. Others give way to New when the password is known.
func (h Hash) IsCurrent() bool {
	return strings.HasPrefix(string(h), scramPrefix) ||
		strings.HasPrefix(string(h), fmt.Sprintf("%sv=%d$m=%d,t=%d,p=1$", argon2idPrefix, argon2.Version, defaultArgonMemory, defaultArgonTime))
}
