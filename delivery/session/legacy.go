package session

import (
	"cmp"

	"bsmtpd/spool"
)

// This file is kept for clusters with a member of protocol version 23 or earlier.
// See spool/legacy_schedule.go.

// initLegacy completes the routes of a split queue from its one schedule. A partial session reads only new mail.
func (rs *routeSet) initLegacy() {
	for i := range rs.stored.Routes {
		r := &rs.stored.Routes[i]
		r.Failing = r.Failing && rs.queue.Failing
		r.Failures = rs.queue.Failures
		r.LastOutcome = rs.queue.LastOutcome
	}
	if rs.s.claimResult.Cause == spool.CauseOtherRoutes {
		rs.after, rs.scannedAt = rs.stored.LastSeenID, 0
	}
}

// legacyCause returns the session's cause, or spool.CauseNone for a route that a partial session skips.
func (rs *routeSet) legacyCause(state *spool.RouteState) spool.Cause {
	cause := cmp.Or(rs.s.claimResult.Cause, spool.CauseNew)
	if cause == spool.CauseOtherRoutes && rs.stored.IsSplit() && state.Failing {
		return spool.CauseNone
	}
	return cause
}
