package host

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"time"
)

// Timeouts for dialing through the configured resolver. The rest of the caller's time is left for the fallback to
// the system resolver.
const (
	nameLookupTimeout  = 2 * time.Second
	nameConnectTimeout = 5 * time.Second
)

// WithResolver returns a Host that sends its lookups to dns, including lookups of names passed to Dial.
//
// Only the installation's own services are dialed by name: cluster peers, scanners and RADIUS servers. All other
// callers resolve the name first, because they check the address. These services are often listed only in
// /etc/hosts or in a container's DNS, so a dialed name is resolved in this order:
//
//  1. by the system alone if it is in /etc/hosts, is localhost, or has no dot and so needs a search domain;
//  2. by dns;
//  3. by the system, if dns returned no address that accepts the connection.
func (h Host) WithResolver(dns DNS) Host {
	n := resolvingNet{Net: h.Net, dns: dns}
	n.system, _ = h.DNS.(*resolver)
	h.Net, h.DNS = n, dns
	return h
}

// resolvingNet is the Net of a Host with a configured resolver.
type resolvingNet struct {
	Net
	dns    DNS
	system *resolver // for /etc/hosts; nil in a simulation
}

func (n resolvingNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	name, port, err := net.SplitHostPort(address)
	if err == nil && !strings.HasPrefix(network, "unix") && n.needsLookup(name) {
		if c := n.dialResolved(ctx, network, local, name, port); c != nil {
			return c, nil
		}
	}
	return n.Net.Dial(ctx, network, local, address)
}

// needsLookup reports whether name should be sent to the configured resolver.
func (n resolvingNet) needsLookup(name string) bool {
	if _, err := netip.ParseAddr(name); err == nil || !strings.Contains(name, ".") {
		return false
	}
	return n.system == nil || len(n.system.files.lookupHost(name)) == 0
}

// dialResolved connects to an address that the configured resolver has for name. It returns nil if that fails.
func (n resolvingNet) dialResolved(ctx context.Context, network string, local netip.Addr, name, port string) net.Conn {
	timeout := nameLookupTimeout + nameConnectTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	lookupCtx, stop := context.WithTimeout(ctx, nameLookupTimeout)
	defer stop()
	addrs, _, err := n.dns.Addrs(lookupCtx, name)
	if err != nil {
		return nil
	}
	for _, a := range addrs {
		if c, err := n.Net.Dial(ctx, network, local, net.JoinHostPort(a.Unmap().String(), port)); err == nil {
			return c
		}
	}
	return nil
}
