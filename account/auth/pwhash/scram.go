package pwhash

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/xdg-go/scram"
	"github.com/xdg-go/stringprep"
)

// Keys for SCRAM-SHA-256 (RFC 7677) stand in the form that PostgreSQL has, too:
// SCRAM-SHA-256$ROUNDS:SALT$STOREDKEY:SERVERKEY. They are kept in place of argon2id, not beside it:
// who has stolen both would guess by the weaker one.
const scramBegins = "SCRAM-SHA-256$"

// Rounds of PBKDF2. RFC 7677 wants 4096 at least, and the client has to do them, too: for a secret
// that was drawn they are enough.
const (
	roundsDrawn  = 4096
	roundsChosen = 600_000
	maxRounds    = 1_000_000
)

// NewScram makes the form of a password that also SCRAM-SHA-256 can check. drawn: a machine has
// made it up, and nobody can guess it.
func NewScram(password string, salt []byte, drawn bool) (Hash, error) {
	rounds := roundsChosen
	if drawn {
		rounds = roundsDrawn
	}
	k, err := keysOf(password, scram.KeyFactors{Salt: string(salt), Iters: rounds})
	if err != nil {
		return "", errors.New("the password contains characters that SCRAM does not allow")
	}
	b64 := base64.StdEncoding.EncodeToString
	return Hash(fmt.Sprintf("%s%d:%s$%s:%s", scramBegins, rounds, b64(salt), b64(k.StoredKey), b64(k.ServerKey))), nil
}

// keysOf does what a client does (RFC 5802 section 3).
func keysOf(password string, f scram.KeyFactors) (scram.StoredCredentials, error) {
	prepared, err := stringprep.SASLprep.Prepare(password)
	if err != nil {
		return scram.StoredCredentials{}, err
	}
	salted, err := pbkdf2.Key(sha256.New, prepared, []byte(f.Salt), f.Iters, sha256.Size)
	if err != nil {
		return scram.StoredCredentials{}, err
	}
	sign := func(what string) []byte {
		m := hmac.New(sha256.New, salted)
		m.Write([]byte(what))
		return m.Sum(nil)
	}
	stored := sha256.Sum256(sign("Client Key"))
	return scram.StoredCredentials{KeyFactors: f, StoredKey: stored[:], ServerKey: sign("Server Key")}, nil
}

// Scram gives the keys; false: there are none.
func (h Hash) Scram() (scram.StoredCredentials, bool) {
	rest, ok := strings.CutPrefix(string(h), scramBegins)
	if !ok {
		return scram.StoredCredentials{}, false
	}
	k, err := scramKeys(rest)
	return k, err == nil
}

func scramKeys(rest string) (k scram.StoredCredentials, err error) {
	factors, keys, _ := strings.Cut(rest, "$")
	rounds, salt, _ := strings.Cut(factors, ":")
	stored, server, _ := strings.Cut(keys, ":")
	if k.Iters, err = strconv.Atoi(rounds); err != nil || k.Iters < 1 {
		return k, errors.New("missing or invalid iteration count")
	}
	if k.Iters > maxRounds {
		return k, errDear
	}
	s, err := base64.StdEncoding.DecodeString(salt)
	if k.Salt = string(s); err == nil {
		k.StoredKey, err = base64.StdEncoding.DecodeString(stored)
	}
	if err == nil {
		k.ServerKey, err = base64.StdEncoding.DecodeString(server)
	}
	if err != nil || len(k.StoredKey) != sha256.Size || len(k.ServerKey) != sha256.Size || len(s) == 0 {
		return k, errors.New("expected a salt and two keys in base64")
	}
	return k, nil
}

func readScram(rest string) (checker, error) {
	k, err := scramKeys(rest)
	if err != nil {
		return nil, err
	}
	return func(password string) bool {
		got, err := keysOf(password, k.KeyFactors)
		return err == nil && subtle.ConstantTimeCompare(got.StoredKey, k.StoredKey) == 1
	}, nil
}

// MadeUp gives keys for a name that has none, the same each time: so nobody learns by SCRAM which
// names there are. by is a secret of the server.
func MadeUp(name string, by []byte) scram.StoredCredentials {
	draw := func(what string) []byte {
		m := hmac.New(sha256.New, by)
		m.Write([]byte(what + "\x00" + name))
		return m.Sum(nil)
	}
	rounds := roundsDrawn
	if draw("rounds")[0]%2 == 1 {
		rounds = roundsChosen
	}
	return scram.StoredCredentials{KeyFactors: scram.KeyFactors{Salt: string(draw("salt")[:SaltBytes]), Iters: rounds},
		StoredKey: draw("stored"), ServerKey: draw("server")}
}
