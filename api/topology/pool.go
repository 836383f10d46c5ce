package topology

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/nodes"
	"bsmtpd/api/wire"
	"bsmtpd/delivery/ippool"
)

// PoolToWire converts the status of a node's outbound IP pool to its API form. The result is nil only if statuses
// is nil.
func PoolToWire(node string, statuses []ippool.Status) (out []wire.PoolAddress) {
	if statuses != nil {
		out = []wire.PoolAddress{}
	}
	for _, s := range statuses {
		out = append(out, wire.PoolAddress{Node: node, Address: s.Address, Name: s.Name, For: string(s.Purpose), Weight: s.Weight, Since: s.WarmUpStart,
			Own: s.OwnShare, Forwards: s.ForwardShare, Fault: s.Fault, Why: s.Reasons, Lists: s.Blocklists})
	}
	return out
}

// MemberPools returns the cluster members with their source IPs and outbound IP pools. A standalone server is
// returned as the only member.
func (t *Addresses) MemberPools(ctx context.Context) ([]wire.ClusterMember, error) {
	c, err := t.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrStandalone) {
		return []wire.ClusterMember{{Node: t.NodeName, Sources: append([]netip.Addr{}, t.PushSourceIPs()...), Pool: PoolToWire(t.NodeName, t.SourceIPPool())}}, nil
	}
	return c.Members, err
}

// RelayPool serves the list of all nodes' outbound source IPs and their status.
func (t *Addresses) RelayPool(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.RelayPool], error) {
	members, err := t.MemberPools(ctx)
	if err != nil {
		return nil, err
	}
	out := wire.RelayPool{Addresses: []wire.PoolAddress{}}
	for _, m := range members {
		switch {
		case m.Pool == nil:
			out.Missing = append(out.Missing, m.Node)
		case len(m.Pool) == 0:
			out.Open = append(out.Open, m.Node)
		}
		out.Addresses = append(out.Addresses, m.Pool...)
	}
	return endpoint.Respond(out), nil
}

// OutboundSources returns the source IPs of all nodes for outbound mail, which a customer's SPF record must
// authorize. missing lists the nodes that did not report their addresses, and unbound the nodes on which the
// operating system chooses the source IP.
func (t *Addresses) OutboundSources(ctx context.Context) (addrs []netip.Addr, missing, unbound []string, err error) {
	members, err := t.MemberPools(ctx)
	for _, m := range members {
		sources := m.Sources
		if len(m.Pool) > 0 {
			sources = nil
			for _, a := range m.Pool {
				sources = append(sources, a.Address)
			}
		}
		switch {
		case sources == nil:
			missing = append(missing, m.Node)
		case len(sources) == 0:
			unbound = append(unbound, m.Node)
		}
		for _, a := range sources {
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs, missing, unbound, err
}
