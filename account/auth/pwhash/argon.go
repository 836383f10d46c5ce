package pwhash

import (
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// Cost limits for imported Argon2 hashes. A more expensive hash would stall other logins.
const (
	maxArgonMemory = 64 << 10 // KiB
	maxArgonTime   = 10
	maxArgonLanes  = 8
	maxKeyBytes    = 64
)

var errTooExpensive = errors.New("verification would take too much time or memory")

// argonKeyFunc is argon2.Key or argon2.IDKey.
type argonKeyFunc func(password, salt []byte, time, memory uint32, threads uint8, keyLen uint32) []byte

// argonParser returns a parser for "v=19$m=19456,t=2,p=1$SALT$KEY".
func argonParser(deriveKey argonKeyFunc) func(string) (verifier, error) {
	return func(rest string) (verifier, error) {
		parts := strings.Split(rest, "$")
		if len(parts) != 4 || parts[0] != "v=19" {
			return nil, errors.New("expected version 19, cost parameters, salt and key")
		}
		var memory, time uint32
		var lanes uint8
		if _, err := fmt.Sscanf(parts[1], "m=%d,t=%d,p=%d", &memory, &time, &lanes); err != nil {
			return nil, errors.New("expected cost parameters in the form m=19456,t=2,p=1")
		}
		if memory > maxArgonMemory || time > maxArgonTime || lanes > maxArgonLanes {
			return nil, errTooExpensive
		}
		salt, serr := base64.RawStdEncoding.DecodeString(parts[2])
		want, kerr := base64.RawStdEncoding.DecodeString(parts[3])
		if serr != nil || kerr != nil || len(want) < minKeyBytes || len(want) > maxKeyBytes || time < 1 || lanes < 1 {
			return nil, errors.New("invalid salt, key or cost parameters")
		}
		return func(password string) bool {
			got := deriveKey([]byte(password), salt, time, memory, lanes, uint32(len(want)))
			return subtle.ConstantTimeCompare(got, want) == 1
		}, nil
	}
}

// minKeyBytes is less than the key length of any real scheme. A shorter key could match by accident.
const minKeyBytes = 12
