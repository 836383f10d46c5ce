package cluster

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// The port for other nodes is open before the log is: who asks to join in that moment
// must not end the process. Anybody can ask.
func TestJoinWaitsForStartingNode(t *testing.T) {
	n := newNode(host.System(), Options{Registry: metric.New()}, datadir.Identity{})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := n.handleJoin(ctx, pki.JoinRequest{Token: "nonsense"}, netip.Addr{})
	if mail.KindOf(err) != mail.Unavailable {
		t.Errorf("%v", err)
	}
	// What is no token costs no entry of the log: there is none here to put it in.
	close(n.started)
	if _, err = n.handleJoin(t.Context(), pki.JoinRequest{Token: "nonsense"}, netip.Addr{}); mail.KindOf(err) != mail.Denied {
		t.Errorf("%v (kind %v)", err, mail.KindOf(err))
	}
}
