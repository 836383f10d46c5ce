package chaos

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestMailIsTakenAgainWhenTheLeaderIsLost kills the leader under load and tells what
// senders see of it. The others must take mail again, and hold all that was acknowledged.
func TestMailIsTakenAgainWhenTheLeaderIsLost(t *testing.T) {
	tier.Integration(t)
	if *size < 3 {
		t.Skip("one node has no other to go on")
	}
	w := newTown(t, *size, 1) // a customer who is off: all stays queued
	lost := w.leader()
	if lost == nil {
		t.Fatal("nobody leads")
	}
	var addrs []string
	for _, n := range w.nodes {
		addrs = append(addrs, n.addr(2525))
	}
	body := "X-Ordeal: 0\r\nSubject: 4 KiB\r\n\r\n" + strings.Repeat(strings.Repeat("x", 62)+"\r\n", 63)
	f, err := harness.Failover{Addrs: addrs, Lost: lost.addr(2525), Senders: 4, To: "info@c0.example", Body: []byte(body),
		Before: 3 * time.Second, After: 3 * time.Second, Longest: harness.Timeout}.Measure(context.Background(), func() error { lost.Kill(); return nil })
	if err != nil {
		t.Fatal(err)
	}
	w.say("the leader %s is lost: %s", lost.Name(), f)
	w.settled("the loss of the leader")
	for _, n := range w.nodes {
		// What a survivor holds includes what was on its way when the connection was lost.
		if got := n.Queued(); got < int64(f.Accepted) || got > int64(f.Accepted+f.Unknown) {
			t.Errorf("%s holds %d messages; %d were acknowledged, and of %d nobody knows", n.Name(), got, f.Accepted, f.Unknown)
		}
	}
}
