package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// A new route is tested before it is saved (see route_tester.go), which makes it safe for customers to change their
// own. A guard restricts where their routes may connect (see api/topology/route_guard.go).

// RouteHandler tests routes to customer servers and remote domains, and saves a customer's tested route.
type RouteHandler struct {
	Node          Node
	Hostname      string
	InspectRemote func(context.Context, mail.Domain) ([]smtpclient.InspectResult, error) // may be nil

	Accounts  *accounts.Handler
	Addresses *topology.Addresses
	Domains   *accounts.DomainHandler

	limiter routeTestLimiter
}

// Register adds the handler's endpoints to the API.
func (h *RouteHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "domains")
	g.WithTag("accounts").ForAccount(endpoint.ByLogin).Handle("PUT", "/accounts/{login}/route", "set-account-route",
		"Test a new route for an account, and save it if the server accepts the account's mail", h.setAccountRoute)
	g.ForAccount(endpoint.ByDomain).Handle("PUT", "/domains/{domain}/route", "set-domain-route",
		"Test a new route for a domain, and save it if the server accepts the domain's mail", h.setDomainRoute)
	g.ForAccount(endpoint.ByDomain).Handle("PUT", "/domains/{domain}/address-routes", "set-address-route",
		"Test a route for some addresses of a domain, and save it if the server accepts them; or remove their route", h.setAddressRoute)
	g.WithTag("delivery").WithFreshness(endpoint.AllowStale).WithReadScope().Handle("GET", "/delivery/travel/{domain}", "check-travel",
		"Check the route and TLS policy for a remote domain by connecting to its mail servers", h.checkRemoteDomain)
}

func (h *RouteHandler) setAccountRoute(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.RouteRequest
}) (*endpoint.Response[wire.RouteTestResult], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	old := *acct
	if acct.Route, err = requestedRoute(&in.Body); err != nil {
		return nil, err
	}
	if err := acct.CompleteRoutes(&old, topology.RouteSetter(ctx, true)); err != nil {
		return nil, err
	}
	domains, err := h.Node.Directory().DomainsOf(acct.Login)
	if err != nil {
		return nil, err
	}
	var affected []string
	for _, d := range domains {
		if d.Route == (nexthop.Route{}) && d.IsPushed() {
			affected = append(affected, string(d.Name))
		}
	}
	return h.testAndSave(ctx, &in.Body, acct, nil, affected, func() error {
		_, err := h.Accounts.PatchAccount(ctx, &struct {
			endpoint.LoginPath
			Body wire.AccountPatch
		}{in.LoginPath, wire.AccountPatch{Route: &in.Body.Route, RoutePassword: in.Body.RoutePassword}})
		return err
	})
}

// lookupDomain returns a domain and its account, or a mail.NotFound error.
func (h *RouteHandler) lookupDomain(name mail.Domain) (*directory.Domain, *directory.Account, error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), name)
	if err != nil {
		return nil, nil, err
	}
	acct, err := h.Node.Directory().Account(d.Login)
	acct, err = endpoint.RequireFound(acct, err, "account", d.Login)
	return d, acct, err
}

func (h *RouteHandler) setDomainRoute(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.RouteRequest
}) (*endpoint.Response[wire.RouteTestResult], error) {
	d, acct, err := h.lookupDomain(in.Domain)
	if err != nil {
		return nil, err
	}
	old := *d
	if d.Route, err = requestedRoute(&in.Body); err != nil {
		return nil, err
	}
	if err := d.CompleteRoutes(&old, topology.RouteSetter(ctx, true)); err != nil {
		return nil, err
	}
	return h.testAndSave(ctx, &in.Body, acct, d, []string{string(d.Name)}, func() error {
		_, err := h.Domains.PatchDomain(ctx, &struct {
			endpoint.DomainPath
			Body wire.DomainPatch
		}{in.DomainPath, wire.DomainPatch{Route: &in.Body.Route, RoutePassword: in.Body.RoutePassword}})
		return err
	})
}

func (h *RouteHandler) setAddressRoute(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.AddressRouteRequest
}) (*endpoint.Response[wire.RouteTestResult], error) {
	old, acct, err := h.lookupDomain(in.Domain)
	if err != nil {
		return nil, err
	}
	d, req, c := *old, &in.Body.RouteRequest, endpoint.CallerOf(ctx)
	if c.Partner != "" && !d.IsPushed() {
		return nil, mail.Fail(mail.Denied, "a partner cannot reroute mail that is stored in the customer's mailbox; ask the customer or the provider")
	}
	change := []wire.AddressRoute{{Addresses: in.Body.Addresses, Route: req.Route, RoutePassword: req.RoutePassword}}
	if err := accounts.PatchAddressRoutes(ctx, &d, change); err != nil {
		return nil, err
	}
	if err := d.CompleteRoutes(old, directory.RouteUnstated); err != nil {
		return nil, err
	}
	save := func() error {
		_, err := h.Domains.PatchDomain(ctx, &struct {
			endpoint.DomainPath
			Body wire.DomainPatch
		}{in.DomainPath, wire.DomainPatch{SetAddressRoutes: change}})
		return err
	}
	if req.Route == "" {
		if !req.DryRun {
			if err = c.CheckRecentCustomerLogin(); err == nil {
				err = save()
			}
		}
		return endpoint.Respond(wire.RouteTestResult{Taken: !req.DryRun, Verdict: wire.Skipped, Checks: []wire.Check{}}), err
	}
	var route *directory.AddressRoute
	var addresses []string
	for _, s := range in.Body.Addresses {
		local, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(s)), "@")
		route, addresses = d.AddressRoute(local), append(addresses, local+"@"+string(d.Name))
	}
	return h.testAndSave(ctx, req, acct, d.Via(route), addresses, save)
}

// requestedRoute returns the route of a request with its password, or a mail.Invalid error.
func requestedRoute(req *wire.RouteRequest) (nexthop.Route, error) {
	route, err := nexthop.Parse(req.Route)
	if err == nil {
		route.Password = req.RoutePassword
		route, err = route.Canonical()
	}
	if err != nil {
		return route, endpoint.Invalid(mail.InField("route", err))
	}
	return route, nil
}

// testAndSave tests whether the route of acct or d accepts mail for domains, which may also be addresses. Unless
// the request is a dry run, it then calls save if the test did not fail or the provider forces the change.
func (h *RouteHandler) testAndSave(ctx context.Context, req *wire.RouteRequest, acct *directory.Account, d *directory.Domain, domains []string, save func() error) (*endpoint.Response[wire.RouteTestResult], error) {
	c := endpoint.CallerOf(ctx)
	if req.Anyway && c.Account != "" {
		return nil, mail.Fail(mail.Denied, "only your provider can save a route that failed the route test; contact your provider")
	}
	if !req.DryRun {
		if err := c.CheckRecentCustomerLogin(); err != nil {
			return nil, err
		}
	}
	t, err := h.newRouteTester(ctx, req.Locale, acct, d)
	if err != nil {
		return nil, err
	}
	t.run(ctx, domains)
	if fallback, stricter := accounts.StricterFallback(acct, d); stricter && c.Account == "" { // customers cannot change it
		t.addCheck("fallback", wire.Warn, "fallback", "fallback", "fixed", fallback.String())
	}
	if d == nil {
		if err := h.checkOverrides(t, acct.Login, len(domains) > 0); err != nil {
			return nil, err
		}
	}
	out := wire.RouteTestResult{Route: t.route.String(), Verdict: wire.Skipped, Checks: t.checks}
	for _, check := range t.checks {
		out.Verdict = wire.Worse(out.Verdict, check.Verdict)
	}
	if req.DryRun || out.Verdict == wire.Bad && !req.Anyway {
		return endpoint.Respond(out), nil
	}
	out.Taken = true
	return endpoint.Respond(out), save()
}

// checkOverrides reports the domains whose own route overrides the account's. That is a warning only if it leaves
// the account's route unused.
func (h *RouteHandler) checkOverrides(t *routeTester, login mail.Login, used bool) error {
	domains, err := h.Node.Directory().DomainsOf(login)
	domains = slices.DeleteFunc(domains, func(d directory.Domain) bool { return d.Route == (nexthop.Route{}) || !d.IsPushed() })
	if err != nil || len(domains) == 0 {
		return err
	}
	verdict := wire.Warn
	if used {
		verdict = wire.Skipped
	}
	t.addCheck("override", verdict, "override", "override", "domain", string(domains[0].Name), "count", fmt.Sprint(len(domains)))
	return nil
}

// Per-node limits on route tests by customers.
const (
	MaxRouteTestsPerHour    = 12 // per account
	maxRouteTestAccounts    = 10_000
	maxConcurrentRouteTests = 8 // across all accounts
)

// routeTestLimiter rate limits the route tests of customers.
type routeTestLimiter struct {
	mu      sync.Mutex // guards the fields below
	running int
	byLogin map[mail.Login]routeTestWindow
}

// routeTestWindow counts an account's route tests in the hour that begins at start.
type routeTestWindow struct {
	start time.Time
	count int
}

// acquire counts a route test, or returns mail.Limit if a limit is reached. The caller must call release when the
// test ends.
func (r *routeTestLimiter) acquire(login mail.Login, now time.Time) (release func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for l, window := range r.byLogin {
		if now.Sub(window.start) >= time.Hour {
			delete(r.byLogin, l)
		}
	}
	window, known := r.byLogin[login]
	switch {
	case window.count >= MaxRouteTestsPerHour:
		return nil, mail.Failf(mail.Limit, "account %s has reached the limit of %d route tests per hour; try again in %s", login, MaxRouteTestsPerHour, formatAge(time.Hour-now.Sub(window.start)))
	case r.running >= maxConcurrentRouteTests || !known && len(r.byLogin) >= maxRouteTestAccounts:
		return nil, mail.Fail(mail.Limit, "too many route tests are running; try again in a minute")
	case !known:
		window.start = now
	}
	window.count++
	r.running++
	if r.byLogin == nil {
		r.byLogin = map[mail.Login]routeTestWindow{}
	}
	r.byLogin[login] = window
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running--
	}, nil
}
