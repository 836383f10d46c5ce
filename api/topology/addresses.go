package topology

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	"bsmtpd/api/nodes"
	"bsmtpd/api/wire"
	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Addresses looks up the provider's MX hosts and the IP addresses of all nodes.
type Addresses struct {
	Node          Node
	Host          host.Host
	NodeName      string // this node's name
	Hostname      string
	PushSourceIPs func() []netip.Addr
	BindIPs       func() []netip.Addr       // differ from PushSourceIPs behind NAT
	ClientCert    smtpclient.ClientCertFunc // may be nil
	SourceIPPool  func() []ippool.Status
	Cluster       Cluster
	ConfiguredMX  func() []string // api.mx_hosts

	ownCache atomic.Pointer[cachedAddresses]
}

// MXHosts returns the hostnames to which customers' MX records should point: api.mx_hosts, or else this server's
// hostname.
func (t *Addresses) MXHosts() []string {
	if hosts := t.ConfiguredMX(); len(hosts) > 0 {
		return hosts
	}
	if t.Hostname == "" {
		return nil
	}
	return []string{t.Hostname}
}

// Resolve returns the IP addresses of a route's host. On success there is at least one.
func Resolve(ctx context.Context, dns host.DNS, route nexthop.Route) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(route.Host); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, _, err := dns.Addrs(ctx, route.Host)
	if err == nil && len(addrs) == 0 {
		err = errors.New("no A or AAAA record")
	}
	if err != nil {
		return nil, fmt.Errorf("look up %s: %w", route.Host, host.SimplifyError(err))
	}
	return addrs, nil
}

// PushSources returns the source IPs for delivery to customers. It covers all nodes, because any node may push.
// missing lists the nodes that did not report their addresses, and unbound the nodes on which the operating system
// chooses the source IP.
func (t *Addresses) PushSources(ctx context.Context) (addrs []netip.Addr, missing, unbound []string, err error) {
	c, err := t.Cluster.State(ctx)
	if errors.Is(err, nodes.ErrStandalone) {
		c.Members, err = []wire.ClusterMember{{Node: t.NodeName, Sources: append([]netip.Addr{}, t.PushSourceIPs()...)}}, nil
	}
	for _, m := range c.Members {
		switch {
		case m.Sources == nil:
			missing = append(missing, m.Node)
		case len(m.Sources) == 0:
			unbound = append(unbound, m.Node)
		}
		for _, a := range m.Sources {
			if !slices.Contains(addrs, a) {
				addrs = append(addrs, a)
			}
		}
	}
	return addrs, missing, unbound, err
}
