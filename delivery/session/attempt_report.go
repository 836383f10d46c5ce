package session

import (
	"cmp"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file summarizes an attempt that is not running.

// summary returns the attempt's progress. A server that refuses all mail before DATA counts as failed, unless it has
// disconnected, after which the next attempt reorders the mail.
func (a *attempt) summary() progress {
	n, p := a.progress, a.plan
	n.connLost, n.earliestRetry, n.firstUnanswered = p.IsLost, p.EarliestRetry, p.FirstUnanswered
	if !n.connLost && p.RefusesEnvelopes() {
		n.failed = true
	}
	if e := n.mainError; e != nil && p.AwaitsMainRoute { // it replaces the fallback's refusal
		n.answered++
		n.setError(e.Error(), e.Fault())
		n.remote, n.banner = e.Remote, e.Banner
	}
	return n
}

// canContinue reports whether the attempt may go on with new mail.
func (a *attempt) canContinue() bool {
	n := a.summary()
	return !a.control.isHalted() && !n.outcome().IsFailure() && a.plan.CanContinue(a.tick())
}

// report summarizes the attempt for the spool and for its session. newest is the last message for its route.
func (a *attempt) report(newest mail.ID) (spool.Attempt, progress) {
	n, p := a.summary(), a.plan
	if p.IsInterrupted || newest > a.after {
		n.firstUnanswered = plan.Earliest(n.firstUnanswered, a.after+1)
	}
	if a.queue.IsOutbound() && p.HasWaiting { // a stored time keeps attempts for new mail from postponing it
		n.earliestRetry = cmp.Or(n.earliestRetry, a.began.Add(a.Settings.Retry))
	}
	out := spool.Attempt{Route: a.state.ID, Due: a.state.Next, Cause: a.cause, Began: a.began, Outcome: n.outcome(),
		Remote: n.remote, Banner: n.banner, LastSuccess: a.state.LastSuccess, EarliestRetry: n.earliestRetry,
		Unfinished: n.firstUnanswered != 0, HasSkipped: p.HasLeftUntried()}
	out.Reason, out.Fault = n.report()
	out.Empty = !out.Unfinished && !out.Outcome.IsFailure() && !p.HasWaiting
	leavesDomains := a.path.isATRN() && a.ATRN.Domains != nil
	out.Progress = p.Progress(out.Empty && !leavesDomains, out.Outcome.IsFailure())
	out.Progress.Delivered = n.sent > 0 && !a.path.route.inMailbox
	out.Progress.WasCutOff = p.WasCutOff && !n.failed
	if c := out.Progress.Concurrency; c != nil && c.RefusedUntil > a.state.Concurrency.RefusedUntil {
		text := "the server refuses further connections; using fewer"
		if c.WentSilent {
			text = "the route went silent after connections were added; using fewer unless its line has dropped"
		}
		a.Log.Info(text, "queue", a.queue, "remote", n.remote, "connections", c.RefusedAbove)
	}

	n.reach = a.reachability(&n)
	n.feedback = a.destFeedback(&n)
	if n.remote != "" && a.path.hop.IsDirect() {
		n.wasFound = true
	}
	if p.DefersUnsent { // outbound mail has a retry interval per message, so the queue has not failed
		n.failed, n.connLost = false, false
		if !a.path.hop.IsDirect() { // the scheduler's destination is the MX hosts
			n.feedback = DestFeedback{}
		}
	}
	return out, n
}

// provesRoute reports whether the attempt's deliveries show that the next session's server works. Those for postmaster or
// abuse do not, since they exist even on a server without users.
func (a *attempt) provesRoute() bool {
	routes := a.path.routes
	if a.progress.sent == 0 || routes == nil {
		return a.progress.sent > 0
	}
	return a.plan.HasUsers() && !routes.isStale()
}

// problems returns what the attempt has found: the reason for an alert, and a partial problem. Both may be nil. mayRemain
// means that mail with a partial problem may stay queued.
func (a *attempt) problems() (alert *spool.Rejection, partial *spool.DeliveryProblem, mayRemain bool) {
	a.times.mu.Lock()
	defer a.times.mu.Unlock()
	alert = a.plan.Alert()
	partial, mayRemain = a.plan.PartialProblem()
	if alert != nil && a.queue.IsOutbound() {
		alert.Remote = a.path.hop.Route.String()
	}
	if partial != nil && a.queue.IsOutbound() {
		partial.Rejection.Remote = a.path.hop.Route.String()
	}
	return alert, partial, mayRemain || a.plan.IsInterrupted || !a.hasRun
}

// isStored reports whether the queue's problem already has this reason.
func (a *attempt) isStored(alert *spool.Rejection) bool {
	p := a.plan.Problem
	if p == nil || p.Since < a.path.routes.changedAt(0) {
		return false
	}
	return p.Rejection.HasSameCause(*alert) && p.Rejection.Fault().RepairCause() == alert.Fault().RepairCause()
}
