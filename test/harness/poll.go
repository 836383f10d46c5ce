package harness

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// Timeout limits the wait for something that must happen. It only ends a test that hangs, so it is long
// enough for a slow, loaded machine.
const Timeout = 5 * time.Minute

// maxPollInterval limits the pause between two checks, which starts short and doubles.
const maxPollInterval = 50 * time.Millisecond

// Poll calls check until it returns nil. After Timeout it returns the last error.
func Poll(check func() error) error { return PollFor(Timeout, check) }

// PollFor is Poll with another timeout.
func PollFor(timeout time.Duration, check func() error) error {
	deadline := time.Now().Add(timeout)
	for interval := 5 * time.Millisecond; ; interval = min(2*interval, maxPollInterval) {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("timed out after %s: %w", timeout, err)
		}
		time.Sleep(interval)
	}
}

// Retry is Poll that fails the test on a timeout. what describes the expected state.
func Retry(t testing.TB, what string, check func() error) {
	t.Helper()
	if err := Poll(check); err != nil {
		t.Fatalf("waiting until %s: %v", what, err)
	}
}

// Until is Retry for a condition.
func Until(t testing.TB, what string, condition func() bool) {
	t.Helper()
	Retry(t, what, func() error {
		if !condition() {
			return errors.New("the condition is still false")
		}
		return nil
	})
}
