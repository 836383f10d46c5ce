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

// OutboundBackoff returns the delay after the nth consecutive failed attempt on an outbound queue. It doubles from
// OutboundRetryMin up to OutboundRetryMax. (RFC 5321 section 4.5.4.1 recommends 30 minutes or more after the first
// hours.)
func OutboundBackoff(s Settings, n int) time.Duration {
	d := s.OutboundRetryMin
	for ; n > 1 && d < s.OutboundRetryMax; n-- {
		d *= 2
	}
	return min(d, s.OutboundRetryMax)
}

// nextRetry returns when a queue is due again after a failed attempt.
func nextRetry(s Settings, q *Queue, now mail.Time) mail.Time {
	if q.Name.IsOutbound() {
		return max(q.LastAttempt.Add(OutboundBackoff(s, q.Failures)), now)
	}
	return NextAccountRetry(s, q.LastAttempt, now)
}
