package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// fence keeps the trials that customers order to places where they could connect themselves: who
// writes a route, or the DNS record of its name, must not learn what only this server can reach.
type fence struct {
	host.Net
	ours []netip.Addr // of this cluster
	his  []netip.Addr // fixed addresses of the account, and where it is online now
}

var errFenced = errors.New("this address is not open for trials")

// translated are networks whose addresses stand for others: nobody needs them in a route.
var translated = [...]netip.Prefix{netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("2002::/16")}

// bars reports an address that must not be connected to.
func (f *fence) bars(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	switch {
	case !a.IsValid(), a.IsUnspecified(), a.IsLoopback(), a.IsPrivate(), a.IsLinkLocalUnicast(), a.IsMulticast(), slices.Contains(f.ours, a):
		return true
	}
	for _, p := range translated {
		if p.Contains(a) {
			return true
		}
	}
	return !smtpclient.Reaches(a, nil) && !slices.Contains(f.his, a) // as of a line behind its provider's translator
}

// Dial looks once more, for a name may lead elsewhere than it did a moment ago.
func (f *fence) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil || f.bars(to.Addr()) || !openPort(to.Port()) {
		return nil, errFenced
	}
	c, err := f.Net.Dial(ctx, network, local, address)
	if err != nil {
		return nil, err
	}
	// An address of this machine that nobody has told of: both ends are the same.
	if from, ferr := netip.ParseAddrPort(c.LocalAddr().String()); ferr == nil && from.Addr().Unmap() == to.Addr().Unmap() {
		c.Close()
		return nil, errFenced
	}
	return c, nil
}

// openPort reports a port at which a customer's mail server may be.
func openPort(port uint16) bool {
	return port == 25 || port == 465 || port == 587 || port > 1024
}

// fenceFor makes the one of an account.
func (s *Server) fenceFor(ctx context.Context, acct *directory.Account) (*fence, error) {
	f := &fence{Net: s.deps.Host.Net, his: slices.Clone(acct.Addresses)}
	now, life := s.sessions()
	online, err := s.deps.Node.Directory().Presence(acct.Login, now, life)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	for _, one := range online.Sessions {
		if one.Stopped == 0 && one.Address.IsValid() {
			f.his = append(f.his, one.Address.Unmap())
		}
	}
	f.ours, err = s.OwnAddresses(ctx)
	return f, err
}

// OwnAddresses are those of all nodes, as far as anybody has told of them.
func (s *Server) OwnAddresses(ctx context.Context) (ours []netip.Addr, err error) {
	c, err := s.deps.Cluster.State(ctx)
	if err != nil && !errors.Is(err, errAlone) {
		return nil, fmt.Errorf("it is not known which addresses are the provider's: %w", err)
	}
	c.Members = append(c.Members, wire.ClusterMember{Sources: s.deps.Sources()})
	for _, a := range s.deps.Exits() {
		ours = append(ours, a.Address)
	}
	names := slices.Clone(s.mxHosts())
	for _, m := range c.Members {
		ours = append(ours, m.Sources...)
		for _, p := range m.Pool {
			ours = append(ours, p.Address)
		}
		if name, _, err := net.SplitHostPort(m.Address); err == nil {
			names = append(names, name)
		}
	}
	for _, name := range names {
		// A name that is not found is nobody's address.
		if addrs, err := s.resolve(ctx, directory.Route{Host: name}); err == nil {
			ours = append(ours, addrs...)
		}
	}
	for i, a := range ours {
		ours[i] = a.Unmap().WithZone("")
	}
	return ours, nil
}
