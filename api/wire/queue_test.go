package wire

import "testing"

// If a server was down all weekend, a message that has just arrived must not be shown as attempted 150 times.
func TestTriesDistinguishesQueueFailures(t *testing.T) {
	for _, c := range []struct {
		attempts, failures int
		want               string
	}{{0, 0, "0"}, {3, 0, "3"}, {0, 1, "1"}, {5, 5, "5"}, {1, 150, "150 consecutive failures for its queue (some may predate this message)"}} {
		if got := (&QueueRow{Attempts: c.attempts, Failures: c.failures}).Tries(); got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
