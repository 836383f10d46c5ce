package wire

import "testing"

// His server was off all weekend, and a message of this minute was not tried a hundred times.
func TestAttemptsBeforeAMessageCameAreNotIts(t *testing.T) {
	for _, c := range []struct {
		attempts, failures int
		want               string
	}{{0, 0, "0"}, {3, 0, "3"}, {0, 1, "1"}, {5, 5, "5"}, {1, 150, "150 consecutive failures for its queue (some may predate this message)"}} {
		if got := (&QueueRow{Attempts: c.attempts, Failures: c.failures}).Tries(); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
