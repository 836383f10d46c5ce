package spool

import (
	"time"

	"bsmtpd/mail"
)

// NextAccountRetry is when a customer's queue is tried again after an attempt that
// began at began: Settings.Retry later (B3), and never in the past.
func NextAccountRetry(s Settings, began, now mail.Time) mail.Time {
	return max(began.Add(s.Retry), now)
}

// OutboundBackoff is how long to wait after the n-th failed attempt to the world in a
// row: it doubles from OutboundRetryMin up to OutboundRetryMax (RFC 5321 section
// 4.5.4.1 asks for 30 minutes or more after the first hours).
func OutboundBackoff(s Settings, n int) time.Duration {
	d := s.OutboundRetryMin
	for ; n > 1 && d < s.OutboundRetryMax; n-- {
		d *= 2
	}
	return min(d, s.OutboundRetryMax)
}

// nextRetry is when a queue is due again after a failed attempt.
func nextRetry(s Settings, q *Queue, now mail.Time) mail.Time {
	if q.Name.IsOutbound() {
		return max(q.LastAttempt.Add(OutboundBackoff(s, q.Failures)), now)
	}
	return NextAccountRetry(s, q.LastAttempt, now)
}
