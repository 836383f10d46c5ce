package spool

import (
	"time"

	"bsmtpd/mail"
)

// This file holds the scheduling of protocol version 23 and earlier. It is kept to replay their log entries, and for
// clusters with such a member. Its results must not change.
//
// A queue has one retry schedule there, which serves the routes that are failing. New mail for a failing split queue
// starts a partial session (CauseOtherRoutes), which skips those routes and leaves the schedule unchanged.

// The protocol versions that changed the scheduling.
const (
	backoffProtocol   = 19 // new mail triggers an attempt on a failing account queue
	fastRetryProtocol = 23
)

// legacyScheduler implements scheduler with one schedule per queue.
type legacyScheduler struct{ *Txn }

func (txn legacyScheduler) newMail(q *Queue) error {
	if err := txn.retryForNewMail(q); err != nil {
		return err
	}
	scheduled, err := txn.scheduleOtherRoutes(q)
	if scheduled {
		txn.addEffect(EffectDue, q.Name, CauseOtherRoutes)
	}
	return err
}

func (txn legacyScheduler) handle(q *Queue, e routeEvent) error {
	switch e.kind {
	case eventLogin:
		q.Failing, q.Failures = false, 0
	case eventDebouncedLogin:
		return txn.debouncedLogin(q)
	case eventETRN:
		return txn.etrn(q)
	case eventLogout:
		if q.Cause == CauseFastRetry {
			q.schedule(nextRetry(txn.Settings, q, txn.Now), CauseTimer)
		}
	}
	return nil
}

func (txn legacyScheduler) settle(q *Queue, _ *Result, delivered bool) (isExtra bool, err error) {
	if !txn.hasFastRetries(q) {
		return false, nil
	}
	if delivered && q.Failures > 0 {
		s, err := txn.split(q)
		if err != nil {
			return false, err
		}
		if !s.IsSplit() { // otherwise another route may have accepted it; see storeRoutes
			q.Failures = 0
		}
	}
	return q.Claim.Cause == CauseFastRetry, nil
}

// endSession releases the claim, records the outcome in q and schedules the next attempt.
func (txn legacyScheduler) endSession(q *Queue, c *Finish) error {
	partial := c.isPartial(q)
	delivered, err := c.storeRoutes(txn, q)
	if err != nil {
		return err
	}
	if q.Claim = nil; c.Sent > 0 {
		q.LastSuccess = txn.Now
	}
	if !partial {
		c.recordOutcome(q)
	}
	if err := c.scheduleNext(txn, q, partial || c.Outcome.IsFailure(), delivered); err != nil {
		return err
	}
	if partial || q.PendingCause == CauseBackoff {
		if err := txn.retryForNewMail(q); err != nil {
			return err
		}
	}
	_, err = txn.scheduleOtherRoutes(q)
	return err
}

// scheduleNext schedules the attempt that follows the session. delivered is as in wantsFastRetry.
func (c *Finish) scheduleNext(txn legacyScheduler, q *Queue, failed, delivered bool) error {
	if q.Messages == 0 {
		q.schedule(0, CauseNone)
		return nil
	}
	if q.isHeld(txn.Now) {
		q.schedule(q.Hold.Until, CauseOperator)
		return nil
	}
	switch {
	case q.ReservedUntil > txn.Now:
		q.schedule(q.ReservedUntil, MoreUrgent(q.PendingCause, CauseTimer))
		return nil
	case q.PendingCause != CauseNone && q.PendingCause != CauseBackoff && (failed || q.PendingCause.IsUrgent()):
		// A trigger arrived during the session, which may not have covered it. A login must not wait for the retry
		// timer. Nor must a message that an operator released or requeued after the session had passed it.
		q.schedule(txn.Now, q.PendingCause)
		return nil
	case failed:
		return txn.scheduleRetry(q, delivered)
	}
	hasNew, err := hasMessageAfter(txn.Tx, q.Name, c.LastSeenID)
	if err != nil {
		return err
	}
	switch {
	case hasNew:
		q.schedule(txn.Now, CauseNew)
		return nil
	case c.EarliestRetry != 0:
		at := max(c.EarliestRetry, txn.Now)
		if q.Name.IsAccount() { // guarantee B3 holds however long a message is deferred
			at = min(at, NextAccountRetry(txn.Settings, c.Began, txn.Now))
		}
		q.schedule(at, CauseTimer)
		return nil
	}
	q.schedule(NextAccountRetry(txn.Settings, c.Began, txn.Now), CauseTimer)
	return nil
}

// scheduleRetry schedules the attempt that follows a failed one.
func (txn legacyScheduler) scheduleRetry(q *Queue, delivered bool) error {
	q.schedule(nextRetry(txn.Settings, q, txn.Now), CauseTimer)
	if fast, err := txn.wantsFastRetry(q, delivered); err != nil || !fast {
		return err
	}
	return txn.scheduleFastRetry(q)
}

// retryForNewMail advances the next attempt of a failing account queue that has new mail to the end of its backoff,
// unless the customer is known to be offline (guarantee B30). During a session it leaves the decision to Finish.
// Fast retries come sooner, so this matters only for a server without a login or a delivery on record.
func (txn legacyScheduler) retryForNewMail(q *Queue) error {
	switch {
	case !q.Name.IsAccount() || !txn.Since(backoffProtocol):
		return nil
	case q.isClaimed(txn.Now):
		q.PendingCause = MoreUrgent(q.PendingCause, CauseBackoff)
		return nil
	case !q.Failing || q.isHeld(txn.Now):
		return nil
	}
	at := max(q.LastAttempt.Add(NewMailBackoff(txn.Settings, q.Failures)), txn.Now, q.ReservedUntil)
	if at >= q.Next {
		return nil
	}
	if offline, err := txn.offlineSince(q); offline != 0 || err != nil {
		return err
	}
	txn.addEffect(EffectDue, q.Name, CauseBackoff)
	q.schedule(at, CauseBackoff)
	return nil
}

// fastRetryDelay returns the time from the start of q's last attempt to its next fast retry. The delay grows no faster
// than the time since the login or delivery, so that attempts outside the series, such as an operator's, do not use
// up its steps.
func (txn legacyScheduler) fastRetryDelay(q *Queue) (time.Duration, error) {
	lastSuccess, err := txn.lastSuccess(q)
	elapsed, limit := max(0, q.LastAttempt.Sub(max(q.LastLoginTrigger, lastSuccess))), txn.Settings.Retry
	return min(backoff(FirstFastRetry, limit, q.Failures), FirstFastRetry+min(elapsed, limit)), err
}

func (txn legacyScheduler) hasFastRetries(q *Queue) bool {
	return q.Name.IsAccount() && txn.Since(fastRetryProtocol)
}

// wantsFastRetry reports whether the failed attempt that has just ended continues a series. delivered means that the
// attempt delivered mail. A server without any sign of life has no series. Nor has that of a customer who is offline,
// unless it has accepted mail since.
func (txn legacyScheduler) wantsFastRetry(q *Queue, delivered bool) (bool, error) {
	if !txn.hasFastRetries(q) {
		return false, nil
	}
	// A server that answers but rejects everything needs a repair, and may ban a client that repeats a failed login.
	if problem, err := txn.Tx.Get(problemKey(q.Name)); err != nil || problem != nil && q.LastBanner != "" && !delivered {
		return false, err
	}
	inSeries := delivered || q.LastCause == CauseFastRetry
	lastSuccess, err := txn.lastSuccess(q)
	if err != nil {
		return false, err
	}
	offline, err := txn.offlineSince(q)
	if offline != 0 {
		return inSeries && offline < min(q.LastAttempt, lastSuccess), err
	}
	return inSeries || q.LastLogin != 0 || lastSuccess != 0 || q.LastCause == CauseETRN, err
}

// scheduleFastRetry advances the next attempt of a failing queue to its next fast retry, if the series has one left.
func (txn legacyScheduler) scheduleFastRetry(q *Queue) error {
	delay, err := txn.fastRetryDelay(q)
	at := max(q.LastAttempt.Add(delay), txn.Now, q.ReservedUntil)
	if err != nil || delay >= txn.Settings.Retry || at >= q.Next || q.isHeld(txn.Now) {
		return err
	}
	q.schedule(at, CauseFastRetry)
	return nil
}

// debouncedLogin continues the series of a customer whose login is debounced. During a session, Finish does that.
func (txn legacyScheduler) debouncedLogin(q *Queue) error {
	if !txn.hasFastRetries(q) || !q.Failing || q.isClaimed(txn.Now) || q.Messages <= q.Held {
		return nil
	}
	next := q.Next
	if err := txn.scheduleFastRetry(q); err != nil || q.Next == next {
		return err
	}
	txn.addEffect(EffectDue, q.Name, CauseFastRetry)
	return nil
}

// etrn lets the next failed attempt begin a new series, if the previous one has ended.
func (txn legacyScheduler) etrn(q *Queue) error {
	delay, err := txn.fastRetryDelay(q)
	if txn.hasFastRetries(q) && delay >= txn.Settings.Retry {
		q.Failures = 0
	}
	return err
}

// lastSuccess returns when the servers that q's retries are meant for last accepted mail.
func (txn legacyScheduler) lastSuccess(q *Queue) (last mail.Time, err error) {
	s, err := txn.split(q)
	if !s.IsSplit() {
		return q.LastSuccess, err
	}
	for _, r := range s.Routes {
		if r.Failing {
			last = max(last, r.LastSuccess)
		}
	}
	return last, nil
}

// storeRoutes records c.Routes, and restarts the count of failures if a route has begun to fail. It reports whether a
// server that failed has also accepted mail in this session.
func (c *Finish) storeRoutes(txn legacyScheduler, q *Queue) (delivered bool, err error) {
	old, err := txn.split(q)
	switch {
	case err != nil:
		return false, err
	case len(c.Routes) == 0 && old.IsSplit() && !c.Outcome.IsInconclusive() && c.Cause != CauseATRN:
		q.setSplit(Split{})
		return c.Sent > 0, nil
	case len(c.Routes) == 0 || !q.Name.IsAccount():
		return c.Sent > 0, nil
	}
	routes := c.Routes[:min(len(c.Routes), MaxRouteStates)]
	for _, r := range routes {
		was := old.Route(r.ID)
		accepted := old.IsSplit() && r.LastSuccess != was.LastSuccess
		if r.Failing && (!was.Failing || accepted) {
			q.Failures, delivered = 0, delivered || accepted
		}
	}
	q.setSplit(Split{Routes: routes, LastSeenID: c.LastSeenID})
	return delivered, nil
}

// isPartial reports whether c ends a partial session that has changed nothing about why q is failing.
func (c *Finish) isPartial(q *Queue) bool {
	return q.Claim.Cause == CauseOtherRoutes && q.Failing && !c.Outcome.IsFailure() && (len(c.Routes) > 0 || c.Outcome.IsInconclusive())
}

// scheduleOtherRoutes makes a failing split queue due for a partial session, if it has mail that no session has seen.
func (txn legacyScheduler) scheduleOtherRoutes(q *Queue) (scheduled bool, err error) {
	at := max(txn.Now, q.ReservedUntil)
	if !q.Failing || q.Next <= at || q.isClaimed(txn.Now) || q.isHeld(txn.Now) {
		return false, nil
	}
	s, err := txn.split(q)
	if err != nil || !s.IsSplit() {
		return false, err
	}
	if hasNew, err := hasMessageAfter(txn.Tx, q.Name, s.LastSeenID); err != nil || !hasNew {
		return false, err
	}
	q.schedule(at, CauseOtherRoutes)
	return true, nil
}
