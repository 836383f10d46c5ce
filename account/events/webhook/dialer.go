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
	"bsmtpd/mail/smtpclient"
)

// Whoever writes a URL, or the DNS record of its name, must not get at what only this server can reach. So the
// address is judged when it is dialled, and the one that was judged is the one that is dialled.

// Bounds of dialling.
const (
	maxAddresses     = 4               // of one name that are tried
	shortDialTimeout = 3 * time.Second // for each of them but the last
)

// errBlockedAddr does not name the address: what our resolver knows of a name is ours, too.
var errBlockedAddr = errors.New("the endpoint's address is not public or belongs to the provider")

// errClusterAddrsUnknown is no fault of a webhook.
var errClusterAddrsUnknown = errors.New("cannot determine the cluster's own addresses")

var (
	globalUnicast  = netip.MustParsePrefix("2000::/3")                                                         // outside of it are NAT64 and all older ways to write an address of IPv4
	tunnelPrefixes = [...]netip.Prefix{netip.MustParsePrefix("2002::/16"), netip.MustParsePrefix("2001::/32")} // 6to4, Teredo
)

func inNetworks(a netip.Addr, nets []netip.Prefix) bool {
	return slices.ContainsFunc(nets, func(p netip.Prefix) bool { return p.Contains(a) })
}

func normalizeAddr(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// isBlocked reports an address that must not be called. own are the cluster's, and open what the operator allows all the same.
func isBlocked(a netip.Addr, clusterAddrs []netip.Addr, allowed []netip.Prefix) bool {
	switch a = normalizeAddr(a); {
	case inNetworks(a, allowed):
		return false
	case a.Is6() && (!globalUnicast.Contains(a) || inNetworks(a, tunnelPrefixes[:])):
		return true
	}
	return !smtpclient.IsAllowedAddr(a, nil) || slices.ContainsFunc(clusterAddrs, func(o netip.Addr) bool { return normalizeAddr(o) == a })
}

// restrictedDialer dials for webhooks.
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
		return nil, fmt.Errorf("no IP address found for %s", name)
	case err != nil: // its words name our resolver
		return nil, fmt.Errorf("DNS lookup for %s failed", name)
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
	// An address of this machine that nobody has told of: both ends are the same.
	if local, err := netip.ParseAddrPort(c.LocalAddr().String()); err == nil && normalizeAddr(local.Addr()) == a && !inNetworks(a, d.allowed) {
		c.Close()
		return nil, errBlockedAddr
	}
	return c, nil
}
