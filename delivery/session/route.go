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
	"bsmtpd/mail/smtpclient"
)

// Bounds of one search for a server.
const (
	maxPendingPasses = 16   // routes of one account that wait for their turn in one session
	maxPasses        = 1000 // routes of one account that one session tries, one after the other
)

// Directory is where customers' mail goes.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	Domain(name mail.Domain) (*directory.Domain, error)
	DomainsOf(login mail.Login) ([]directory.Domain, error)
	RouteChangedSince(login mail.Login, since mail.Time) (bool, error)
}

var _ Directory = directory.Reader{}

// accountRoute is a route and who set it. Mail shares a connection only if both are equal.
type accountRoute struct {
	directory.Route
	byCustomer bool
}

func routeOf(a *directory.Account, d *directory.Domain) accountRoute {
	return accountRoute{directory.RouteOf(a, d), directory.IsCustomerRoute(a, d)}
}

// routeCache answers, for one session, which route a recipient's mail takes. It
// remembers the answers: an account may have thousands of domains, and all
// recipients of a session are asked for.
type routeCache struct {
	dir            Directory
	account        *directory.Account
	byDomain       map[mail.Domain]accountRoute
	atrn           *ATRN        // decides alone; nil: the directory does
	accountChanged atomic.Int64 // when the account's was last set, a mail.Time
	domainsChanged atomic.Int64 // when any of its domains' was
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

// lookup is the route to a recipient's domain. A domain that does not exist any more,
// or went to another account, takes the account's route: its mail was accepted
// for this account.
func (r *routeCache) lookup(d mail.Domain) (accountRoute, error) {
	if r.atrn != nil {
		if r.atrn.Includes(d) {
			return atrnRoute, nil
		}
		return accountRoute{}, nil
	}
	if route, ok := r.byDomain[d]; ok {
		return route, nil
	}
	row, err := r.dir.Domain(d)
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

// changedAt is when the way of any mail was last set.
func (r *routeCache) changedAt() mail.Time {
	return mail.Time(max(r.accountChanged.Load(), r.domainsChanged.Load()))
}

// refineChangedAt finds out, once, whether a change of the account since mail was last taken was one of its way. Quotas and
// contacts are changed, too, and no server that has taken mail for years is a new one then.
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

// siblingDomains are other domains of the account whose mail takes the same way as that of d, those first that have done so
// for longest.
func (r *routeCache) siblingDomains(d mail.Domain) []mail.Domain {
	if r.account == nil || r.atrn != nil {
		return nil
	}
	domains, err := r.dir.DomainsOf(r.account.Login)
	i := slices.IndexFunc(domains, func(x directory.Domain) bool { return x.Name == d })
	if err != nil || i < 0 {
		return nil
	}
	route := domains[i].Route
	domains = slices.DeleteFunc(domains, func(x directory.Domain) bool { return x.Name == d || x.Route != route || !x.IsPushed() })
	slices.SortStableFunc(domains, func(a, b directory.Domain) int { return cmp.Compare(a.Changed, b.Changed) })
	var names []mail.Domain
	for _, x := range domains[:min(len(domains), maxSiblingProbes)] {
		names = append(names, x.Name)
	}
	return names
}

// isStale reports whether mail for any domain takes another route by now.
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

// routeTarget is the target of a customer's route.
func routeTarget(login mail.Login, r accountRoute) (smtpclient.Target, *smtpclient.ConnectError) {
	if r.Host == "" {
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: fmt.Errorf("account %s has no route and no fixed address; set one with \"bsmtpd account set %s --route HOST\"", login, login)}
	}
	t := smtpclient.Target{Name: r.String(), Hosts: []string{r.Host}, Port: r.Port, TLS: smtpclient.TLSPolicy(r.TLS)}
	if r.byCustomer {
		t.ChosenBy = login
	}
	return t, nil
}
