package etrn

import (
	"context"
	"time"

	"bsmtpd/internal/limit"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits on the wake-up messages with which one customer triggers the queues of other accounts, on each node.
const (
	wakeBurst    = 10
	wakeInterval = time.Minute // time in which a customer regains one wake-up
)

// Wake triggers delivery of login's queue, in which the customer sender has just stored a message (guarantee B7). It
// does nothing unless the queue is failing, because otherwise the new message triggers delivery.
//
// The sender of a message to another account is rate-limited. Such a message also leaves a running session alone,
// because a trigger would shorten the session's timeouts.
func (s *Service) Wake(ctx context.Context, sender, login mail.Login) {
	q, _, err := s.Spool.Queue(spool.AccountQueue(login))
	switch {
	case err == nil && !q.Failing:
	case sender == login:
		s.requestDelivery(ctx, login, spool.CauseWakeup)
	case err != nil || q.Claim != nil:
	case s.wakeups.Take(sender, limit.Rate{Burst: wakeBurst, Window: wakeBurst * wakeInterval}, s.Now()) == 0:
		s.requestDelivery(ctx, login, spool.CauseWakeup)
	default:
		s.requests.WithLabelValues(spool.CauseWakeup.String(), "limited").Inc()
	}
}
