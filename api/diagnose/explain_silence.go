package diagnose

import (
	"maps"
	"slices"

	"bsmtpd/api/finding"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

// checkSilentRoutes reports the routes whose connections are limited because they stopped answering when more were opened.
func (e *inboundExplainer) checkSilentRoutes() (checks []finding.Finding) {
	if e.untriedRoute != nil { // its next attempt lifts the limit
		return nil
	}
	ids := []uint64{e.routeID} // the routes of a queue that is not split share one state
	if e.routes.IsSplit() {
		ids = slices.Sorted(maps.Keys(e.tallies))
	}
	for _, id := range ids {
		state := e.routes.State(id)
		limit := state.Concurrency
		if !limit.WentSilent || limit.RefusedUntil <= mail.At(e.now) {
			continue
		}
		var name any = i18n.T("the-route")
		if t := e.tallies[id]; t != nil {
			name = t.Name()
		}
		f := finding.OK("connections", "name", name, "count", limit.RefusedAbove, "until", formatUTC(limit.RefusedUntil))
		if state.Failing && !e.isOffline() { // the ban may still be in force
			f = finding.Warn("connections/banned", f.Args...)
		}
		checks = append(checks, f)
	}
	return checks[:min(len(checks), maxListedRoutes)]
}
