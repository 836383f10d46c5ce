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
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Limits of the cache of the cluster's own addresses. Collecting them takes an RPC to each node.
const (
	ownAddressesTTL     = time.Minute
	ownAddressesTimeout = 10 * time.Second
)

// cachedAddresses is a result of OwnAddresses.
type cachedAddresses struct {
	addrs   []netip.Addr
	expires time.Time
}

// PushClient returns a client that connects to routes as a push would. Its connections end with ctx.
func (t *Addresses) PushClient(ctx context.Context, connectTimeout, replyTimeout time.Duration) *smtpclient.Client {
	return &smtpclient.Client{Host: t.Host, Self: &smtpclient.Identity{Hostname: t.Hostname, ClientCert: t.ClientCert}, Sources: smtpclient.NewSources(t.BindIPs()),
		RouteGuards: t.RouteGuard, Lines: t.Lines(), ConnectTimeout: connectTimeout, GreetingTimeout: replyTimeout, ConnContext: ctx}
}

// RouteGuard implements smtpclient.RouteGuardFunc for pushes and callouts.
func (t *Addresses) RouteGuard(ctx context.Context, login mail.Login) (*smtpclient.RouteGuard, error) {
	acct, err := t.Node.Directory().Account(login)
	if acct, err = endpoint.RequireFound(acct, err, "account", login); err != nil {
		return nil, err
	}
	return t.NewRouteGuard(ctx, acct, t.CachedOwnAddresses)
}

// CachedOwnAddresses is OwnAddresses with a cache. While one caller refreshes it, the others use the previous result.
func (t *Addresses) CachedOwnAddresses(ctx context.Context) ([]netip.Addr, error) {
	old, expires := t.ownCache.Load(), time.Now().Add(ownAddressesTTL)
	if old != nil && (time.Now().Before(old.expires) || !t.ownCache.CompareAndSwap(old, &cachedAddresses{old.addrs, expires})) {
		return old.addrs, nil
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, ownAddressesTimeout)
	defer cancel()
	addrs, err := t.OwnAddresses(timeoutCtx)
	if err = cmp.Or(err, ctx.Err()); err != nil { // the list may be incomplete if ctx was canceled
		return nil, err
	}
	t.ownCache.Store(&cachedAddresses{addrs, expires})
	return addrs, nil
}

// NewRouteGuard builds the guard that restricts where an account's customer-set routes may connect. The customer's
// addresses are the account's fixed IPs and those of its online sessions. clusterAddrs returns the cluster's own
// addresses.
func (t *Addresses) NewRouteGuard(ctx context.Context, acct *directory.Account, clusterAddrs func(context.Context) ([]netip.Addr, error)) (*smtpclient.RouteGuard, error) {
	guard := &smtpclient.RouteGuard{Customer: slices.Clone(acct.Addresses)}
	now, lifetime := endpoint.SessionClock(t.Node)
	presence, err := t.Node.Directory().Presence(acct.Login, now, lifetime)
	if endpoint.IsFatal(err) {
		return nil, err
	}
	for _, session := range presence.Sessions {
		if session.Stopped == 0 && session.Address.IsValid() {
			guard.Customer = append(guard.Customer, session.Address.Unmap())
		}
	}
	guard.Cluster, err = clusterAddrs(ctx)
	return guard, err
}

// RouteSetter returns the kind of caller to record as having set a route. setsRoute is whether the request contains
// a route.
func RouteSetter(ctx context.Context, setsRoute bool) directory.RouteSetter {
	switch c := endpoint.CallerOf(ctx); {
	case setsRoute && c.Partner != "":
		return directory.RouteByPartner
	case setsRoute && c.Account != "":
		return directory.RouteByCustomer
	case setsRoute:
		return directory.RouteByOperator
	}
	return directory.RouteUnstated
}

// OwnAddresses returns the known IP addresses of all nodes: their source IPs, IP pools, cluster addresses and MX
// hosts, and this node's hostname.
func (t *Addresses) OwnAddresses(ctx context.Context) (own []netip.Addr, err error) {
	c, err := t.Cluster.State(ctx)
	if err != nil && !errors.Is(err, nodes.ErrStandalone) {
		return nil, fmt.Errorf("cannot determine the provider's own IP addresses: %w", err)
	}
	c.Members = append(c.Members, wire.ClusterMember{Sources: slices.Concat(t.PushSourceIPs(), t.BindIPs())})
	for _, a := range t.SourceIPPool() {
		own = append(own, a.Address)
	}
	names := slices.Concat(t.MXHosts(), []string{t.Hostname})
	for _, m := range c.Members {
		own = append(own, m.Sources...)
		for _, p := range m.Pool {
			own = append(own, p.Address)
		}
		if name, _, err := net.SplitHostPort(m.Address); err == nil {
			names = append(names, name)
		}
	}
	for _, name := range names {
		// Names that do not resolve are skipped.
		if addrs, err := Resolve(ctx, t.Host.DNS, nexthop.Route{Host: name}); err == nil {
			own = append(own, addrs...)
		}
	}
	for i, a := range own {
		own[i] = a.Unmap().WithZone("")
	}
	return own, nil
}
