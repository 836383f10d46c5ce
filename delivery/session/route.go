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
	maxRoutes = 16   // routes of one account that wait for their turn in one session
	maxPasses = 1000 // routes of one account that one session tries, one after the other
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

// routes answers, for one session, which route a recipient's mail takes. It
// remembers the answers: an account may have thousands of domains, and all
// recipients of a session are asked for.
type routes struct {
	dir      Directory
	account  *directory.Account
	known    map[mail.Domain]accountRoute
	turned   *ATRN        // decides alone; nil: the directory does
	own      atomic.Int64 // when the account's was last set, a mail.Time
	domains  atomic.Int64 // when any of its domains' was
	recalled sync.Once
}

const maxKnownRoutes = 10_000

func newRoutes(dir Directory, login mail.Login) (*routes, error) {
	a, err := dir.Account(login)
	if err != nil {
		return nil, err
	}
	r := &routes{dir: dir, account: a, known: map[mail.Domain]accountRoute{}}
	r.domains.Store(math.MinInt64)
	if a != nil {
		r.own.Store(int64(a.Changed))
	}
	return r, nil
}

// of is the route to a recipient's domain. A domain that does not exist any more,
// or went to another account, takes the account's route: its mail was accepted
// for this account.
func (r *routes) of(d mail.Domain) (accountRoute, error) {
	if r.turned != nil {
		if r.turned.Wants(d) {
			return turnedRoute, nil
		}
		return accountRoute{}, nil
	}
	if route, ok := r.known[d]; ok {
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
		r.domains.Store(max(r.domains.Load(), int64(row.Changed)))
	}
	route := routeOf(r.account, row)
	if len(r.known) >= maxKnownRoutes {
		clear(r.known)
	}
	r.known[d] = route
	return route, nil
}

// changed is when the way of any mail was last set.
func (r *routes) changed() mail.Time { return mail.Time(max(r.own.Load(), r.domains.Load())) }

// recall finds out, once, whether a change of the account since mail was last taken was one of its way. Quotas and
// contacts are changed, too, and no server that has taken mail for years is a new one then.
func (r *routes) recall(success mail.Time) {
	r.recalled.Do(func() {
		if r.account == nil || success == 0 || r.account.Changed < success {
			return
		}
		if moved, err := r.dir.RouteChangedSince(r.account.Login, success); err == nil && !moved {
			r.own.Store(int64(success) - 1)
		}
	})
}

// beside are other domains of the account whose mail takes the same way as that of d, those first that have done so
// for longest.
func (r *routes) beside(d mail.Domain) []mail.Domain {
	if r.account == nil || r.turned != nil {
		return nil
	}
	all, err := r.dir.DomainsOf(r.account.Login)
	i := slices.IndexFunc(all, func(x directory.Domain) bool { return x.Name == d })
	if err != nil || i < 0 {
		return nil
	}
	way := all[i].Route
	all = slices.DeleteFunc(all, func(x directory.Domain) bool { return x.Name == d || x.Route != way || !x.IsPushed() })
	slices.SortStableFunc(all, func(a, b directory.Domain) int { return cmp.Compare(a.Changed, b.Changed) })
	var names []mail.Domain
	for _, x := range all[:min(len(all), maxOthers)] {
		names = append(names, x.Name)
	}
	return names
}

// outdated reports whether mail for any domain takes another route by now.
func (r *routes) outdated() bool {
	if r.account == nil {
		return false
	}
	now, err := newRoutes(r.dir, r.account.Login)
	for d, before := range r.known {
		if err != nil {
			break
		}
		var route accountRoute
		if route, err = now.of(d); route != before {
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
