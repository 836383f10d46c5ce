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

// ErrFenced is the reason why a connection that a Fence bars is not made.
var ErrFenced = errors.New("a route set by a customer cannot point to an internal address; correct the route or its DNS record, or ask the provider to set the route")

// Fence restricts the routes that a customer chooses to addresses that the customer could reach directly. Otherwise a route,
// or the DNS record of its name, would give access to services that only this server can reach.
type Fence struct {
	Cluster  []netip.Addr // the addresses of all nodes
	Customer []netip.Addr // the account's fixed addresses, and those at which it is online
}

// Bars reports whether a connection to the address is forbidden.
func (f *Fence) Bars(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	switch {
	case !a.IsValid(), a.IsUnspecified(), a.IsLoopback(), a.IsPrivate(), a.IsLinkLocalUnicast(), a.IsMulticast(), slices.Contains(f.Cluster, a):
		return true
	case nat64.Contains(a), sixToFour.Contains(a): // they stand for other addresses, and no route needs them
		return true
	}
	return !Reaches(a, nil) && !slices.Contains(f.Customer, a) // the customer's own line may be behind carrier-grade NAT
}

// BarsPort reports whether a port is one at which no mail server is expected.
func (*Fence) BarsPort(port uint16) bool {
	return port != 25 && port != 465 && port != 587 && port <= 1024
}

// Around returns a Net that dials only the IP addresses and ports that the fence allows, and no names.
func (f *Fence) Around(n host.Net) host.Net { return fencedNet{n, f} }

type fencedNet struct {
	host.Net
	fence *Fence
}

func (n fencedNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil || n.fence.Bars(to.Addr()) || n.fence.BarsPort(to.Port()) {
		return nil, ErrFenced
	}
	c, err := n.Net.Dial(ctx, network, local, address)
	if err != nil {
		return nil, err
	}
	// If both ends have the same address, it is one of this machine that is not configured anywhere.
	if from, err := netip.ParseAddrPort(c.LocalAddr().String()); err == nil && from.Addr().Unmap() == to.Addr().Unmap() {
		c.Close()
		return nil, ErrFenced
	}
	return c, nil
}

// Fences returns the current Fence of an account.
type Fences func(context.Context, mail.Login) (*Fence, error)

// fenced returns the client for one search for t's server: c itself, or a copy that dials within the customer's Fence.
func (c *Client) fenced(ctx context.Context, t Target) (*Client, error) {
	if t.ChosenBy == "" {
		return c, nil
	}
	fence := new(Fence)
	if c.Fences != nil {
		var err error
		if fence, err = c.Fences(ctx, t.ChosenBy); err != nil {
			return nil, fmt.Errorf("cannot currently check route %s against internal addresses: %w", t.Text, err)
		}
	}
	inside := *c
	inside.Host.Net = fence.Around(c.Host.Net)
	return &inside, nil
}
