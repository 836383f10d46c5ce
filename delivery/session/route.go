package session

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Limits on the passes of one session.
const (
	maxPendingPasses = 16   // passes pending at the same time
	maxPasses        = 1000 // passes in total
)

// Directory provides the accounts and domains that determine the routes of customers' mail.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	DomainFor(name mail.Domain) (*directory.Domain, error)
	DomainsOf(login mail.Login) ([]directory.Domain, error)
	RouteChangedSince(login mail.Login, since mail.Time) (bool, error)
}

var _ Directory = directory.Reader{}

// accountRoute is a route with its fallback, and who set it. Mail shares a connection only if all are equal.
type accountRoute struct {
	nexthop.Route
	fallback   nexthop.Route
	byCustomer bool
}

func routeOf(a *directory.Account, d *directory.Domain) accountRoute {
	return accountRoute{directory.RouteOf(a, d), directory.FallbackOf(a, d), directory.IsCustomerRoute(a, d)}
}

// routeCache caches the route of each recipient domain for one session. An account may have thousands of domains,
// and the route is looked up for every recipient.
type routeCache struct {
	dir            Directory
	account        *directory.Account
	byDomain       map[mail.Domain]accountRoute
	atrn           *ATRN        // if not nil, overrides the directory
	accountChanged atomic.Int64 // mail.Time of the last change to the account's route
	domainsChanged atomic.Int64 // mail.Time of the last change to any domain looked up so far
	refineOnce     sync.Once
}

const maxCachedRoutes = 10_000

func newRouteCache(dir Directory, login mail.Login) (*routeCache, error) {
	a, err := dir.Account(login)
	if err != nil {
		return nil, err
	}
	r := &routeCache{dir: dir, account: a, byDomain: map[mail.Domain]accountRoute{}}
	r.domainsChanged.Store(math.MinInt64)
	if a != nil {
		r.accountChanged.Store(int64(a.Changed))
	}
	return r, nil
}

// lookup returns the route for a recipient domain. A domain that was deleted or moved to another account uses this
// account's route, because the mail was accepted for this account.
func (r *routeCache) lookup(d mail.Domain) (accountRoute, error) {
	if r.atrn != nil {
		if r.atrn.Includes(r.dir, d) {
			return atrnRoute, nil
		}
		return accountRoute{}, nil
	}
	if route, ok := r.byDomain[d]; ok {
		return route, nil
	}
	row, err := r.dir.DomainFor(d)
	if err != nil {
		return accountRoute{}, err
	}
	if row != nil && r.account != nil && row.Login != r.account.Login {
		row = nil
	}
	if row != nil {
		r.domainsChanged.Store(max(r.domainsChanged.Load(), int64(row.Changed)))
	}
	route := routeOf(r.account, row)
	if len(r.byDomain) >= maxCachedRoutes {
		clear(r.byDomain)
	}
	r.byDomain[d] = route
	return route, nil
}

// changedAt returns the time of the last change to the account's route or to any domain looked up so far.
func (r *routeCache) changedAt() mail.Time {
	return mail.Time(max(r.accountChanged.Load(), r.domainsChanged.Load()))
}

// refineChangedAt checks, once per session, whether the account changes since lastSuccess affected its route, and
// disregards them if not. Otherwise a changed quota or contact would make a long-working server count as new.
func (r *routeCache) refineChangedAt(lastSuccess mail.Time) {
	r.refineOnce.Do(func() {
		if r.account == nil || lastSuccess == 0 || r.account.Changed < lastSuccess {
			return
		}
		if changed, err := r.dir.RouteChangedSince(r.account.Login, lastSuccess); err == nil && !changed {
			r.accountChanged.Store(int64(lastSuccess) - 1)
		}
	})
}

// siblingDomains returns up to maxSiblingProbes other pushed domains of the account with the same route as d, least
// recently changed first. For a subdomain, which any sender can invent, they follow the parent that accepts its mail.
func (r *routeCache) siblingDomains(d mail.Domain) []mail.Domain {
	if r.account == nil || r.atrn != nil {
		return nil
	}
	var names []mail.Domain
	if parent, _ := r.dir.DomainFor(d); parent != nil && parent.Name != d {
		d, names = parent.Name, []mail.Domain{parent.Name}
	}
	domains, err := r.dir.DomainsOf(r.account.Login)
	i := slices.IndexFunc(domains, func(x directory.Domain) bool { return x.Name == d })
	if err != nil || i < 0 {
		return nil
	}
	route := domains[i].Route
	domains = slices.DeleteFunc(domains, func(x directory.Domain) bool { return x.Name == d || x.Route != route || !x.IsPushed() })
	slices.SortStableFunc(domains, func(a, b directory.Domain) int { return cmp.Compare(a.Changed, b.Changed) })
	for _, x := range domains[:min(len(domains), maxSiblingProbes)] {
		names = append(names, x.Name)
	}
	return names
}

// isStale reports whether any cached route has changed in the directory. It also returns true if the directory
// cannot be read.
func (r *routeCache) isStale() bool {
	if r.account == nil {
		return false
	}
	current, err := newRouteCache(r.dir, r.account.Login)
	for d, cached := range r.byDomain {
		if err != nil {
			break
		}
		var route accountRoute
		if route, err = current.lookup(d); route != cached {
			return true
		}
	}
	return err != nil
}

// routeTarget converts a customer's route to an SMTP target.
func routeTarget(login mail.Login, r accountRoute) (smtpclient.Target, *smtpclient.ConnectError) {
	if r.Host == "" {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: fmt.Errorf("account %s has no route and no fixed address; set one with \"bsmtpd account set %s --route HOST\"", login, login)}
	}
	t := smtpclient.RouteTarget(r.Route)
	t.Account = login
	if r.byCustomer {
		t.ChosenBy = login
	}
	if f := r.fallback; f.Host != "" {
		t.Fallback = new(smtpclient.RouteTarget(f))
		t.Fallback.Account, t.Fallback.ChosenBy = login, t.ChosenBy
	}
	return t, nil
}
