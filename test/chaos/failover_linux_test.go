package chaos

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestMailIsAcceptedAfterLeaderFailure kills the leader under load and tells what
// senders see of it. The others must take mail again, and hold all that was acknowledged.
func TestMailIsAcceptedAfterLeaderFailure(t *testing.T) {
	tier.Integration(t)
	if *clusterSize < 3 {
		t.Skip("one node has no other to go on")
	}
	fx := newFixture(t, *clusterSize, 1) // a customer who is off: all stays queued
	leader := fx.leader()
	if leader == nil {
		t.Fatal("there is no leader")
	}
	var addrs []string
	for _, n := range fx.nodes {
		addrs = append(addrs, n.addr(2525))
	}
	body := "X-Ordeal: 0\r\nSubject: 4 KiB\r\n\r\n" + strings.Repeat(strings.Repeat("x", 62)+"\r\n", 63)
	f, err := harness.Failover{Addrs: addrs, KilledAddr: leader.addr(2525), Senders: 4, To: "info@c0.example", Body: []byte(body),
		Before: 3 * time.Second, After: 3 * time.Second, Timeout: harness.Timeout}.Measure(context.Background(), func() error { leader.Kill(); return nil })
	if err != nil {
		t.Fatal(err)
	}
	fx.logf("the leader %s is lost: %s", leader.Name(), f)
	fx.waitHealthy("the loss of the leader")
	for _, n := range fx.nodes {
		// What a survivor holds includes what was on its way when the connection was lost.
		if got := n.Queued(); got < int64(f.Accepted) || got > int64(f.Accepted+f.Unknown) {
			t.Errorf("%s holds %d messages; %d were acknowledged, and %d have an unknown outcome", n.Name(), got, f.Accepted, f.Unknown)
		}
	}
}
