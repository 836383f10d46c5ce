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
	maxAddresses = 4               // of one name that are tried
	hastyDial    = 3 * time.Second // for each of them but the last
)

// errInner does not name the address: what our resolver knows of a name is ours, too.
var errInner = errors.New("the endpoint's address is not public or belongs to the provider")

// errUnknown is no fault of a webhook.
var errUnknown = errors.New("cannot determine the cluster's own addresses")

var (
	global = netip.MustParsePrefix("2000::/3")                                                         // outside of it are NAT64 and all older ways to write an address of IPv4
	tunnel = [...]netip.Prefix{netip.MustParsePrefix("2002::/16"), netip.MustParsePrefix("2001::/32")} // 6to4, Teredo
)

func within(a netip.Addr, nets []netip.Prefix) bool {
	return slices.ContainsFunc(nets, func(p netip.Prefix) bool { return p.Contains(a) })
}

func plain(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// barred reports an address that must not be called. own are the cluster's, and open what the operator allows all the same.
func barred(a netip.Addr, own []netip.Addr, open []netip.Prefix) bool {
	switch a = plain(a); {
	case within(a, open):
		return false
	case a.Is6() && (!global.Contains(a) || within(a, tunnel[:])):
		return true
	}
	return !smtpclient.Reaches(a, nil) || slices.ContainsFunc(own, func(o netip.Addr) bool { return plain(o) == a })
}

// fence dials for webhooks.
type fence struct {
	host host.Host
	own  func(context.Context) ([]netip.Addr, error)
	open []netip.Prefix
}

func (f *fence) dial(ctx context.Context, _, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, patience) // net/http lets a dial outlive its request
	defer cancel()
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addrs, err := f.resolve(ctx, name)
	if err != nil {
		return nil, err
	}
	own, err := f.own(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", errUnknown, err)
	}
	addrs = slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return barred(a, own, f.open) })
	addrs = addrs[:min(len(addrs), maxAddresses)]
	err = errInner
	for i, a := range addrs {
		var c net.Conn
		if c, err = f.connect(ctx, plain(a), port, i == len(addrs)-1); err == nil {
			return c, nil
		}
	}
	return nil, err
}

func (f *fence) resolve(ctx context.Context, name string) ([]netip.Addr, error) {
	if a, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{a}, nil
	}
	addrs, _, err := f.host.DNS.Addrs(ctx, name)
	switch {
	case host.IsNotFound(err):
		return nil, fmt.Errorf("no IP address found for %s", name)
	case err != nil: // its words name our resolver
		return nil, fmt.Errorf("DNS lookup for %s failed", name)
	}
	return addrs, nil
}

func (f *fence) connect(ctx context.Context, a netip.Addr, port string, last bool) (net.Conn, error) {
	if !last {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hastyDial)
		defer cancel()
	}
	c, err := f.host.Net.Dial(ctx, "tcp", netip.Addr{}, net.JoinHostPort(a.String(), port))
	if err != nil {
		return nil, err
	}
	// An address of this machine that nobody has told of: both ends are the same.
	if from, err := netip.ParseAddrPort(c.LocalAddr().String()); err == nil && plain(from.Addr()) == a && !within(a, f.open) {
		c.Close()
		return nil, errInner
	}
	return c, nil
}
