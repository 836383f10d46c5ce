package spool

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Apply grants or renews a delivery session's claim on a queue. An expired claim does not block a new one, because
// its session has crashed or is stuck.
func (c Claim) Apply(txn *Txn) (ClaimResult, error) {
	if c.expiry(txn) <= txn.Now {
		return ClaimResult{}, invalidf("the claim of queue %s needs a positive duration", c.Queue)
	}
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return ClaimResult{}, err
	}
	return c.claim(txn, q)
}

func (c *Claim) claim(txn *Txn, q *Queue) (ClaimResult, error) {
	renewal := c.Session != 0 && q.Claim != nil && q.Claim.Session == c.Session && q.Claim.Node == c.Node
	denial, retry, err := txn.checkClaimable(q, renewal)
	if err != nil {
		return ClaimResult{}, err
	}
	if denial != Granted {
		if q.isClaimed(txn.Now) || q.Next == 0 && retry == 0 { // the current claim keeps its schedule entry, or there is nothing to change
			return ClaimResult{Denial: denial}, nil
		}
		q.schedule(retry, q.Cause)
		return ClaimResult{Denial: denial}, txn.putQueue(q)
	}
	cause := claimCause(q, c.Cause, txn.Now)
	since := txn.Now
	var recalls []Recall
	switch {
	case renewal:
		since, cause = q.Claim.Since, q.Claim.Cause
		recalls = q.Claim.Recalls
	case q.Claim != nil:
		q.forgetPosition()
		q.LastOutcome = OutcomeExpired
		q.LastReason = "the push session on node " + q.Claim.Node + txn.Wording(" did not report a result", " was never heard of again")
		q.LastFault = txn.storedInfo(fault.Info{Cause: fault.Other})
		if err := txn.clearRejections(q); err != nil {
			return ClaimResult{}, err
		}
	}
	if c.RecordEnd {
		if err := txn.holdEnds().startGrace(q, renewal); err != nil {
			return ClaimResult{}, err
		}
	} else if q.Name.IsAccount() && !q.isHeld(txn.Now) { // an expired hold is dropped below
		if err := txn.holdEnds().recordEnd(SuspensionScope(q.Name), q.Hold); err != nil {
			return ClaimResult{}, err
		}
	}
	prevAttempt := q.LastAttempt
	if !renewal && cause != CauseOtherRoutes {
		q.LastAttempt, q.LastCause, q.PendingCause = txn.Now, cause, CauseNone
	}
	if c.Session == 0 {
		c.Session = uint64(txn.NewID())
	}
	if !q.isHeld(txn.Now) {
		q.Hold = nil // drop an expired hold
	}
	until := c.expiry(txn)
	q.Claim = &ActiveClaim{Node: c.Node, Session: c.Session, Since: since, Until: until, Cause: cause, Recalls: recalls}
	q.schedule(until, CauseTimer)
	return ClaimResult{Cause: cause, Session: c.Session, Until: until, Messages: q.Messages, LastLogin: q.LastLogin,
		PrevAttempt: prevAttempt, SchedulesRoutes: txn.Since(routeScheduleProtocol)}, txn.putQueue(q)
}

func (c *Claim) expiry(txn *Txn) mail.Time {
	until := c.Until
	if c.TTL != 0 {
		until = txn.Now.Add(c.TTL)
	}
	return min(until, txn.Now.Add(MaxClaimTTL))
}

// checkClaimable returns Granted if q can be claimed. Otherwise it returns the reason and the time to try again,
// which is 0 if a later event will reschedule the queue.
func (txn *Txn) checkClaimable(q *Queue, renewal bool) (Denial, mail.Time, error) {
	switch {
	case !q.Name.IsPushed():
		return NotPushed, 0, nil
	case q.Messages == 0:
		return Empty, 0, nil
	case renewal && q.isClaimed(txn.Now):
		// Renew even if an operator's action or hold has asked the session to stop. Sending a large message may
		// take longer than a claim lasts, and the message must stay locked during the transfer.
		return Granted, 0, nil
	case q.isHeld(txn.Now):
		return Held, q.Hold.Until, nil
	case q.isClaimed(txn.Now):
		return AlreadyClaimed, 0, nil
	case q.ReservedUntil > txn.Now:
		return Held, q.ReservedUntil, nil
	}
	if txn.LeasedUntil != nil && q.Name.IsAccount() {
		if until, err := txn.LeasedUntil(q.Name); err != nil || until > txn.Now {
			return Held, until, err
		}
	}
	s, err := Reader{R: txn.Tx}.ActiveSuspension(q.Name, txn.Now)
	if err != nil {
		return Granted, 0, err
	}
	if s == nil {
		return Granted, 0, nil
	}
	retryAt := txn.Now.Add(txn.Settings.Retry)
	if s.Hold.Until != 0 {
		retryAt = min(retryAt, s.Hold.Until)
	}
	return Held, retryAt, nil
}

// Apply ends a delivery session and schedules the queue's next attempt. It first records c.Results, as a preceding
// Settle would have.
func (c Finish) Apply(txn *Txn) (FinishResult, error) {
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return FinishResult{}, err
	}
	var settled SettleResult
	if len(c.Results) > 0 {
		if settled, err = (Settle{Session: c.Session, Results: c.Results, PrevAttempt: c.PrevAttempt}).settleAll(txn, q); err != nil {
			return FinishResult{}, err
		}
	}
	if c.Damaged {
		if err := txn.repairQueue(q); err != nil {
			return FinishResult{}, err
		}
	}
	if !q.isClaimedBy(c.Session) {
		if c.Damaged || len(c.Results) > 0 {
			txn.reschedule(q)
			if err := txn.putQueue(q); err != nil {
				return FinishResult{}, err
			}
		}
		return FinishResult{Stale: true, Next: q.Next, Remaining: q.Messages, Settled: settled}, nil
	}
	// The node's clock may be behind cluster time, which never goes backward. Correct for the skew, or every retry
	// would be due immediately, in an endless loop.
	if skew := q.Claim.Since - c.Began; skew > 0 {
		c.Began += skew
		// A retry time that is still in the future came from a clock that has caught up, and needs no correction.
		if c.EarliestRetry != 0 && c.EarliestRetry <= txn.Now {
			c.EarliestRetry += skew
			if q.Name.IsOutbound() { // the clock may have caught up partly, so cap the delay
				c.EarliestRetry = min(c.EarliestRetry, txn.Now.Add(txn.Settings.OutboundRetryMax))
			}
		}
	}
	c.Began = min(c.Began, txn.Now) // the node's clock may also be ahead
	c.Fault = txn.storedInfo(c.Fault)
	q.reserveForRecalls()
	if c.Outcome == OutcomeExpired {
		if err := txn.clearRejections(q); err != nil {
			return FinishResult{}, err
		}
	}
	if err := txn.scheduler().endSession(q, &c); err != nil {
		return FinishResult{}, err
	}
	if err := txn.recordPosition(q, &c); err != nil {
		return FinishResult{}, err
	}
	q.PendingCause = CauseNone
	if q.Next != 0 && q.Next <= txn.Now {
		txn.addEffect(EffectDue, q.Name, q.Cause)
	}
	return FinishResult{Next: q.Next, Remaining: q.Messages, Settled: settled}, txn.putQueue(q)
}

// hasMessageAfter reports whether a queue has a message with an ID greater than id. It returns false if id is 0.
// Damaged records do not count, because no session can read them.
func hasMessageAfter(tx kv.Tx, name QueueName, id mail.ID) (bool, error) {
	if id == 0 {
		return false, nil
	}
	var err error
	for range (Reader{R: tx}).Messages(name, id, &err) {
		return true, nil
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	return false, err
}

func (c *Finish) recordOutcome(q *Queue) {
	q.LastAttempt, q.LastCause = c.Began, c.Cause
	if !q.Failing || !c.Outcome.IsInconclusive() {
		q.LastOutcome, q.LastReason, q.LastRemote, q.LastBanner = c.Outcome, truncateText(c.Reason), truncateText(c.Remote), truncateText(c.Banner)
		q.LastFault = c.Fault
	}
	switch {
	case c.Outcome.IsFailure():
		q.Failing = true
		q.Failures++
	case !c.Outcome.IsInconclusive():
		q.Failing, q.Failures = false, 0
	}
}

// claimCause returns the cause of a new session for q, for which the scheduler has proposed cause.
func claimCause(q *Queue, cause Cause, now mail.Time) Cause {
	isDue := q.Next != 0 && q.Next <= now
	switch {
	case cause == CauseNew && q.Cause == CauseOtherRoutes: // mail that arrived during the previous session
		cause = CauseOtherRoutes
	case isDue:
		cause = MoreUrgent(q.Cause, cause)
	}
	if cause == CauseOtherRoutes && !q.Failing {
		return CauseNew
	}
	return cause
}
