package spool

import (
	"time"

	"bsmtpd/mail"
)

// NextAccountRetry returns when an account queue is retried after an attempt that started at began. That is
// Settings.Retry later (guarantee B3), but not before now.
func NextAccountRetry(s Settings, began, now mail.Time) mail.Time {
	return max(began.Add(s.Retry), now)
}

// minNewMailBackoff is the result of NewMailBackoff after one failed attempt.
const minNewMailBackoff = 30 * time.Second

// backoffProtocol is the protocol version from which new mail triggers an attempt on a failing account queue.
const backoffProtocol = 19

// NewMailBackoff returns how long new mail waits after the start of the nth consecutive failed attempt on an account
// queue. It doubles from 30 seconds up to Settings.Retry.
func NewMailBackoff(s Settings, n int) time.Duration { return backoff(minNewMailBackoff, s.Retry, n) }

// retryForNewMail advances the next attempt of a failing account queue that has new mail to the end of its backoff,
// unless the customer is known to be offline (guarantee B30). During a session it leaves the decision to Finish.
// Fast retries come sooner, so this matters only for a server without a login or a delivery on record.
func (txn *Txn) retryForNewMail(q *Queue) error {
	switch {
	case !q.Name.IsAccount() || !txn.Since(backoffProtocol):
		return nil
	case q.isClaimed(txn.Now):
		q.PendingCause = moreUrgent(q.PendingCause, CauseBackoff)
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
	return txn.schedule(q, at, CauseBackoff)
}

func (txn *Txn) offlineSince(q *Queue) (mail.Time, error) {
	if txn.OfflineSince == nil {
		return 0, nil
	}
	return txn.OfflineSince(q.Name.Login())
}

// OutboundBackoff returns the delay after the nth consecutive failed attempt on an outbound queue. It doubles from
// OutboundRetryMin up to OutboundRetryMax. (RFC 5321 section 4.5.4.1 recommends 30 minutes or more after the first
// hours.)
func OutboundBackoff(s Settings, n int) time.Duration {
	return backoff(s.OutboundRetryMin, s.OutboundRetryMax, n)
}

// backoff returns first, doubled n-1 times, but at most limit.
func backoff(first, limit time.Duration, n int) time.Duration {
	d := first
	for ; n > 1 && d < limit; n-- {
		d *= 2
	}
	return min(d, limit)
}

// nextRetry returns when a queue is due again after a failed attempt.
func nextRetry(s Settings, q *Queue, now mail.Time) mail.Time {
	if q.Name.IsOutbound() {
		return max(q.LastAttempt.Add(OutboundBackoff(s, q.Failures)), now)
	}
	return NextAccountRetry(s, q.LastAttempt, now)
}
