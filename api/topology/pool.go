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

// PoolOf tells how a node's addresses for mail to the world are. nil stays nil.
func PoolOf(node string, all []ippool.Status) (out []wire.PoolAddress) {
	if all != nil {
		out = []wire.PoolAddress{}
	}
	for _, s := range all {
		out = append(out, wire.PoolAddress{Node: node, Address: s.Address, Name: s.Name, For: string(s.For), Weight: s.Weight, Since: s.Since,
			Own: s.Own, Forwards: s.Forwards, Fault: s.Fault, Why: s.Why, Lists: s.Lists})
	}
	return out
}

// AllExits are the nodes with the addresses from which their mail to the world leaves.
func (t *Addresses) AllExits(ctx context.Context) ([]wire.ClusterMember, error) {
	c, err := t.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrAlone) {
		return []wire.ClusterMember{{Node: t.Name, Sources: append([]netip.Addr{}, t.Sources()...), Pool: PoolOf(t.Name, t.Exits())}}, nil
	}
	return c.Members, err
}

func (t *Addresses) RelayPool(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.RelayPool], error) {
	members, err := t.AllExits(ctx)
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

// WorldSources are the addresses from which mail to the world leaves, those of all nodes: what a
// customer's SPF record has to allow. missing names the nodes that did not say theirs, and open
// those where the system chooses.
func (t *Addresses) WorldSources(ctx context.Context) (addrs []netip.Addr, missing, open []string, err error) {
	members, err := t.AllExits(ctx)
	for _, m := range members {
		from := m.Sources
		if len(m.Pool) > 0 {
			from = nil
			for _, a := range m.Pool {
				from = append(from, a.Address)
			}
		}
		switch {
		case from == nil:
			missing = append(missing, m.Node)
		case len(from) == 0:
			open = append(open, m.Node)
		}
		for _, a := range from {
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs, missing, open, err
}
