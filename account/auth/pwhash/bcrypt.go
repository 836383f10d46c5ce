package pwhash

import (
	"errors"

	"golang.org/x/crypto/bcrypt"
)

// maxBcrypt is a cost of two seconds.
const maxBcrypt = 14

// readBcrypt reads "COST$SALTKEY". The letters a, b and y name repairs of old programs; the hashes
// are the same.
func readBcrypt(begins string) func(string) (checker, error) {
	return func(rest string) (checker, error) {
		whole := []byte(begins + rest)
		cost, err := bcrypt.Cost(whole)
		if err != nil || len(whole) != 60 {
			return nil, errors.New("expected 60 characters")
		}
		if cost > maxBcrypt {
			return nil, errDear
		}
		return func(password string) bool { return bcrypt.CompareHashAndPassword(whole, []byte(password)) == nil }, nil
	}
}
