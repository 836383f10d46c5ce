package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Limits of the cache of the cluster's own addresses. Collecting them takes an RPC to each node.
const (
	ownAddressesLife    = time.Minute
	ownAddressesTimeout = 10 * time.Second
)

// cachedAddresses is a result of OwnAddresses.
type cachedAddresses struct {
	addrs []netip.Addr
	until time.Time
}

// RouteFence implements smtpclient.Fences for pushes and callouts.
func (s *Server) RouteFence(ctx context.Context, login mail.Login) (*smtpclient.Fence, error) {
	acct, err := s.deps.Node.Directory().Account(login)
	if acct, err = found(acct, err, "account", login); err != nil {
		return nil, err
	}
	return s.fenceFor(ctx, acct, s.cachedOwnAddresses)
}

// cachedOwnAddresses is OwnAddresses with a cache. While one caller refreshes it, the others use the previous result.
func (s *Server) cachedOwnAddresses(ctx context.Context) ([]netip.Addr, error) {
	old, until := s.own.Load(), time.Now().Add(ownAddressesLife)
	if old != nil && (time.Now().Before(old.until) || !s.own.CompareAndSwap(old, &cachedAddresses{old.addrs, until})) {
		return old.addrs, nil
	}
	bounded, cancel := context.WithTimeout(ctx, ownAddressesTimeout)
	defer cancel()
	addrs, err := s.OwnAddresses(bounded)
	if err = cmp.Or(err, ctx.Err()); err != nil { // the list of a cancelled call may be incomplete
		return nil, err
	}
	s.own.Store(&cachedAddresses{addrs, until})
	return addrs, nil
}

// fenceFor builds the fence of an account. own returns the cluster's addresses.
func (s *Server) fenceFor(ctx context.Context, acct *directory.Account, own func(context.Context) ([]netip.Addr, error)) (*smtpclient.Fence, error) {
	f := &smtpclient.Fence{Customer: slices.Clone(acct.Addresses)}
	now, life := s.sessions()
	online, err := s.deps.Node.Directory().Presence(acct.Login, now, life)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	for _, one := range online.Sessions {
		if one.Stopped == 0 && one.Address.IsValid() {
			f.Customer = append(f.Customer, one.Address.Unmap())
		}
	}
	f.Cluster, err = own(ctx)
	return f, err
}

// routeSetter returns who sets the route in a write. named says that the request names a route, and marked that the
// present one is a customer's. An operator is stated only where it matters, because older builds do not know the field.
func routeSetter(ctx context.Context, named, marked bool) directory.RouteSetter {
	switch c := callerOf(ctx); {
	case named && c.Partner != "":
		return directory.RouteByPartner
	case named && c.Account != "":
		return directory.RouteByCustomer
	case named && marked:
		return directory.RouteByOperator
	}
	return directory.RouteUnstated
}

// OwnAddresses are those of all nodes, as far as anybody has told of them.
func (s *Server) OwnAddresses(ctx context.Context) (ours []netip.Addr, err error) {
	c, err := s.deps.Cluster.State(ctx)
	if err != nil && !errors.Is(err, errAlone) {
		return nil, fmt.Errorf("cannot determine the provider's own IP addresses: %w", err)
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
