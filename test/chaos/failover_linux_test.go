package chaos

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestMailIsAcceptedAfterLeaderFailure kills the leader under load and logs the effect on senders. The other nodes
// must accept mail again and keep every acknowledged message.
func TestMailIsAcceptedAfterLeaderFailure(t *testing.T) {
	tier.Integration(t)
	if *clusterSize < 3 {
		t.Skip("one node has no other to go on")
	}
	fx := newFixture(t, *clusterSize, 1) // the only customer is offline, so all mail stays queued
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
		// The queue may also contain messages that were in flight when their connection was lost.
		if got := n.Queued(); got < int64(f.Accepted) || got > int64(f.Accepted+f.Unknown) {
			t.Errorf("%s holds %d messages; %d were acknowledged, and %d have an unknown outcome", n.Name(), got, f.Accepted, f.Unknown)
		}
	}
}
