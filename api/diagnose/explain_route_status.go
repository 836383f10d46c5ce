package diagnose

import (
	"cmp"
	"slices"

	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

const (
	maxRouteScan    = 5000 // queued recipients that are assigned to their routes
	maxListedRoutes = 50
)

// routeTally accumulates the queued mail of one route.
type routeTally struct {
	wire.RouteStatus
	id           uint64
	lastCounted  mail.ID
	lastDeferred mail.ID
	newestMail   mail.Time       // latest arrival of an untried message
	deferred     spool.Recipient // the most recently deferred recipient
	cause        fault.Cause     // of RouteStatus.LastReply
	failure      failureKey      // of RouteStatus.LastReply
}

// routeTallies holds the routes of an account by ID.
type routeTallies map[uint64]*routeTally

// add returns the tally of a route, and creates it if necessary.
func (ts routeTallies) add(r queues.Route) *routeTally {
	if ts[r.ID] == nil {
		ts[r.ID] = &routeTally{id: r.ID, Route: r.Server.String(), Mailbox: r.ID == 0}
	}
	return ts[r.ID]
}

// count adds a recipient of m. A message counts once, however many of its recipients use the route.
func (t *routeTally) count(m *spool.Message, to *spool.Recipient, now mail.Time) {
	isHeld := queues.IsHoldActive(m.Hold, now)
	if t.lastCounted != m.ID {
		t.lastCounted = m.ID
		t.Messages++
		t.Bytes += m.Size
		if isHeld {
			t.Held++
		}
	}
	switch {
	case isHeld:
	case to.LastReply == mail.Reply{}:
		t.newestMail = max(t.newestMail, m.Arrived)
	case t.lastDeferred != m.ID:
		t.lastDeferred = m.ID
		t.Deferred++
		if to.Deferral.At >= t.deferred.Deferral.At {
			t.deferred = *to
		}
	}
}

// countRouteMail assigns the oldest queued mail to its routes and groups, and reports whether it left any out.
func (e *inboundExplainer) countRouteMail() (isPartial bool) {
	scanned := 0
	for m := range e.h.Node.Spool().Messages(spool.AccountQueue(e.acct.Login), 0, new(error)) { // the message list reports corrupt records
		if scanned >= maxRouteScan {
			return true
		}
		for i := range m.To {
			e.tallies.add(e.routes.Lookup(m.To[i].Address, m.Arrived)).count(&m, &m.To[i], mail.At(e.now))
		}
		e.groupMessage(&m)
		scanned += len(m.To)
	}
	return false
}

// listRoutes sets the routes of the explanation, worst first.
func (e *inboundExplainer) listRoutes() {
	isPartial := e.countRouteMail()
	var listed []*routeTally
	for _, t := range e.tallies {
		t.Partial = isPartial
		if isPartial && len(e.tallies) == 1 {
			t.Messages = e.queue.Messages
			t.Bytes = e.queue.Bytes
			t.Held = e.queue.Held
		}
		if t.Messages > 0 || t.Route != "" {
			t.RouteStatus = e.routeStatus(t)
			listed = append(listed, t)
		}
	}
	worstFirst := []wire.Verdict{wire.Bad, wire.Warn, wire.OK}
	slices.SortFunc(listed, func(a, b *routeTally) int {
		byVerdict := slices.Index(worstFirst, a.Verdict) - slices.Index(worstFirst, b.Verdict)
		return cmp.Or(byVerdict, cmp.Compare(b.Messages, a.Messages), cmp.Compare(a.Route, b.Route))
	})
	for _, t := range listed[:min(len(listed), maxListedRoutes)] {
		t.FailureID = e.failureID(t.failure)
		e.out.Routes = append(e.out.Routes, t.RouteStatus)
		if e.delayed == nil && t.Verdict != wire.OK && t.State != wire.RouteHeld {
			e.delayed = t
		}
	}
}

// routeStatus combines the queued mail of a route with its retry state.
func (e *inboundExplainer) routeStatus(t *routeTally) wire.RouteStatus {
	out := t.RouteStatus
	out.State = wire.RouteIdle
	out.Verdict = wire.OK
	if t.Messages == 0 && len(e.tallies) > 1 && !e.routes.IsSplit() { // the queue's state is that of another route
		return out
	}
	state := e.routes.State(t.id)
	out.Failures = queues.FailedAttempts(state)
	out.LastAttempt = max(state.LastAttempt, t.deferred.Deferral.At).Std()
	out.LastSuccess = state.LastSuccess.Std()
	out.LastReply = state.LastReason
	out.LastFailure = queues.FailureToWire(state.LastFault)
	t.cause = state.Fault().Cause
	t.failure = newFailureKey(t.id, state.LastRemote, state.Fault())
	failedSinceDeferral := state.Failing && state.LastAttempt > t.deferred.Deferral.At
	if t.Deferred > 0 && !failedSinceDeferral && !t.deferred.Deferral.History.AtFallback {
		out.LastReply = t.deferred.Reason()
		out.LastFailure = queues.FailureToWire(t.deferred.StoredFault())
		t.cause = t.deferred.Fault()
		t.failure = newFailureKey(t.id, state.LastRemote, t.deferred.StoredFault())
	}
	hasUncountedMail := t.Partial && state.Cause != spool.CauseNone
	if t.Messages == 0 && !hasUncountedMail {
		return out
	}
	out.State = e.routeActivity(t, &state)
	if out.State == wire.RouteWaiting {
		out.NextAttempt = max(state.Next, mail.At(e.now)).Std()
	}
	hasRecovered := out.State == wire.RouteActive && !e.routes.IsSplit() && e.out.Progress.Sent > 0
	switch {
	case out.State == wire.RouteHeld:
		out.Verdict = wire.Warn
	case hasRecovered && t.Deferred == 0:
	case state.Failing && !hasRecovered, state.HasProblem:
		out.Verdict = wire.Bad
	case t.Deferred > 0, state.Failures > 0, state.LastOutcome.IsFailure():
		out.Verdict = wire.Warn
	}
	return out
}

// routeActivity returns the wire.RouteStatus.State of a route that has mail.
func (e *inboundExplainer) routeActivity(t *routeTally, state *spool.RouteState) string {
	now := mail.At(e.now)
	isAllHeld := t.Held == t.Messages && !t.Partial
	hasNewMail := t.newestMail > state.LastAttempt && state.Failures == 0
	switch {
	case isAllHeld, e.queue.Held == e.queue.Messages, e.suspension != nil, queues.IsHoldActive(e.queue.Hold, now):
		return wire.RouteHeld
	case !e.isDelivering():
		return wire.RouteWaiting
	case state.Next == e.queue.Next, state.Next <= now, hasNewMail: // the queue's Next is the expiry of its claim
		return wire.RouteActive
	}
	return wire.RouteWaiting
}

// checkDeferred reports the mail of e.delayed.
func (e *inboundExplainer) checkDeferred() finding.Finding {
	r := e.delayed
	f := finding.Warn("deferred", "name", r.Name(), "reason", orUnknown(r.LastReply))
	f.FailureID = r.FailureID
	if r.cause.IsObjectFault() {
		return f.Case("storage")
	}
	return f.QuotingResult(r.LastReply, r.LastFailure)
}

// routeText describes a route's queued mail and next attempt to the customer.
func (e *inboundExplainer) routeText(words finding.Renderer, r *wire.RouteStatus) string {
	queued := "routes-queued"
	switch {
	case r.State == wire.RouteIdle:
		return words.ForCustomer(i18n.T("routes-idle"))
	case r.Messages == 0:
		queued = "routes-uncounted"
	case r.Partial && r.Messages < e.queue.Messages:
		queued = "routes-partial"
	}
	stopsNewMail := e.heldByRule || e.suspension != nil || queues.IsHoldActive(e.queue.Hold, mail.At(e.now))
	next := "next-attempt/due"
	switch {
	case r.State == wire.RouteHeld && !stopsNewMail:
		next = "routes-held"
	case r.State == wire.RouteHeld:
		next = "next-attempt/held"
	case r.State == wire.RouteActive:
		next = "routes-active"
	case e.leasedSince != 0:
		next = "next-attempt/leased"
	case r.NextAttempt.After(e.now):
		next = "next-attempt/later"
	}
	return words.ForCustomer(i18n.T("routes", "queued", i18n.T(queued, "count", r.Messages), "next", i18n.T(next, "age", r.NextAttempt.Sub(e.now))))
}
