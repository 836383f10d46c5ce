package events

import (
	"bytes"
	"testing"

	"bsmtpd/internal/kv"
)

func TestAnAttemptKeepsTheKeyOfItsCause(t *testing.T) {
	if got := kv.Encode(Attempt{Cause: CauseTimeout}); !bytes.Contains(got, []byte("\x08\x67timeout")) {
		t.Errorf("the encoding has changed: %x", got)
	}
}
