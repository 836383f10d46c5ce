package diagnose

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/internal/i18n"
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
// networks. It has no finding if there are none.
func (e *inboundExplainer) checkRouting() []finding.Finding {
	var subdomains, backups, fallbacks, routed []string
	for _, d := range e.domains {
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
	var facts []i18n.Text
	add := func(key string, names []string) {
		if len(names) > 0 {
			facts = append(facts, i18n.T(key, "names", joinNames(names, maxRoutingNames)))
		}
	}
	add("routing-subdomains", subdomains)
	add("routing-backup", backups)
	add("routing-fallback", fallbacks)
	add("routing-addresses", routed)
	add("routing-networks", directory.FormatRelayNetworks(e.acct.RelayNetworks))
	if len(facts) == 0 {
		return nil
	}
	return only(finding.OK("routing", "facts", facts))
}
