package session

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

// This file sets the retry times of deferred recipients, which the retryRules read.

const (
	// EarlyRetryDelay is the interval of the extra retries between a recipient's first deferral and its first regular
	// retry. It is the usual delay of greylisting.
	EarlyRetryDelay = 5 * time.Minute
	earlyRetrySlack = 10 * time.Second // lets one attempt serve the mail that was deferred together

	// possibleDuplicate ends the stored reason if a connection was lost after the whole message had been sent.
	possibleDuplicate = "; the server may have received the message"
)

func wasTried(r spool.Recipient) bool { return r.LastReply != mail.Reply{} && !r.Deferral.Skipped }

// lastCause returns the cause of a recipient's last reply.
func lastCause(r *spool.Recipient) fault.Cause {
	if r.LastFault == fault.None {
		return legacyCauseOf(r.LastReply)
	}
	return r.LastFault
}

// fillDeferrals derives the missing spool.Deferral of tried recipients from their last results. It is missing after a
// move or a requeue, and before protocol version 24.
func fillDeferrals(m *spool.Message) {
	for i := range m.To {
		r := &m.To[i]
		if r.Deferral.At == 0 && wasTried(*r) {
			r.Deferral = deriveDeferral(m, r)
		}
	}
}

func deriveDeferral(m *spool.Message, r *spool.Recipient) spool.Deferral {
	cause := lastCause(r)
	d := spool.Deferral{RetryAt: m.RetryAt, History: r.Deferral.History}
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
	return d
}

// storedRecipient returns a recipient of m as it was stored before this attempt.
func storedRecipient(m *spool.Message, to mail.Address) spool.Recipient {
	for i := range m.To {
		if m.To[i].Address == to {
			return m.To[i]
		}
	}
	return spool.Recipient{}
}

// regularRetry returns when a recipient of m is due in any attempt. The recipients of outbound mail stay together.
func regularRetry(m *spool.Message, d *spool.Deferral) mail.Time {
	if m.RetryAt == 0 || m.Queue.IsOutbound() {
		return min(m.RetryAt, d.RetryAt)
	}
	return d.RetryAt
}

// isExtra reports whether results come from an attempt between the regular retries; see spool.Result.IsExtra.
func (rec *resultRecorder) isExtra(m *spool.Message, results []spool.RecipientResult, now mail.Time) bool {
	if rec.cause == spool.CauseFastRetry {
		return true
	}
	return !rec.cause.IsUrgent() && m.RetryAt != 0 && slices.ContainsFunc(results, func(r spool.RecipientResult) bool {
		stored := storedRecipient(m, r.Address)
		return regularRetry(m, &stored.Deferral) > now
	})
}

// keepEarlier copies what a deferred recipient's new result leaves unchanged from its stored state.
func (a *attempt) keepEarlier(d, prev *spool.Deferral, isExtra bool) {
	d.Rejection = cmp.Or(d.Rejection, prev.Rejection)
	if d.Rejection.First != 0 && !a.storesRejections() {
		d.Rejection = rejection.Record{}
	}
	if isExtra {
		d.LateRejections = cmp.Or(d.LateRejections, prev.LateRejections)
	}
}

// scheduleRetry sets the times in the Deferral of a deferred recipient of m, and returns that of its next attempt.
func (a *attempt) scheduleRetry(m *spool.Message, r *spool.RecipientResult, isExtra bool, minDelay time.Duration) mail.Time {
	d := &r.Deferral
	d.At = a.now()
	stored := storedRecipient(m, r.Address)
	prev := stored.Deferral
	a.keepEarlier(d, &prev, isExtra)
	if a.queue.IsOutbound() {
		delay := max(minDelay, spool.OutboundBackoff(a.deps.Settings, m.Attempts+1))
		if isRejected(*r) && d.Rejection.Reason == rejection.Other { // an earlier retry could not bounce it
			delay = max(delay, d.Rejection.First.Add(rejection.Other.Wait()).Sub(d.At))
		}
		if a.status.snapshot().denial.hasDeferred {
			delay = denialRetryDelay(stored, &a.deps.Settings)
		}
		d.RetryAt = a.deps.Now().Add(delay)
		if end := a.detourEnd(m, d.SilentSince); d.SilentSince != 0 && end > d.At {
			d.RetryAt = min(d.RetryAt, end)
		}
		a.recordWaiting(d.RetryAt, 0)
		return d.RetryAt
	}
	a.countBackoff(d, &prev, isExtra)
	hasExtraRetries := a.schedulesRoutes() && d.Scope != spool.ScopeNone && d.History.Backoffs <= 1
	switch delay := a.rules.delay(&d.History); {
	case hasExtraRetries && isExtra && prev.RetryAt > d.At && prev.History.Backoffs <= 1:
		d.RetryAt = prev.RetryAt
	case !a.schedulesRoutes():
		d.RetryAt = a.deps.Now().Add(delay)
	case d.History.Backoffs > 1:
		d.RetryAt = a.began.Add(delay)
	case prev.At == 0, awaitsWaitingTime(d):
		d.RetryAt = a.deps.Now().Add(delay)
	default:
		d.RetryAt = a.rules.roundStart.Add(delay)
	}
	if hasExtraRetries {
		d.EarlyAt = earlyRetry(d, &prev)
	}
	if awaitsWaitingTime(d) && a.schedulesRoutes() { // the next regular retry may come too early
		d.EarlyAt = d.RetryAt
	}
	a.recordWaiting(d.RetryAt, d.EarlyAt)
	return cmp.Or(d.EarlyAt, d.RetryAt)
}

// countBackoff counts a rejection or a lost final reply in d. The fast retries for a limit on volume do not count,
// unless they send the data after the first retry interval.
func (a *attempt) countBackoff(d, prev *spool.Deferral, isExtra bool) {
	h := &d.History
	mayHaveArrived := d.Interruptions > 0 && d.Scope == spool.ScopeNone
	isVolume := d.Scope != spool.ScopeNone
	sentData := stageOf(d) == replyclass.EndOfData
	isLateTransfer := sentData && d.At >= a.rules.transfersEnd(h)
	switch {
	case h.Stage == 0: // a local fault
		*h = prev.History
		return
	case !h.IsRejected && !mayHaveArrived:
		h.Backoffs = 0
	case a.cause == spool.CauseOperator: // retrying too early must not prolong the wait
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

// earlyRetry returns the next early retry of a deferred recipient, or 0. Early retries follow its first deferral and
// its first transfer. A skipped message gets none, because the backlog of a full mailbox would prolong them forever.
func earlyRetry(d, prev *spool.Deferral) mail.Time {
	next := d.At.Add(EarlyRetryDelay)
	isFirstDeferral := prev.Scope == spool.ScopeNone && !prev.Skipped
	hasHistory := prev.History.Stage != 0 // it is not stored before spool.BoundsVersion
	isFirstTransfer := hasHistory && d.History.TransfersSince != prev.History.TransfersSince
	isFirst := isFirstDeferral || isFirstTransfer
	switch {
	case d.Interruptions > 0 && stageOf(d) < replyclass.EndOfData: // each would cost a connection
	case prev.EarlyAt > d.At:
		return prev.EarlyAt
	case prev.EarlyAt != 0 && next < prev.RetryAt, isFirst && next < d.RetryAt:
		return next
	}
	return 0
}

// recordNotDue records that a deferred recipient of m may stay queued without being tried.
func (a *attempt) recordNotDue(m *spool.Message, d *spool.Deferral) {
	a.recordWaiting(regularRetry(m, d), a.rules.nextExtraRetry(d))
	awaitsRetry := a.rules.awaitsFastRetry(d) || d.History.AtFallback
	if awaitsRetry && a.rules.isOnlyNewMail() { // the series of fast retries continues
		a.scopes.wantsRetry.Store(true)
	}
}

// recordWaiting records that a deferred recipient stays queued. earlyAt may be 0.
func (a *attempt) recordWaiting(retryAt, earlyAt mail.Time) {
	if a.schedulesRoutes() {
		retryAt = 0 // see spool.RouteState.RetryAt
	}
	a.status.recordRetryAt(retryAt)
	if earlyAt != 0 {
		a.status.update(func(n *progress) { n.earlyRetry = earliest(n.earlyRetry, earlyAt.Add(earlyRetrySlack)) })
	}
}
