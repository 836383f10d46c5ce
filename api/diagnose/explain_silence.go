package diagnose

import (
	"maps"
	"slices"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// checkSilentRoutes reports the routes whose connections are limited because they stopped answering when more were opened.
func (e *inboundExplainer) checkSilentRoutes() (checks []wire.Check) {
	if e.untriedRoute != nil { // its next attempt lifts the limit
		return nil
	}
	ids := []uint64{e.routeID} // the routes of a queue that is not split share one state
	if e.routes.IsSplit() {
		ids = slices.Sorted(maps.Keys(e.tallies))
	}
	advice := "a firewall or router may have banned our address for too many connections; the customer should exempt our addresses " +
		"and lift the ban; then run: bsmtpd queue retry --account " + string(e.acct.Login) +
		"; to lift the limit, change the route, such as by adding /connections=10"
	for _, id := range ids {
		state := e.routes.State(id)
		limit := state.Concurrency
		if !limit.WentSilent || limit.RefusedUntil <= mail.At(e.now) {
			continue
		}
		verdict := wire.OK
		if state.Failing && !e.isOffline() { // the ban may still be in force
			verdict = wire.Warn
		}
		name := "the route"
		if t := e.tallies[id]; t != nil {
			name = t.Name()
		}
		checks = append(checks, endpoint.NewCheck("connections", verdict, advice,
			"%s went silent just after we added connections, so it is limited to %s until %s",
			name, endpoint.Plural(limit.RefusedAbove, "connection"), formatUTC(limit.RefusedUntil)))
	}
	return checks[:min(len(checks), maxListedRoutes)]
}
