package pwhash

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// The limits are documented in doc/howto/import.md.
func TestTheCostOfEverySchemeIsBounded(t *testing.T) {
	const argonTail = "$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdA"
	key := strings.Repeat("A", 43)
	for format, limit := range map[string]int{
		"$argon2id$v=19$m=%d,t=1,p=1" + argonTail:         64 << 10,
		"$argon2i$v=19$m=64,t=%d,p=1" + argonTail:         10,
		"$argon2id$v=19$m=64,t=1,p=%d" + argonTail:        8,
		"$2y$%d$" + strings.Repeat("a", 53):               14,
		"$5$rounds=%d$ab$" + key:                          1_000_000,
		"$6$rounds=%d$ab$" + key + key:                    1_000_000,
		"SCRAM-SHA-256$%d:YQ==$" + key + "=:" + key + "=": 1_000_000,
	} {
		if _, _, err := Import(fmt.Sprintf(format, limit)); err != nil {
			t.Errorf("%s with %d: %v", format, limit, err)
		}
		over := fmt.Sprintf(format, limit+1)
		if _, _, err := Import(over); !errors.Is(err, errTooExpensive) {
			t.Errorf("importing %s: %v", over, err)
		}
		if _, err := Hash(over).Verify("password"); !errors.Is(err, errTooExpensive) {
			t.Errorf("checking the stored %s: %v", over, err)
		}
	}
}
