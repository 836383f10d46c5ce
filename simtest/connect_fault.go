package simtest

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/host"
)

// connectFault affects a share of a node's new connections to port 25, as a firewall or a full NAT table does.
type connectFault struct {
	share float64
	delay time.Duration // of such a connection; 0 means that it gets no response

	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

func (f *connectFault) affects(address string) bool {
	to, err := netip.ParseAddrPort(address)
	if f == nil || err != nil || to.Port() != 25 {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.rng.Float64() < f.share
}

// breakConnections gives the node a connectFault, which outlasts a restart.
func (n *Node) breakConnections(share float64, delay time.Duration) (repair func()) {
	n.connectFault.Store(&connectFault{share: share, delay: delay, rng: n.rng("connections")})
	return func() { n.connectFault.Store(nil) }
}

// nodeNet is a node's access to the network, subject to its connectFault.
type nodeNet struct {
	host.Net
	node *Node
}

// Dial implements host.Net.
func (n nodeNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if f := n.node.connectFault.Load(); f.affects(address) {
		delay := f.delay
		if delay == 0 {
			delay = time.Hour
		}
		if err := host.Sleep(ctx, delay); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
	}
	return n.Net.Dial(ctx, network, local, address)
}
