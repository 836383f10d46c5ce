package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// chooseRoute selects the route that the checks describe: the first that delivery has found to be failing, or else
// the first that is in use. It adds every configured route to e.tallies.
func (e *inboundExplainer) chooseRoute(domains []directory.Domain) {
	e.routes = queues.Routes{Node: e.h.Node, Queue: &e.queue, Account: e.acct}
	e.routeState = e.queue.Route()
	e.tallies = routeTallies{}
	foundFailing := false
	consider := func(d *directory.Domain, r *directory.AddressRoute) {
		route := queues.RouteOf(e.acct, d, r)
		e.tallies.add(route)
		state := e.routes.State(route.ID)
		failing := state.Failing || state.HasProblem
		isFirstFailing := failing && !foundFailing
		if e.routeDomain == nil || isFirstFailing {
			e.routeID = route.ID
			e.routeState = state
			if e.routeDomain, e.routeAddress, foundFailing = d.Via(r), "", failing; r != nil {
				e.routeAddress = r.Addresses[0] + "@" + string(d.Name)
			}
		}
	}
	for _, d := range pushedDomains(domains) {
		consider(&d, nil)
	}
	for _, d := range domains {
		for _, r := range d.AddressRoutes {
			consider(&d, &r)
		}
	}
	if e.routeDomain == nil && len(domains) > 0 {
		e.routeDomain = &domains[0] // mail that is still queued uses its route
	}
	e.route = directory.RouteOf(e.acct, e.routeDomain)
}

// maxRoutingNames limits each list in the routing check.
const maxRoutingNames = 5

// checkRouting lists the account's subdomains, backup MX domains, fallback routes, address routes and relay
// networks. It returns false if there are none.
func (e *inboundExplainer) checkRouting() (wire.Check, bool) {
	var subdomains, backups, fallbacks, routed, facts []string
	for _, d := range e.out.Domains {
		if d.Subdomains {
			subdomains = append(subdomains, string(d.Domain))
		}
		if d.BackupMX {
			backups = append(backups, string(d.Domain))
		}
		for _, r := range d.AddressRoutes {
			for _, local := range r.Addresses {
				routed = append(routed, fmt.Sprintf("%s@%s (%s)", local, d.Domain, r.Route))
			}
		}
		if d.FallbackRoute != "" {
			fallbacks = append(fallbacks, fmt.Sprintf("%s for %s", d.FallbackRoute, d.Domain))
		}
	}
	add := func(text string, names []string) {
		if len(names) > 0 {
			facts = append(facts, text+joinNames(names, maxRoutingNames))
		}
	}
	add("mail is also accepted for subdomains of ", subdomains)
	add("this server is the backup MX of ", backups)
	add("if the route is unreachable, the fallback route is ", fallbacks)
	add("these addresses have a route of their own: ", routed)
	add("clients may relay without a password from ", directory.FormatRelayNetworks(e.acct.RelayNetworks))
	return endpoint.NewCheck("routing", wire.OK, "", "%s", strings.Join(facts, "; ")), len(facts) > 0
}

func (e *inboundExplainer) isBackupMX(name mail.Domain) bool {
	return slices.ContainsFunc(e.out.Domains, func(d wire.DomainCheck) bool { return d.Domain == name && d.BackupMX })
}
