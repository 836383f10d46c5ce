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

// scramPrefix starts a hash that holds SCRAM-SHA-256 keys (RFC 7677) in PostgreSQL's format,
// SCRAM-SHA-256$ROUNDS:SALT$STOREDKEY:SERVERKEY. The keys are stored instead of an Argon2id hash, not alongside
// one, because an attacker with both would crack the weaker.
const scramPrefix = "SCRAM-SHA-256$"

// PBKDF2 iteration counts. The client has to compute them too, so generated secrets use 4096, the minimum in RFC
// 7677, which is enough for a random secret.
const (
	generatedSecretRounds = 4096
	userPasswordRounds    = MaxPortableRounds
	formerPasswordRounds  = 600_000 // for passwords that earlier releases stored
	maxRounds             = 1_000_000
)

// MaxPortableRounds is the highest SCRAM iteration count that all clients accept. Cyrus SASL, which Postfix uses,
// refuses more.
const MaxPortableRounds = 65_536

// NewScram returns a password hash that also supports SCRAM-SHA-256. generated indicates a random password, which
// needs fewer iterations.
func NewScram(password string, salt []byte, generated bool) (Hash, error) {
	rounds := userPasswordRounds
	if generated {
		rounds = generatedSecretRounds
	}
	k, err := deriveScramKeys(password, scram.KeyFactors{Salt: string(salt), Iters: rounds})
	if err != nil {
		return "", errors.New("the password contains characters that SCRAM does not allow")
	}
	b64 := base64.StdEncoding.EncodeToString
	return Hash(fmt.Sprintf("%s%d:%s$%s:%s", scramPrefix, rounds, b64(salt), b64(k.StoredKey), b64(k.ServerKey))), nil
}

// deriveScramKeys computes StoredKey and ServerKey from a password (RFC 5802 section 3).
func deriveScramKeys(password string, f scram.KeyFactors) (scram.StoredCredentials, error) {
	prepared, err := stringprep.SASLprep.Prepare(password)
	if err != nil {
		return scram.StoredCredentials{}, err
	}
	salted, err := pbkdf2.Key(sha256.New, prepared, []byte(f.Salt), f.Iters, sha256.Size)
	if err != nil {
		return scram.StoredCredentials{}, err
	}
	sign := func(label string) []byte {
		m := hmac.New(sha256.New, salted)
		m.Write([]byte(label))
		return m.Sum(nil)
	}
	stored := sha256.Sum256(sign("Client Key"))
	return scram.StoredCredentials{KeyFactors: f, StoredKey: stored[:], ServerKey: sign("Server Key")}, nil
}

// ScramKeys returns the SCRAM keys in h, or false if h is not a valid SCRAM hash.
func (h Hash) ScramKeys() (scram.StoredCredentials, bool) {
	rest, ok := strings.CutPrefix(string(h), scramPrefix)
	if !ok {
		return scram.StoredCredentials{}, false
	}
	k, err := parseScramKeys(rest)
	return k, err == nil
}

func parseScramKeys(rest string) (k scram.StoredCredentials, err error) {
	factors, keys, _ := strings.Cut(rest, "$")
	rounds, salt, _ := strings.Cut(factors, ":")
	stored, server, _ := strings.Cut(keys, ":")
	if k.Iters, err = strconv.Atoi(rounds); err != nil || k.Iters < 1 {
		return k, errors.New("missing or invalid iteration count")
	}
	if k.Iters > maxRounds {
		return k, errTooExpensive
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

func parseScram(rest string) (verifier, error) {
	k, err := parseScramKeys(rest)
	if err != nil {
		return nil, err
	}
	return func(password string) bool {
		got, err := deriveScramKeys(password, k.KeyFactors)
		return err == nil && subtle.ConstantTimeCompare(got.StoredKey, k.StoredKey) == 1
	}, nil
}

// FakeScramKeys returns deterministic keys for a name that has none, so that SCRAM does not reveal which names
// exist. secret must be known only to the server.
func FakeScramKeys(name string, secret []byte) scram.StoredCredentials {
	derive := func(label string) []byte {
		m := hmac.New(sha256.New, secret)
		m.Write([]byte(label + "\x00" + name))
		return m.Sum(nil)
	}
	counts := []int{generatedSecretRounds, userPasswordRounds, formerPasswordRounds} // all that real keys may have
	rounds := counts[int(derive("rounds")[0])%len(counts)]
	return scram.StoredCredentials{Salt: string(derive("salt")[:SaltBytes]), Iters: rounds,
		StoredKey: derive("stored"), ServerKey: derive("server")}
}
