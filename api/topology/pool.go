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

// PoolToWire tells how a node's addresses for mail to the world are. nil stays nil.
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

// MemberPools are the nodes with the addresses from which their mail to the world leaves.
func (t *Addresses) MemberPools(ctx context.Context) ([]wire.ClusterMember, error) {
	c, err := t.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrStandalone) {
		return []wire.ClusterMember{{Node: t.NodeName, Sources: append([]netip.Addr{}, t.Sources()...), Pool: PoolToWire(t.NodeName, t.SourceIPPool())}}, nil
	}
	return c.Members, err
}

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
	return &endpoint.Response[wire.RelayPool]{Body: out}, nil
}

// OutboundSources are the addresses from which mail to the world leaves, those of all nodes: what a
// customer's SPF record has to allow. missing names the nodes that did not say theirs, and open
// those where the system chooses.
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
