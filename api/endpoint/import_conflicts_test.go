package endpoint

import (
	"strings"
	"testing"

	"bsmtpd/mail"
)

func TestConflictDetectionIsBounded(t *testing.T) {
	c := conflictDetector{limit: 1, keys: map[[16]byte]firstUse{}}
	if err := c.Add(1, Assignment{Key: "a"}, Assignment{Key: "a"}); err != nil {
		t.Fatal(err)
	}
	err := c.Add(2, Assignment{Key: "b"})
	if mail.KindOf(err) != mail.Limit || !strings.Contains(err.Error(), "nothing was imported") {
		t.Fatalf("got %v, want a limit error", err)
	}
}
