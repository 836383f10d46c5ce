package webhook

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
)

// This file prevents server-side request forgery (SSRF): control over a webhook's URL or DNS record must not give
// access to hosts that only this server can reach. Each address is checked at dial time, and the connection goes to
// exactly the address that was checked.

// Dial limits.
const (
	maxAddresses     = 4               // addresses tried per host name
	shortDialTimeout = 3 * time.Second // for each address except the last
)

// errBlockedAddr omits the address, so that it does not leak the answers of the provider's resolver.
var errBlockedAddr = errors.New("the endpoint's address is not public or belongs to the provider")

// errClusterAddrsUnknown is a local failure that does not count against the webhook.
var errClusterAddrsUnknown = errors.New("cannot determine the cluster's own addresses")

var (
	// excludes NAT64 and the legacy forms that embed an IPv4 address
	globalUnicast  = netip.MustParsePrefix("2000::/3")
	tunnelPrefixes = [...]netip.Prefix{netip.MustParsePrefix("2002::/16"), netip.MustParsePrefix("2001::/32")} // 6to4, Teredo
)

func inNetworks(a netip.Addr, nets []netip.Prefix) bool {
	return slices.ContainsFunc(nets, func(p netip.Prefix) bool { return p.Contains(a) })
}

func normalizeAddr(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// isBlocked reports whether webhooks must not connect to a, because it is not public or is one of clusterAddrs.
// allowed lists the operator's exceptions.
func isBlocked(a netip.Addr, clusterAddrs []netip.Addr, allowed []netip.Prefix) bool {
	switch a = normalizeAddr(a); {
	case inNetworks(a, allowed):
		return false
	case a.Is6() && (!globalUnicast.Contains(a) || inNetworks(a, tunnelPrefixes[:])):
		return true
	}
	return !smtpclient.IsAllowedAddr(a, nil) || slices.ContainsFunc(clusterAddrs, func(o netip.Addr) bool { return normalizeAddr(o) == a })
}

// restrictedDialer connects only to addresses that webhooks are allowed to reach.
type restrictedDialer struct {
	host         host.Host
	clusterAddrs func(context.Context) ([]netip.Addr, error)
	allowed      []netip.Prefix
}

func (d *restrictedDialer) dial(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout) // net/http lets a dial outlive its request
	defer cancel()
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := d.resolve(ctx, name)
	if err != nil {
		return nil, err
	}
	clusterAddrs, err := d.clusterAddrs(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", errClusterAddrsUnknown, err)
	}
	addrs = slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return isBlocked(a, clusterAddrs, d.allowed) })
	addrs = addrs[:min(len(addrs), maxAddresses)]
	err = errBlockedAddr
	for i, a := range addrs {
		var c net.Conn
		if c, err = d.connect(ctx, normalizeAddr(a), port, i == len(addrs)-1); err == nil {
			return c, nil
		}
	}
	return nil, err
}

func (d *restrictedDialer) resolve(ctx context.Context, name string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, _, err := d.host.DNS.Addrs(ctx, name)
	switch {
	case host.IsNotFound(err):
		return nil, fault.Wrap(fault.NoName, fmt.Errorf("no IP address found for %s", name))
	case err != nil: // the text of err could reveal the resolver
		return nil, fault.Wrap(fault.DNS, fmt.Errorf("DNS lookup for %s failed", name))
	}
	return addrs, nil
}

func (d *restrictedDialer) connect(ctx context.Context, a netip.Addr, port string, last bool) (net.Conn, error) {
	if !last {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortDialTimeout)
		defer cancel()
	}
	c, err := d.host.Net.Dial(ctx, "tcp", netip.Addr{}, net.JoinHostPort(a.String(), port))
	if err != nil {
		return nil, err
	}
	// If both ends have the same address, a is a local address that clusterAddrs does not list.
	if local, err := netip.ParseAddrPort(c.LocalAddr().String()); err == nil && normalizeAddr(local.Addr()) == a && !inNetworks(a, d.allowed) {
		c.Close()
		return nil, errBlockedAddr
	}
	return c, nil
}
