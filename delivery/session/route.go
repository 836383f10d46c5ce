package session

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// Directory provides the accounts and domains that determine the routes of customers' mail.
type Directory interface {
	Account(login mail.Login) (*directory.Account, error)
	DomainFor(name mail.Domain) (*directory.Domain, error)
	DomainsOf(login mail.Login) ([]directory.Domain, error)
	DomainNames(login mail.Login, limit int) ([]mail.Domain, error)
	MailboxLogins(owner mail.Login) ([]mail.Login, error)
	Lookup(addr mail.Address) (directory.Destination, error)
	PushedUntil(a *directory.Account, name mail.Domain) (mail.Time, error)
	RetainedRoute(login mail.Login, addr mail.Address) (*directory.Domain, *directory.AddressRoute, error)
	HasRetainedRoutes(login mail.Login) (bool, error)
	RouteChangedSince(login mail.Login, since mail.Time) (bool, error)
}

var _ Directory = directory.Reader{}

// accountRoute is a route with its fallback, and who set it. Mail shares a connection only if all are equal.
type accountRoute struct {
	nexthop.Route
	fallback   nexthop.Route
	byCustomer bool
	ofAddress  bool // it is an address's own route
	inMailbox  bool // the mail is stored again; see storeLocally; the other fields are zero
}

// id returns the route's directory.RouteID, or 0 for mailboxes.
func (r *accountRoute) id() uint64 {
	if r.inMailbox {
		return 0
	}
	return directory.HashRoute(r.Route, r.fallback, r.byCustomer, r.ofAddress)
}

// routeOf returns the route of a domain, or its address route r. d and r may be nil.
func routeOf(a *directory.Account, d *directory.Domain, r *directory.AddressRoute) accountRoute {
	via := d.Via(r)
	return accountRoute{Route: directory.RouteOf(a, via), fallback: directory.FallbackOf(a, via), byCustomer: directory.IsCustomerRoute(a, via),
		ofAddress: r != nil}
}

// addressRouting is where the queued mail of one address goes.
type addressRouting struct {
	route accountRoute

	// pushedUntil is the last arrival time for which route applies. Later mail is stored in a mailbox. Mail that was
	// queued before its domain became a mailbox domain still goes to the customer's server.
	pushedUntil mail.Time
}

// routeCache caches the route of each recipient for one session, so that all attempts assign it to the same route.
type routeCache struct {
	dir     Directory
	account *directory.Account
	cache   *Cache // nil unless it serves a session
	version uint64 // that of the directory before account was read, if cache is set

	mu             sync.Mutex // guards what follows
	accountChanged mail.Time  // the last change to the account's route
	domainsChanged mail.Time  // the same for any domain looked up so far
	isRefined      bool       // see changedAt
	byAddress      map[mail.Address]addressRouting
	pushedUntil    map[mail.Domain]mail.Time
}

const (
	maxCachedRoutes    = 10_000
	maxSiblingProbes   = 3   // further domains that are probed at a server that does not know the first one
	maxSurveyedDomains = 100 // an account with more domains is assumed to have several routes
)

func newRouteCache(dir Directory, login mail.Login) (*routeCache, error) {
	a, err := dir.Account(login)
	if err != nil {
		return nil, err
	}
	r := &routeCache{dir: dir, account: a, byAddress: map[mail.Address]addressRouting{}, pushedUntil: map[mail.Domain]mail.Time{}}
	r.domainsChanged = math.MinInt64
	if a != nil {
		r.accountChanged = a.Changed
	}
	return r, nil
}

// survey describes which routes the mail of a queue may have.
type survey struct {
	isSplit bool // the account has several routes, or outbound mail may not all take the same way
	isMixed bool // the queue is split, or some of its mail may belong in a mailbox
}

// survey examines the account's domains. It assumes several routes if it cannot read the directory.
func (r *routeCache) survey() (s survey) {
	if r.account != nil {
		s, _ = r.cache.surveys.Load(r.version, r.account.Login, r.readSurvey)
	}
	return s
}

// readSurvey has the form that lru.Cache.Load needs. Only the usual result, one route, is kept.
func (r *routeCache) readSurvey() (s survey, keep bool, _ error) {
	split := survey{isSplit: true, isMixed: true}
	names, err := r.dir.DomainNames(r.account.Login, maxSurveyedDomains+1)
	retained, retainedErr := r.dir.HasRetainedRoutes(r.account.Login)
	if err != nil || retainedErr != nil || retained || len(names) > maxSurveyedDomains {
		return split, false, nil
	}
	var first *accountRoute
	for _, name := range names {
		switch d, err := r.dir.DomainFor(name); {
		case err != nil || d == nil || len(d.AddressRoutes) > 0:
			return split, false, nil
		case !d.IsPushed():
			s.isMixed = true
		case first == nil:
			first = new(routeOf(r.account, d, nil))
		case *first != routeOf(r.account, d, nil):
			return split, false, nil
		}
	}
	mailboxes, err := r.dir.MailboxLogins(r.account.Login)
	s.isMixed = s.isMixed || len(mailboxes) > 0
	return s, err == nil, nil
}

// lookup returns the route for a recipient of a message that arrived at the given time.
func (r *routeCache) lookup(to mail.Address, arrived mail.Time) (_ accountRoute, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	routing, ok := r.byAddress[to]
	if !ok {
		if routing, err = r.resolve(to); err != nil {
			return accountRoute{}, err
		}
		if len(r.byAddress) >= maxCachedRoutes {
			clear(r.byAddress)
		}
		r.byAddress[to] = routing
	}
	if arrived > routing.pushedUntil {
		return accountRoute{inMailbox: true}, nil
	}
	return routing.route, nil
}

// resolve looks up an address in the directory. A domain that was deleted or moved to another account uses this
// account's route or the address's former route, because the mail was accepted for this account. The caller must hold
// r.mu.
func (r *routeCache) resolve(to mail.Address) (addressRouting, error) {
	dest, err := r.dir.Lookup(to)
	d := dest.Domain
	isForeign := d == nil || r.account != nil && d.Login != r.account.Login
	switch {
	case err != nil:
		return addressRouting{}, err
	case isForeign && r.account == nil:
		return addressRouting{routeOf(nil, nil, nil), math.MaxInt64}, nil
	case isForeign:
		former, route, err := r.dir.RetainedRoute(r.account.Login, to)
		return addressRouting{routeOf(r.account, former, route), math.MaxInt64}, err
	case dest.User != nil:
		return addressRouting{pushedUntil: math.MinInt64}, nil
	}
	r.domainsChanged = max(r.domainsChanged, d.Changed)
	routing := addressRouting{routeOf(r.account, d, dest.Route), math.MaxInt64}
	if !dest.InMailbox() {
		return routing, nil
	}
	until, ok := r.pushedUntil[d.Name]
	if !ok {
		if until, err = r.dir.PushedUntil(dest.Account, d.Name); err != nil {
			return addressRouting{}, err
		}
		r.pushedUntil[d.Name] = until
	}
	routing.pushedUntil = until
	return routing, nil
}

// changedAt returns the time of the last change to the account's route or to any domain looked up so far. The first call with
// a lastSuccess disregards later changes of the account that have left its route alone. Otherwise a changed quota or contact
// would make a long-working server count as new.
func (r *routeCache) changedAt(lastSuccess mail.Time) mail.Time {
	if r == nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isRefined && lastSuccess != 0 && r.accountChanged >= lastSuccess {
		r.isRefined = true
		if changed, err := r.dir.RouteChangedSince(r.account.Login, lastSuccess); err == nil && !changed {
			r.accountChanged = lastSuccess - 1
		}
	}
	return max(r.accountChanged, r.domainsChanged)
}

// siblingDomains returns up to maxSiblingProbes other pushed domains of the account with the same route as d, least
// recently changed first. For a subdomain, which any sender can invent, they follow the parent that accepts its mail.
func (r *routeCache) siblingDomains(d mail.Domain) []mail.Domain {
	if r.account == nil {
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
	if r.account == nil || r.cache.version() == r.version {
		return false
	}
	current, err := newRouteCache(r.dir, r.account.Login)
	r.mu.Lock()
	defer r.mu.Unlock()
	for to, cached := range r.byAddress {
		if err != nil {
			break
		}
		var routing addressRouting
		if routing, err = current.resolve(to); routing != cached {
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
