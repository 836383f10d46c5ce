package pwhash

import (
	"errors"

	"golang.org/x/crypto/bcrypt"
)

// maxBcryptCost is the highest accepted bcrypt cost, which takes about two seconds to verify.
const maxBcryptCost = 14

// bcryptParser returns a parser for "COST$SALTKEY". The prefixes $2a$, $2b$ and $2y$ mark bug fixes in old
// implementations; the algorithm is the same.
func bcryptParser(prefix string) func(string) (verifier, error) {
	return func(rest string) (verifier, error) {
		encoded := []byte(prefix + rest)
		cost, err := bcrypt.Cost(encoded)
		if err != nil || len(encoded) != 60 {
			return nil, errors.New("expected 60 characters")
		}
		if cost > maxBcryptCost {
			return nil, errTooExpensive
		}
		return func(password string) bool { return bcrypt.CompareHashAndPassword(encoded, []byte(password)) == nil }, nil
	}
}
