package session

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file is kept for mail that was last tried with protocol version 23 or earlier, and for clusters with such a
// member. See spool/legacy_schedule.go.

// fillDeferrals derives the missing spool.Deferral of tried recipients from their stored replies. Older builds parse
// the same words, so they must not change.
func fillDeferrals(m *spool.Message) {
	for i := range m.To {
		r := &m.To[i]
		if h := &r.Deferral.History; h.Stage == 0 && r.LastReply.Permanent() { // before spool.BoundsVersion, a move or a restore
			h.NeedsEvidence = m.Queue.IsAccount() && m.RetryAt != 0
		}
		if r.Deferral.At != 0 || !wasTried(*r) {
			continue
		}
		d := spool.Deferral{RetryAt: m.RetryAt, LateRejections: parseLatePrefix(r.LastReply), Kept: strings.HasPrefix(r.LastReply.Text, keptPrefix)}
		if r.LastReply.Code == 0 {
			d.Interruptions = m.Attempts
			if !strings.HasSuffix(r.LastReply.Text, possibleDuplicate) {
				d.Scope = spool.ScopeConnection
			}
		}
		if r.LastReply.Temporary() && !d.Kept && m.Queue.IsAccount() && !strings.HasPrefix(r.LastReply.Text, spool.FaultBody) {
			d.Scope = spool.ScopeRoute // it is unknown, and this guess delays nothing
		}
		d.History = r.Deferral.History
		r.Deferral = d
	}
}

// parseLatePrefix is the inverse of formatLatePrefix. It returns 0 for a reply without the prefix.
func parseLatePrefix(r mail.Reply) (n int) {
	switch {
	case !r.Permanent():
		return 0
	case strings.HasPrefix(r.Text, LatePrefix):
		return 1
	}
	if _, err := fmt.Sscanf(r.Text, latePrefixFormat, &n); err != nil || n < 0 {
		return 0
	}
	return min(n, MaxSplitTransmissions)
}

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
