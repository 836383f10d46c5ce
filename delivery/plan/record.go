package plan

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// This file completes results, and sets the retry times that rounds.go reads.

const (
	// earlyRetryDelay is the interval of the extra retries between a recipient's first deferral and its first regular retry.
	// It is the usual delay of greylisting.
	earlyRetryDelay = 5 * time.Minute
	earlyRetrySlack = 10 * time.Second // lets one attempt serve the mail that was deferred together

	// The delay of mail that needs another node's attempt doubles between these.
	firstDenialRetry = time.Second
	maxDenialRetry   = 15 * time.Minute
)

// record records outcomes of one message at one server. retryBy is as in Decided.
func (a *Attempt) record(outcomes []*outcome, retryBy mail.Time) {
	if len(outcomes) == 0 {
		return
	}
	m := outcomes[0].job.Msg
	r := Record{Msg: m, Result: spool.Result{ID: m.ID, Remote: outcomes[0].server.Host, IsExtra: a.isExtra(m, outcomes)}}
	for _, o := range outcomes {
		result := &o.result
		// The stored reply makes the next attempt convert the message, also after a restart or on another node.
		isFirst8Bit := o.Is8BitRejection() && !Was8BitRejected(*o.earlier)
		if o.Defers || isFirst8Bit {
			result.Status = spool.Deferred
		}
		if !o.isSent() {
			result.Fault = cmp.Or(result.Fault, fault.Other)
		}
		switch result.Status {
		case spool.Deferred:
			r.Result.RetryAt = Earliest(r.Result.RetryAt, a.schedule(o, r.Result.IsExtra, retryBy))
		case spool.Failed:
			result.Deferral = spool.Deferral{}
			if o.IsUnknownUser() && o.IsPerRecipient() { // a failed check of the sender has the same codes
				r.UnknownUsers = append(r.UnknownUsers, o.To)
			}
		}
		r.Result.To = append(r.Result.To, *result)
	}
	a.do(r)
}

// Was8BitRejected reports whether a recipient's last attempt was rejected because of 8-bit data.
func Was8BitRejected(r spool.Recipient) bool {
	return r.LastReply.Permanent() && replyclass.Of(replyclass.EndOfData, r.LastReply).Is8BitRejection()
}

// isExtra reports whether outcomes come from an attempt between the regular retries; see spool.Result.IsExtra.
func (a *Attempt) isExtra(m *spool.Message, outcomes []*outcome) bool {
	if a.Cause == spool.CauseFastRetry {
		return true
	}
	isEarly := func(o *outcome) bool { return a.regularRetry(m, &o.earlier.Deferral) > a.now }
	return !a.Cause.IsUrgent() && m.RetryAt != 0 && slices.ContainsFunc(outcomes, isEarly)
}

// schedule sets the times in the Deferral of an outcome, and returns that of its next attempt.
func (a *Attempt) schedule(o *outcome, isExtra bool, retryBy mail.Time) mail.Time {
	d, prev := &o.result.Deferral, &o.earlier.Deferral
	d.At = a.now
	d.Rejection = cmp.Or(d.Rejection, prev.Rejection)
	if !a.IsFinalized {
		d.Rejection = rejection.Record{}
	}
	if isExtra {
		d.LateRejections = cmp.Or(d.LateRejections, prev.LateRejections)
	}
	if a.Policy.IsShared {
		d.RetryAt = a.now.Add(a.outboundDelay(o))
		if retryBy > a.now {
			d.RetryAt = min(d.RetryAt, retryBy)
		}
		a.recordWaiting(d.RetryAt, 0)
		return d.RetryAt
	}
	a.countBackoff(d, prev, isExtra)
	hasExtraRetries := a.Policy.SchedulesRoute && d.Scope != spool.ScopeNone && d.History.Backoffs <= 1
	switch delay := spool.RejectionBackoff(*a.Settings, d.History.Backoffs); {
	case hasExtraRetries && isExtra && prev.RetryAt > d.At && prev.History.Backoffs <= 1:
		d.RetryAt = prev.RetryAt
	case a.Policy.SchedulesRoute && d.History.Backoffs > 1:
		d.RetryAt = a.began.Add(delay)
	case !a.Policy.SchedulesRoute, prev.At == 0, awaitsWaitingTime(d):
		d.RetryAt = a.now.Add(delay)
	default:
		d.RetryAt = a.rounds.start.Add(delay)
	}
	if hasExtraRetries {
		d.EarlyAt = a.nextEarlyRetry(o)
	}
	if awaitsWaitingTime(d) && a.Policy.SchedulesRoute { // the next regular retry may come too early
		d.EarlyAt = d.RetryAt
	}
	a.recordWaiting(d.RetryAt, d.EarlyAt)
	return cmp.Or(d.EarlyAt, d.RetryAt)
}

// outboundDelay returns the time until the next attempt for outbound mail.
func (a *Attempt) outboundDelay(o *outcome) time.Duration {
	d, prev := &o.result.Deferral, &o.earlier.Deferral
	switch {
	case o.result.Fault != fault.AwaitsNode:
	case AwaitsOtherNode(*o.earlier):
		return min(max(2*prev.RetryAt.Sub(prev.At), firstDenialRetry), a.Settings.OutboundRetryMax, maxDenialRetry)
	default:
		return firstDenialRetry
	}
	delay := max(o.MinDelay, spool.OutboundBackoff(*a.Settings, o.job.Msg.Attempts+1))
	if o.isRejected() && d.Rejection.Reason == rejection.Other { // an earlier retry could not bounce it
		delay = max(delay, d.Rejection.First.Add(rejection.Other.Wait()).Sub(a.now))
	}
	return delay
}

// countBackoff counts a rejection or a lost final reply in d. The fast retries for a limit on volume do not count, unless
// they send the data after the first retry interval.
func (a *Attempt) countBackoff(d, prev *spool.Deferral, isExtra bool) {
	h := &d.History
	mayHaveArrived := d.Interruptions > 0 && d.Scope == spool.ScopeNone
	isVolume := d.Scope != spool.ScopeNone
	sentData := stageOf(d) == replyclass.EndOfData
	isLateTransfer := sentData && d.At >= a.transfersEnd(h)
	switch {
	case h.Stage == 0: // a local fault
		*h = prev.History
	case !h.IsRejected && !mayHaveArrived:
		h.Backoffs = 0
	case a.Cause == spool.CauseOperator: // retrying too early must not prolong the wait
		h.Backoffs = max(h.Backoffs, 1)
	case isVolume && !sentData && prev.Scope == spool.ScopeNone: // an earlier rejection had another reason
		h.Backoffs = 1
	case h.Backoffs == 0, !isVolume, !isExtra, isLateTransfer:
		h.Backoffs++
	}
}

// awaitsWaitingTime reports whether a recipient was rejected once, for another reason than volume. A retry within one
// interval could not bounce it, so it would cost a third transfer.
func awaitsWaitingTime(d *spool.Deferral) bool {
	return d.History.IsRejected && d.History.Backoffs == 1 && d.Scope == spool.ScopeNone
}

// nextEarlyRetry returns the next early retry of a deferred recipient, or 0. Early retries follow each new kind of deferral, and its
// first transfer. A skipped message has the reply of an earlier one, so the backlog of a full mailbox does not prolong them.
func (a *Attempt) nextEarlyRetry(o *outcome) mail.Time {
	d, prev := &o.result.Deferral, &o.earlier.Deferral
	next := d.At.Add(earlyRetryDelay)
	hasHistory := prev.History.Stage != 0 // it is not stored before spool.BoundsVersion
	isFirstTransfer := hasHistory && d.History.TransfersSince != prev.History.TransfersSince
	isFirst := !o.isRepeat() || isFirstTransfer
	switch {
	case d.Interruptions > 0 && stageOf(d) < replyclass.EndOfData: // each would cost a connection
	case prev.EarlyAt > d.At:
		return min(prev.EarlyAt, next)
	case prev.EarlyAt != 0 && next < prev.RetryAt, isFirst && next < max(d.RetryAt, a.rounds.start.Add(a.Settings.Retry)):
		return next
	}
	return 0
}

// recordWaiting records that a deferred recipient stays queued. earlyAt may be 0.
func (a *Attempt) recordWaiting(retryAt, earlyAt mail.Time) {
	if a.Policy.SchedulesRoute {
		retryAt = 0 // see spool.RouteState.RetryAt
	}
	a.Keep(retryAt)
	if earlyAt != 0 {
		a.earlyRetry = Earliest(a.earlyRetry, earlyAt.Add(earlyRetrySlack))
	}
}

// AwaitsOtherNode reports whether a recipient was deferred until another node's attempt.
func AwaitsOtherNode(r spool.Recipient) bool { return lastCause(&r) == fault.AwaitsNode }

// lastCause returns the cause of a recipient's last reply.
func lastCause(r *spool.Recipient) fault.Cause {
	if r.LastFault == fault.None {
		return legacyCauseOf(r.LastReply)
	}
	return r.LastFault
}

// FillDeferrals derives the missing spool.Deferral of tried recipients from their last results. It is missing after a move or
// a requeue, and before protocol version 24.
func FillDeferrals(m *spool.Message) {
	for i := range m.To {
		r := &m.To[i]
		if r.Deferral.At != 0 || !WasTried(*r) {
			continue
		}
		cause := lastCause(r)
		d := spool.Deferral{RetryAt: m.RetryAt, History: r.Deferral.History, Rejection: r.Deferral.Rejection}
		switch r.LastFault {
		case fault.None:
			d.LateRejections = parseLatePrefix(r.LastReply)
		case fault.LateRejection:
			d.LateRejections = 1
		}
		if r.LastReply.Code == 0 {
			d.Interruptions = m.Attempts
			if !cause.IsUnconfirmed() {
				d.Scope = spool.ScopeConnection
			}
		}
		if r.LastReply.Temporary() && m.Queue.IsAccount() && !cause.IsUnreadable() {
			d.Scope = spool.ScopeRoute // it is unknown, and this guess delays nothing
		}
		r.Deferral = d
	}
}
