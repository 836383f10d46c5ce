package cluster

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// The cluster port opens before Raft starts. A join request in that window, which any client can send, must not
// crash the process.
func TestJoinWaitsForStartingNode(t *testing.T) {
	n := newNode(host.System(), Options{Registry: metric.New()}, datadir.Identity{})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := n.handleJoin(ctx, pki.JoinRequest{Token: "nonsense"}, netip.Addr{})
	if mail.KindOf(err) != mail.Unavailable {
		t.Errorf("%v", err)
	}
	// A malformed token is rejected without a log entry; this node has no log.
	close(n.started)
	if _, err = n.handleJoin(t.Context(), pki.JoinRequest{Token: "nonsense"}, netip.Addr{}); mail.KindOf(err) != mail.Denied {
		t.Errorf("%v (kind %v)", err, mail.KindOf(err))
	}
}
