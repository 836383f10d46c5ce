package topology

import (
	"context"
	"net/netip"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Lines implements smtpclient.Lines with the login events in the directory.
type Lines struct{ Node Node }

// SessionAddrs implements smtpclient.Lines.
func (l Lines) SessionAddrs(login mail.Login) (addrs []netip.Addr, selfReported bool, err error) {
	now, lifetime := endpoint.SessionClock(l.Node)
	p, err := l.Node.Directory().Presence(login, now, lifetime)
	addrs, selfReported = p.CurrentAddresses()
	return addrs, selfReported, err
}

// IsReassigned implements smtpclient.Lines.
func (l Lines) IsReassigned(login mail.Login, a netip.Addr) (bool, error) {
	now, lifetime := endpoint.SessionClock(l.Node)
	return l.Node.Directory().IsReassigned(login, a, now, lifetime)
}

// IsOccupied implements smtpclient.Lines.
func (l Lines) IsOccupied(login mail.Login, a netip.Addr) (bool, error) {
	now, lifetime := endpoint.SessionClock(l.Node)
	occupant, err := l.Node.Directory().Occupant(login, a, now, lifetime)
	return occupant != "", err
}

// HasLeft implements smtpclient.Lines.
func (l Lines) HasLeft(login mail.Login, a netip.Addr) bool {
	now, lifetime := endpoint.SessionClock(l.Node)
	p, err := l.Node.Directory().Presence(login, now, lifetime)
	return err == nil && p.HasLeft(a)
}

// Lines returns the addresses of the customers' sessions.
func (t *Addresses) Lines() Lines { return Lines{t.Node} }

// ResolveRoute returns the addresses to which a push over an account's route would connect. Besides the errors of
// Resolve, it returns smtpclient.ErrNoSession and those of smtpclient.Target.DropReassigned.
func (t *Addresses) ResolveRoute(ctx context.Context, login mail.Login, route nexthop.Route) ([]netip.Addr, error) {
	target := smtpclient.RouteTarget(route)
	if target.Account = login; route.Session {
		addrs, _, err := target.SessionAddrs(t.Lines())
		return addrs, err
	}
	addrs, err := Resolve(ctx, t.Host.DNS, route)
	if err != nil {
		return nil, err
	}
	return target.DropReassigned(t.Lines(), addrs)
}
