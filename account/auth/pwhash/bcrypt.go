package pwhash

import (
	"errors"

	"golang.org/x/crypto/bcrypt"
)

// maxBcryptCost is a cost of two seconds.
const maxBcryptCost = 14

// bcryptParser reads "COST$SALTKEY". The letters a, b and y name repairs of old programs; the hashes
// are the same.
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
