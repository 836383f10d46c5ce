package api

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// A new route is tried before it is taken: route_trial.go has how. That lets customers change theirs,
// and route_fence.go has where they cannot have this server connect.

func (s *Server) registerRoutes(a huma.API) {
	register(a, forAccount(ofLogin, call("PUT", "/accounts/{login}/route", "accounts", "set-account-route", "Test a new route for an account, and save it if the server accepts the account's mail", ScopeAdmin)), s.setAccountRoute)
	register(a, forAccount(ofDomain, call("PUT", "/domains/{domain}/route", "domains", "set-domain-route", "Test a new route for a domain, and save it if the server accepts the domain's mail", ScopeAdmin)), s.setDomainRoute)
}

func (s *Server) setAccountRoute(ctx context.Context, in *struct {
	LoginPath
	Body wire.RouteOrder
}) (*body[wire.RouteTrial], error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	acct.CustomerRoute = false // the route under test is the caller's
	if acct.Route, err = directory.ParseRoute(in.Body.Route); err != nil {
		return nil, invalid(err)
	}
	domains, err := s.deps.Node.Directory().DomainsOf(login)
	if err != nil {
		return nil, err
	}
	var his []mail.Domain
	for _, d := range domains {
		if d.Route == (directory.Route{}) && d.Pushed() {
			his = append(his, d.Name)
		}
	}
	return s.reroute(ctx, &in.Body, acct, nil, his, func() error {
		_, err := s.patchAccount(ctx, &struct {
			LoginPath
			Body wire.AccountPatch
		}{in.LoginPath, wire.AccountPatch{Route: &in.Body.Route}})
		return err
	})
}

func (s *Server) setDomainRoute(ctx context.Context, in *struct {
	DomainPath
	Body wire.RouteOrder
}) (*body[wire.RouteTrial], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	acct, err := s.deps.Node.Directory().Account(d.Login)
	if acct, err = found(acct, err, "account", d.Login); err != nil {
		return nil, err
	}
	d.CustomerRoute = false // the route under test is the caller's
	if d.Route, err = directory.ParseRoute(in.Body.Route); err != nil {
		return nil, invalid(err)
	}
	return s.reroute(ctx, &in.Body, acct, d, []mail.Domain{d.Name}, func() error {
		_, err := s.patchDomain(ctx, &struct {
			DomainPath
			Body wire.DomainPatch
		}{in.DomainPath, wire.DomainPatch{Route: &in.Body.Route}})
		return err
	})
}

// reroute tries a route for domains of an account, and takes it unless something speaks against that.
func (s *Server) reroute(ctx context.Context, order *wire.RouteOrder, acct *directory.Account, d *directory.Domain, domains []mail.Domain, take func() error) (*body[wire.RouteTrial], error) {
	c := callerOf(ctx)
	if order.Anyway && c.Account != "" {
		return nil, mail.Fail(mail.Denied, "only your provider can save a route that failed the route test; contact your provider")
	}
	if !order.DryRun {
		if err := c.isRecent(); err != nil {
			return nil, err
		}
	}
	t, err := s.newRouteTrial(ctx, order.Locale, acct, d)
	if err != nil {
		return nil, err
	}
	t.run(ctx, domains)
	out := wire.RouteTrial{Route: t.route.String(), Verdict: wire.Skipped, Checks: t.checks}
	for _, check := range t.checks {
		out.Verdict = wire.Worse(out.Verdict, check.Verdict)
	}
	if order.DryRun || out.Verdict == wire.Bad && !order.Anyway {
		return &body[wire.RouteTrial]{out}, nil
	}
	out.Taken = true
	return &body[wire.RouteTrial]{out}, take()
}

// Bounds of what customers can have tried, by each node.
const (
	maxRouteTries   = 12 // of an account in an hour
	maxRouteTriers  = 10_000
	maxRoutesAtOnce = 8 // of all of them
)

// routeTries counts what customers have tried.
type routeTries struct {
	mu   sync.Mutex // guards the rest
	now  int
	from map[mail.Login]routeHour
}

type routeHour struct {
	began time.Time
	tries int
}

// begin counts a try, and says if it is one too many; done must be called after it.
func (r *routeTries) begin(login mail.Login, now time.Time) (done func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l, h := range r.from {
		if now.Sub(h.began) >= time.Hour {
			delete(r.from, l)
		}
	}
	h, known := r.from[login]
	switch {
	case h.tries >= maxRouteTries:
		return nil, mail.Fail(mail.Limit, fmt.Sprintf("account %s has reached the limit of %d route tests per hour; try again in %s", login, maxRouteTries, ago(time.Hour-now.Sub(h.began))))
	case r.now >= maxRoutesAtOnce || !known && len(r.from) >= maxRouteTriers:
		return nil, mail.Fail(mail.Limit, "too many route tests are running; try again in a minute")
	case !known:
		h.began = now
	}
	h.tries++
	r.now++
	if r.from == nil {
		r.from = map[mail.Login]routeHour{}
	}
	r.from[login] = h
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.now--
	}, nil
}

// leftBehind warns of what still goes by an address that an account had and no longer has: a server that may send, and a
// route of the account, or of a domain of it. What cannot be read warns of nothing.
func (s *Server) leftBehind(login mail.Login, had []netip.Addr) string {
	dir := s.deps.Node.Directory()
	acct, err := dir.Account(login)
	if err != nil || acct == nil {
		return ""
	}
	gone := func(host string) bool {
		a, err := netip.ParseAddr(host)
		return err == nil && slices.Contains(had, a) && !slices.Contains(acct.Addresses, a)
	}
	const text = "mail for %s is still explicitly routed to %s, which is no longer one of the account's addresses; " +
		"to deliver to the current address: bsmtpd %s route %[1]s \"\""
	var all []string
	// Somebody else may have that line soon, and would send in his name; his own server is refused at the new one.
	for c := range s.deps.Node.Relay().Servers(login, &err) {
		if gone(c.Name) {
			all = append(all, fmt.Sprintf("server %s can still relay for %s, although the account no longer has that address, and the new address cannot "+
				"relay until it is registered: bsmtpd relay server add %[2]s ADDRESS, then bsmtpd relay server remove %[2]s %[1]s", c.Name, login))
		}
	}
	domains, _ := dir.DomainsOf(login)
	at := slices.IndexFunc(domains, func(d directory.Domain) bool { return d.Pushed() && gone(d.Route.Host) })
	switch {
	case gone(acct.Route.Host):
		all = append(all, fmt.Sprintf(text, login, acct.Route, "account"))
	case at >= 0:
		all = append(all, fmt.Sprintf(text, domains[at].Name, domains[at].Route, "domain"))
	}
	return strings.Join(all, ". Also, ")
}
