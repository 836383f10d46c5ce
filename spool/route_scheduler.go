package spool

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// routeScheduler implements scheduler. It reads the routes of a queue, passes each event to RouteState.after, and
// derives the queue's schedule from the results.
type routeScheduler struct{ *Txn }

func (txn routeScheduler) context(q *Queue, needsPresence bool) (c routeContext, err error) {
	c = routeContext{Settings: &txn.Settings, now: txn.Now, isOutbound: q.Name.IsOutbound(),
		lastLogin: q.LastLogin, lastLoginTrigger: q.LastLoginTrigger, hasBounds: txn.Since(BoundsVersion)}
	if needsPresence && !c.isOutbound {
		c.offlineSince, err = txn.offlineSince(q)
	}
	return c, err
}

func (txn *Txn) offlineSince(q *Queue) (mail.Time, error) {
	if txn.OfflineSince == nil {
		return 0, nil
	}
	return txn.OfflineSince(q.Name.Login())
}

func (txn routeScheduler) handle(q *Queue, e routeEvent) error {
	c, err := txn.context(q, e.kind == eventNewMail)
	if err != nil {
		return err
	}
	s, err := txn.split(q)
	if err != nil {
		return err
	}
	routes := s.Routes
	if !s.IsSplit() {
		routes = []RouteState{q.Route()}
	}
	changed := false
	for i, old := range routes {
		routes[i] = old.after(e, &c)
		changed = changed || routes[i] != old
	}
	if !changed {
		return nil
	}
	if s.IsSplit() {
		q.setSplit(s)
	}
	worst := worstRoute(routes)
	q.Failing, q.Failures = worst.Failing, worst.Failures

	at, cause := earliestAttempt(routes)
	if at == 0 || q.isHeld(txn.Now) || q.Messages <= q.Held {
		return nil
	}
	at = max(at, txn.Now, q.ReservedUntil)
	switch {
	case q.isClaimed(txn.Now): // the session reads the routes again
	case e.kind == eventLogout && q.Cause == CauseFastRetry:
		q.schedule(at, cause)
	case at < q.Next:
		q.schedule(at, cause)
		txn.addEffect(EffectDue, q.Name, CauseBackoff)
	}
	return nil
}

func (txn routeScheduler) newMail(q *Queue) error {
	if !q.Name.IsAccount() {
		return nil
	}
	if q.isClaimed(txn.Now) {
		q.PendingCause = MoreUrgent(q.PendingCause, CauseBackoff) // in case the running attempt fails
	}
	if !q.Failing {
		return nil
	}
	s, err := txn.split(q)
	if err != nil {
		return err
	}
	if s.IsSplit() && !q.isClaimed(txn.Now) { // only a session can determine the message's route
		txn.scheduleNow(q, CauseNew)
	}
	return txn.handle(q, routeEvent{kind: eventNewMail})
}

func (routeScheduler) settle(_ *Queue, res *Result, _ bool) (bool, error) { return res.IsExtra, nil }

// afterAttempt returns the state of a route after an attempt. Unless isRecorded is set, r has missed the triggers
// that arrived during the session.
func (txn routeScheduler) afterAttempt(q *Queue, r RouteState, isRecorded bool, a *Attempt) (RouteState, error) {
	isOnline := a.Cause.Properties().Online && !a.Outcome.IsFailure()
	c, err := txn.context(q, !isOnline)
	if err != nil {
		return r, err
	}
	if !isRecorded {
		r.Next, r.Cause = txn.Now, q.PendingCause
	}
	a.Fault = txn.storedInfo(a.Fault)
	r = r.after(routeEvent{kind: eventAttempt, attempt: a}, &c)
	if q.PendingCause == CauseBackoff {
		r = r.after(routeEvent{kind: eventNewMail}, &c)
	}
	return r, nil
}

// recordAttempts records attempts on the routes of a split queue, and returns its record.
func (txn routeScheduler) recordAttempts(q *Queue, attempts []Attempt) (Split, error) {
	s, err := txn.split(q)
	if err != nil {
		return s, err
	}
	for _, a := range attempts {
		a.Began = min(a.Began, txn.Now)
		r, err := txn.afterAttempt(q, s.Route(a.Route), s.index(a.Route) >= 0, &a)
		if err != nil {
			return s, err
		}
		s.put(r)
		q.LastSuccess = max(q.LastSuccess, r.LastSuccess)
	}
	s.prune()
	worst := worstRoute(s.Routes)
	if worst.LastAttempt < q.LastAttempt { // POP3 leases and the limit on requests depend on the last session
		worst.LastAttempt, worst.LastCause = q.LastAttempt, q.LastCause
	}
	q.setRoute(worst)
	q.setSplit(s)
	return s, nil
}

func (txn routeScheduler) endSession(q *Queue, c *Finish) error {
	if len(c.Routes) > 0 { // the session began before the upgrade was finalized
		return legacyScheduler(txn).endSession(q, c)
	}
	q.Claim = nil
	s, err := txn.split(q)
	if err != nil {
		return err
	}
	end := txn.endOnlyRoute
	leavesRoutes := c.IsSplit || c.Outcome == OutcomeExpired || c.Cause == CauseATRN
	switch {
	case len(c.Attempts) > 0 && q.Name.IsAccount(), s.IsSplit() && leavesRoutes:
		end = txn.endSeveralRoutes
	case s.IsSplit():
		q.setSplit(Split{})
	}
	at, cause, err := end(q, c)
	if q.ReservedUntil > txn.Now {
		at, cause = q.ReservedUntil, MoreUrgent(q.PendingCause, CauseTimer)
	}
	q.schedule(max(at, txn.Now), cause)
	txn.reschedule(q)
	return err
}

// endOnlyRoute records the session as one attempt, and returns the next.
func (txn routeScheduler) endOnlyRoute(q *Queue, c *Finish) (at mail.Time, cause Cause, err error) {
	if c.Sent > 0 {
		q.LastSuccess = txn.Now
	}
	a := Attempt{Cause: c.Cause, Began: c.Began, Outcome: c.Outcome, Reason: c.Reason, Remote: c.Remote, Banner: c.Banner,
		LastSuccess: q.LastSuccess, EarliestRetry: c.EarliestRetry, Progress: c.Progress, Fault: c.Fault}
	a.Progress.Delivered = a.Progress.Delivered || c.Sent > 0
	if c.Outcome.IsFailure() {
		a.HasProblem, err = txn.rejectsAllMail(q.Name)
	} else if q.Messages > 0 {
		a.Unfinished, err = hasMessageAfter(txn.Tx, q.Name, c.LastSeenID)
	}
	before := q.Route()
	hasDowntime := c.Sent == 0 && q.Name.IsAccount() && txn.Since(DowntimeVersion)
	if err == nil && hasDowntime {
		before.Downtime, err = Reader{R: txn.Tx}.downtime(q)
	}
	if err != nil {
		return 0, 0, err
	}
	r, err := txn.afterAttempt(q, before, false, &a)
	q.setRoute(r)
	q.Refusals = r.Refusals
	q.Concurrency = r.Concurrency
	if err == nil && r.Downtime != before.Downtime {
		err = txn.Tx.Set(downtimeKey(q.Name), kv.Encode(r.Downtime))
	}
	return r.Next, r.Cause, err
}

// endSeveralRoutes records the session's last attempts, and returns when the next session is due.
func (txn routeScheduler) endSeveralRoutes(q *Queue, c *Finish) (at mail.Time, cause Cause, err error) {
	s, err := txn.recordAttempts(q, c.Attempts)
	if err != nil {
		return 0, 0, err
	}
	if c.Cause == CauseATRN { // it uses none of the routes
		c.recordOutcome(q)
		if c.Progress.Refusals != nil && txn.Since(BoundsVersion) {
			q.Refusals = *c.Progress.Refusals
		}
	} else {
		s.LastSeenID = c.LastSeenID
		q.setSplit(s)
	}
	if hasNew, err := hasMessageAfter(txn.Tx, q.Name, max(s.LastSeenID, 1)); hasNew || err != nil {
		return txn.Now, CauseNew, err
	}
	if at, cause = earliestAttempt(s.Routes); at == 0 {
		return NextAccountRetry(txn.Settings, c.Began, txn.Now), CauseTimer, nil
	}
	return at, cause, nil
}
