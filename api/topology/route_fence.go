package topology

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
	"bsmtpd/api/endpoint"
	"bsmtpd/api/nodes"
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

// RouteFence implements smtpclient.RouteGuardFunc for pushes and callouts.
func (t *Addresses) RouteFence(ctx context.Context, login mail.Login) (*smtpclient.RouteGuard, error) {
	acct, err := t.Node.Directory().Account(login)
	if acct, err = endpoint.Found(acct, err, "account", login); err != nil {
		return nil, err
	}
	return t.FenceFor(ctx, acct, t.cachedOwnAddresses)
}

// cachedOwnAddresses is OwnAddresses with a cache. While one caller refreshes it, the others use the previous result.
func (t *Addresses) cachedOwnAddresses(ctx context.Context) ([]netip.Addr, error) {
	old, until := t.own.Load(), time.Now().Add(ownAddressesLife)
	if old != nil && (time.Now().Before(old.until) || !t.own.CompareAndSwap(old, &cachedAddresses{old.addrs, until})) {
		return old.addrs, nil
	}
	bounded, cancel := context.WithTimeout(ctx, ownAddressesTimeout)
	defer cancel()
	addrs, err := t.OwnAddresses(bounded)
	if err = cmp.Or(err, ctx.Err()); err != nil { // the list of a cancelled call may be incomplete
		return nil, err
	}
	t.own.Store(&cachedAddresses{addrs, until})
	return addrs, nil
}

// FenceFor builds the fence of an account. own returns the cluster's addresses.
func (t *Addresses) FenceFor(ctx context.Context, acct *directory.Account, own func(context.Context) ([]netip.Addr, error)) (*smtpclient.RouteGuard, error) {
	f := &smtpclient.RouteGuard{Customer: slices.Clone(acct.Addresses)}
	now, life := endpoint.SessionClock(t.Node)
	online, err := t.Node.Directory().Presence(acct.Login, now, life)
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

// RouteSetter returns who sets the route in a write. named says that the request names a route, and marked that the
// present one is a customer's. An operator is stated only where it matters, because older builds do not know the field.
func RouteSetter(ctx context.Context, named, marked bool) directory.RouteSetter {
	switch c := endpoint.CallerOf(ctx); {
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
func (t *Addresses) OwnAddresses(ctx context.Context) (ours []netip.Addr, err error) {
	c, err := t.Cluster.State(ctx)
	if err != nil && !errors.Is(err, nodes.ErrAlone) {
		return nil, fmt.Errorf("cannot determine the provider's own IP addresses: %w", err)
	}
	c.Members = append(c.Members, wire.ClusterMember{Sources: t.Sources()})
	for _, a := range t.Exits() {
		ours = append(ours, a.Address)
	}
	names := slices.Clone(t.MXHosts())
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
		if addrs, err := Resolve(ctx, t.Host.DNS, directory.Route{Host: name}); err == nil {
			ours = append(ours, addrs...)
		}
	}
	for i, a := range ours {
		ours[i] = a.Unmap().WithZone("")
	}
	return ours, nil
}
