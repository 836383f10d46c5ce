package spool

import (
	"time"

	"bsmtpd/mail"
)

// This file holds the fast retries of account queues (guarantee B31). A customer's server is often not ready at the
// login, and one that has just accepted mail will probably accept more soon. Queue.Failures is the position in the
// series: a login and a delivery reset it, and each failed attempt doubles the delay, until that reaches
// Settings.Retry.

// fastRetryProtocol is the protocol version that introduced fast retries.
const fastRetryProtocol = 23

// FirstFastRetry is the delay between the start of a failed attempt and the first fast retry.
const FirstFastRetry = 5 * time.Second

// fastRetryDelay returns the time from the start of q's last attempt to its next fast retry. The delay grows no faster
// than the time since the login or delivery, so that attempts outside the series, such as an operator's, do not use
// up its steps.
func (txn *Txn) fastRetryDelay(q *Queue) (time.Duration, error) {
	lastSuccess, err := txn.lastSuccess(q)
	elapsed, limit := max(0, q.LastAttempt.Sub(max(q.LastLoginTrigger, lastSuccess))), txn.Settings.Retry
	return min(backoff(FirstFastRetry, limit, q.Failures), FirstFastRetry+min(elapsed, limit)), err
}

func (txn *Txn) hasFastRetries(q *Queue) bool {
	return q.Name.IsAccount() && txn.Since(fastRetryProtocol)
}

// wantsFastRetry reports whether the failed attempt that has just ended continues a series. delivered means that the
// attempt delivered mail. A server without any sign of life has no series. Nor has that of a customer who is offline,
// unless it has accepted mail since.
func (txn *Txn) wantsFastRetry(q *Queue, delivered bool) (bool, error) {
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
func (txn *Txn) scheduleFastRetry(q *Queue) error {
	delay, err := txn.fastRetryDelay(q)
	at := max(q.LastAttempt.Add(delay), txn.Now, q.ReservedUntil)
	if err != nil || delay >= txn.Settings.Retry || at >= q.Next || q.isHeld(txn.Now) {
		return err
	}
	return txn.schedule(q, at, CauseFastRetry)
}

// resumeFastRetries continues the series of a customer whose login is debounced. During a session, Finish does that.
func (txn *Txn) resumeFastRetries(q *Queue) error {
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

// restartFastRetries lets the next failed attempt begin a new series, if the previous one has ended.
func (txn *Txn) restartFastRetries(q *Queue) error {
	delay, err := txn.fastRetryDelay(q)
	if txn.hasFastRetries(q) && delay >= txn.Settings.Retry {
		q.Failures = 0
	}
	return err
}

// PauseFastRetries returns the queue of a customer who has gone offline to the regular retry interval.
func (txn *Txn) PauseFastRetries(name QueueName) error {
	if !txn.Since(fastRetryProtocol) {
		return nil
	}
	q, err := txn.loadQueue(name)
	if err != nil || q.Cause != CauseFastRetry {
		return err
	}
	if err := txn.schedule(q, nextRetry(txn.Settings, q, txn.Now), CauseTimer); err != nil {
		return err
	}
	return txn.putQueue(q)
}

// lastRegularAttempt returns the start of q's last attempt that is known not to be a fast retry.
func (q *Queue) lastRegularAttempt() mail.Time {
	if q.LastCause == CauseFastRetry {
		return min(q.LastLoginTrigger, q.LastAttempt)
	}
	return q.LastAttempt
}
