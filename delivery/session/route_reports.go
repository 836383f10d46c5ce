package session

import (
	"cmp"
	"context"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file reports the attempts of a routeSet, and the delivery problem that they have found, to the spool.

// problemState is the queue's delivery problem and its unreported change.
type problemState struct {
	stored    *spool.DeliveryProblem // nil if there is none
	isChanged bool
	rejection *spool.Rejection // the new problem; nil to clear it
	since     mail.Time        // see spool.SetProblem

	isPartial bool // the queue's problem is a partial one, and stored is nil
}

// partialFindings is what a session's attempts have found out about a partial problem.
type partialFindings struct {
	problem   *spool.DeliveryProblem // nil until it has lasted
	mayRemain bool                   // such mail stays queued, or an attempt has not read all mail
}

// concerns reports whether the stored problem of an outbound queue is about a next hop.
func (p *problemState) concerns(hop NextHop) bool {
	return p.stored != nil && p.stored.Rejection.Remote == hop.Route.String()
}

func (rs *routeSet) loadProblem() {
	rs.problem = problemState{}
	p, ok, err := rs.State.Problem(rs.queue)
	if err != nil || !ok {
		return
	}
	if p.Rejection.IsPartial {
		rs.problem.isPartial = true
		return
	}
	rs.problem.stored = new(p)
	if hops := rs.routing.hops; hops.IsSplit() || hops.HasDirect() { // clear the problem of a former smarthost
		rs.problem.isChanged = !slices.ContainsFunc(hops, func(r SmarthostRule) bool { return rs.problem.concerns(r.NextHop) })
	}
}

// finished returns the routes whose attempt has run and ended.
func (rs *routeSet) finished() (routes []*route) {
	for _, r := range rs.routes {
		if r.attempt != nil && r.attempt.hasRun && !slices.Contains(rs.running, r) {
			routes = append(routes, r)
		}
	}
	return routes
}

// checkpoint records the attempts that have ended, so that the spool schedules their routes. A route's next attempt
// reads the queue again, so the results are committed first.
func (rs *routeSet) checkpoint() {
	finished := rs.finished()
	if len(finished) == 0 || rs.isHalted() {
		return
	}
	rs.startTimeLimit()
	rs.endAttempts(finished)
	if !rs.reporter.settleAfterResults(spool.Settle{Attempts: rs.ended}) {
		rs.Halt()
		return
	}
	rs.ended = nil
	if slices.ContainsFunc(finished, func(r *route) bool { return r.key.isATRN() }) {
		rs.ATRN.isOver.Store(true)
		rs.after = 0
	}
	if rs.problem.isChanged {
		rs.reportProblem()
		rs.loadProblem()
	}
	rs.reload()
}

// collect ends all attempts at the end of the session.
func (rs *routeSet) collect() {
	for range rs.running { // after a panic
		rs.control.cancel(nil)
		<-rs.done
	}
	if !rs.scans.Load() && len(rs.routes) == 1 && rs.routes[0].attempt != nil {
		rs.after = rs.routes[0].attempt.after
	}
	hasMail := func(id uint64) bool {
		return slices.ContainsFunc(rs.routes, func(r *route) bool { return r.id == id })
	}
	for _, r := range rs.stored.Routes {
		isIdle := r.Next == 0 && !r.Failing && !r.HasProblem
		hasSeenAllMail := rs.complete && rs.scannedAt != 0 && !rs.routing.usesATRN()
		if hasSeenAllMail && !isIdle && !hasMail(r.ID) {
			rs.ended = append(rs.ended, spool.Attempt{Route: r.ID, Due: r.Next, Outcome: spool.OutcomeNothingSent,
				LastSuccess: r.LastSuccess, Empty: true})
		}
	}
	if rs.skipsBacklog() { // even if no attempt has begun
		rs.total.earliestRetry = rs.record.EarliestRetry
	}
	rs.endAttempts(rs.routes)
	rs.updatePartialProblem()
}

// updatePartialProblem raises or clears a partial problem, unless a server rejects all mail.
func (rs *routeSet) updatePartialProblem() {
	p, found := &rs.problem, &rs.partial
	keepsStored := p.stored != nil && !p.isChanged
	hasSkippedRoutes := slices.ContainsFunc(rs.routes, func(r *route) bool { return !r.wasTried })
	hasSkippedMail := rs.isSplit && !rs.complete
	hasSkippedDomains := rs.ATRN != nil && rs.ATRN.Domains != nil
	switch {
	case p.rejection != nil, keepsStored:
	case found.problem != nil && !p.isPartial:
		p.isChanged = true
		p.rejection = &found.problem.Rejection
		p.since = found.problem.Since
	case found.mayRemain, hasSkippedRoutes, hasSkippedMail, rs.scannedAt == 0, hasSkippedDomains, rs.isHalted():
	case p.isPartial:
		p.isChanged = true
	}
}

// endAttempts moves the attempts of the routes to rs.ended.
func (rs *routeSet) endAttempts(routes []*route) {
	resolved := false
	for _, r := range routes {
		a := r.attempt
		if a == nil {
			continue
		}
		r.attempt, r.seen = nil, a.after
		report, n := a.report(r.newest)
		isLocalFault := a.plan.IsInterrupted && !report.Outcome.IsFailure() && !a.control.isHalted()
		if isLocalFault { // another attempt would repeat it
			rs.Halt()
		}
		if a.control != rs.control {
			a.control.cancel(nil)
		}
		if a.path.isATRN() == (rs.ATRN != nil) { // an ATRN session reports its other routes only as attempts
			rs.total.add(&n)
		}
		alert, partial, mayRemain := a.problems()
		rs.partial.problem = cmp.Or(rs.partial.problem, partial)
		rs.partial.mayRemain = rs.partial.mayRemain || mayRemain
		if a.path.isATRN() { // it proves nothing about a route's server
			rs.atrnRefusals = report.Progress.Refusals
			continue
		}
		if a.provesRoute() {
			report.LastSuccess = rs.Now()
			rs.isProven = true
		}
		switch {
		case alert != nil:
			report.HasProblem = true
			if !a.isStored(alert) && rs.problem.rejection == nil {
				rs.problem.isChanged, rs.problem.rejection = true, alert
			}
		case a.plan.Works():
			resolved = resolved || a.plan.Problem != nil || a.queue.IsAccount()
		default:
			report.HasProblem = a.plan.Problem != nil
		}
		if a.hasRun || !a.state.IsDue(a.began) { // otherwise the route stays due for the same cause
			rs.ended = append(rs.ended, report)
		}
	}
	if resolved && rs.problem.stored != nil && !rs.anyHasProblem() {
		rs.problem.isChanged = true
	}
}

// anyHasProblem reports whether the server of some route still rejects all mail.
func (rs *routeSet) anyHasProblem() bool {
	isOutdated := func(id uint64) bool {
		return slices.ContainsFunc(rs.ended, func(a spool.Attempt) bool { return a.Route == id })
	}
	if slices.ContainsFunc(rs.stored.Routes, func(r spool.RouteState) bool { return r.HasProblem && !isOutdated(r.ID) }) {
		return true
	}
	return slices.ContainsFunc(rs.ended, func(a spool.Attempt) bool { return a.HasProblem })
}

// addAttempts adds the unreported attempts to f, in the form that the spool expects.
func (rs *routeSet) addAttempts(f *spool.Finish) {
	f.Progress.Refusals = rs.atrnRefusals
	if rs.queue.IsOutbound() {
		f.Progress.Refusals = rs.total.refusals(rs.record.Refusals, rs.AppliedTime())
		for _, a := range rs.ended {
			f.Progress.Concurrency = cmp.Or(f.Progress.Concurrency, a.Progress.Concurrency)
		}
	}
	switch {
	case rs.isSplit:
		f.Attempts = rs.ended
		f.IsSplit = true
	case rs.schedulesRoutes():
		for _, a := range rs.ended {
			if a.Cause.IsUrgent() { // see causeFor
				f.Cause = a.Cause
			}
			f.Progress = cmp.Or(f.Progress, a.Progress) // that of mailboxes is zero
		}
	}
}

// reportProblem stores or clears the queue's delivery problem.
func (rs *routeSet) reportProblem() {
	p := &rs.problem
	ctx, cancel := context.WithTimeout(rs.reporter.ctx, CallTimeout)
	defer cancel()
	if r := p.rejection; r != nil {
		text := "server rejects all mail regardless of content; keeping it queued"
		if r.IsPartial {
			text = "server rejects some mail regardless of content; keeping it queued for five days"
		}
		rs.Log.Warn(text, "queue", rs.queue, "about", replyclass.Class(r.Category), "remote", r.Remote, "words", r.Reply.String())
	}
	isStale := p.stored != nil && p.stored.Since < rs.routing.routes.changedAt(0)
	changesKind := p.isPartial || p.since != 0 // each kind gets its own notice
	c := spool.SetProblem{Queue: rs.queue, Rejection: p.rejection, Reset: isStale || changesKind, Since: p.since}
	if err := rs.Spool.SetProblem(ctx, c); err != nil {
		rs.Log.Warn("cannot record server status; will retry at the next delivery attempt", "queue", rs.queue, "error", err)
	}
}
