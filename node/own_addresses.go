package node

import (
	"context"
	"net/netip"
	"slices"
)

// ownAddresses returns the known IP addresses of all nodes, and those of this node's SMTP listeners.
func (n *Node) ownAddresses(ctx context.Context) ([]netip.Addr, error) {
	addrs, err := n.api.Topology().OwnAddresses(ctx)
	return n.withListeners(addrs), err
}

// cachedOwnAddresses is like ownAddresses, but may miss a recent change.
func (n *Node) cachedOwnAddresses(ctx context.Context) ([]netip.Addr, error) {
	addrs, err := n.api.Topology().CachedOwnAddresses(ctx)
	return n.withListeners(addrs), err
}

func (n *Node) withListeners(addrs []netip.Addr) []netip.Addr {
	addrs = slices.Clone(addrs)
	for _, listener := range n.smtpAddrs() {
		addrs = append(addrs, listener.Addr().Unmap())
	}
	return addrs
}
