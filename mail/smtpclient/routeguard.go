package smtpclient

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// ErrInternalRoute is returned when a RouteGuard blocks a connection.
var ErrInternalRoute = errors.New("a route set by a customer cannot point to an internal address; correct the route or its DNS record, or ask the provider to set the route")

// RouteGuard restricts the routes that a customer chooses to addresses that the customer could reach directly. Otherwise a route,
// or the DNS record of its name, would give access to services that only this server can reach.
type RouteGuard struct {
	Cluster  []netip.Addr // the addresses of all nodes
	Customer []netip.Addr // the account's fixed addresses, and those at which it is online
}

// Blocks reports whether a connection to the address is forbidden.
func (g *RouteGuard) Blocks(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	switch {
	case !a.IsValid(), a.IsUnspecified(), a.IsLoopback(), a.IsPrivate(), a.IsLinkLocalUnicast(), a.IsMulticast(), slices.Contains(g.Cluster, a):
		return true
	case nat64.Contains(a), sixToFour.Contains(a): // these embed other addresses, and no route needs them
		return true
	}
	return !IsAllowedAddr(a, nil) && !slices.Contains(g.Customer, a) // the customer's own connection may be behind carrier-grade NAT
}

// BlocksPort reports whether a port is one at which no mail server is expected.
func (*RouteGuard) BlocksPort(port uint16) bool {
	return port != 25 && port != 465 && port != 587 && port <= 1024
}

// Wrap returns a Net that dials only the IP addresses and ports that g allows, and no host names.
func (g *RouteGuard) Wrap(n host.Net) host.Net { return guardedNet{n, g} }

// guardedNet is a host.Net whose Dial is restricted by a RouteGuard.
type guardedNet struct {
	host.Net
	guard *RouteGuard
}

func (n guardedNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil || n.guard.Blocks(to.Addr()) || n.guard.BlocksPort(to.Port()) {
		return nil, ErrInternalRoute
	}
	c, err := n.Net.Dial(ctx, network, local, address)
	if err != nil {
		return nil, err
	}
	// If both ends have the same address, the destination is an unconfigured address of this machine.
	if from, err := netip.ParseAddrPort(c.LocalAddr().String()); err == nil && from.Addr().Unmap() == to.Addr().Unmap() {
		c.Close()
		return nil, ErrInternalRoute
	}
	return c, nil
}

// RouteGuardFunc returns the current RouteGuard of an account.
type RouteGuardFunc func(context.Context, mail.Login) (*RouteGuard, error)

// withRouteGuard returns the client to use for t: c itself or, if a customer chose t, a copy restricted by that
// customer's RouteGuard. It looks up session addresses here, because a customer who reported one has chosen it.
func (c *Client) withRouteGuard(ctx context.Context, t Target) (*Client, error) {
	if t.Session {
		addrs, selfReported, err := t.SessionAddrs(c.Lines)
		if err != nil {
			return nil, err
		}
		c = new(*c)
		if c.sessionAddrs = addrs; selfReported {
			t.ChosenBy = t.Account
		}
	}
	if t.ChosenBy == "" {
		return c, nil
	}
	guard := new(RouteGuard)
	if c.RouteGuards != nil {
		var err error
		if guard, err = c.RouteGuards(ctx, t.ChosenBy); err != nil {
			return nil, fmt.Errorf("cannot currently check route %s against internal addresses: %w", t.Name, err)
		}
	}
	guarded := *c
	guarded.Host.Net = guard.Wrap(c.Host.Net)
	return &guarded, nil
}
