package plan

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxRejectionGap is the longest time between two rejections on a route that counts as time for a repair. A longer one means
// that the server was off, or that its queue was held.
const maxRejectionGap = 48 * time.Hour

// Times records when the server of a route has accepted mail, and when it has recovered. The attempts for one smarthost share
// it, so their driver must not call Step for two of them at once.
type Times struct {
	spool.RejectionTimes
	acceptedAt memo[netip.Addr, mail.Time]
	acceptedBy netip.Addr
	last       mail.Time // see tick
}

// NewTimes continues the stored times.
func NewTimes(stored spool.RejectionTimes) *Times {
	t := &Times{RejectionTimes: stored, last: max(stored.RejectedAt, stored.AcceptedAt, stored.RecoveredAt)}
	if stored.AcceptedBy != "" {
		host, _ := netip.ParseAddr(stored.AcceptedBy) // an invalid one matches no server
		t.recordDelivery(host, stored.AcceptedAt)
	}
	return t
}

// tick returns now, or a later time if an earlier call has returned that. The rule depends on the order of replies, which can
// arrive within one microsecond.
func (t *Times) tick(now mail.Time) mail.Time {
	t.last = max(now, t.last+1)
	return t.last
}

func (t *Times) recordDelivery(host netip.Addr, at mail.Time) {
	t.acceptedAt.put(host, at)
	t.acceptedBy, t.AcceptedAt = host, at
}

// recordRejection records a rejection that leaves a copy queued.
func (t *Times) recordRejection(at mail.Time) {
	t.ResumedAt = t.resumedAt(at)
	t.RejectedAt = max(t.RejectedAt, at)
}

// resumedAt returns rejection.Case.ResumedAt for a rejection at the given time.
func (t *Times) resumedAt(at mail.Time) mail.Time {
	if t.RejectedAt != 0 && at.Sub(t.RejectedAt) > maxRejectionGap {
		return at
	}
	return t.ResumedAt
}

// snapshot returns the times for the next attempt, which needs none unless rejected mail waits.
func (t *Times) snapshot() spool.RejectionTimes {
	if t.RejectedAt == 0 {
		return spool.RejectionTimes{}
	}
	s := t.RejectionTimes
	if t.acceptedBy.IsValid() {
		s.AcceptedBy = t.acceptedBy.String()
	}
	return s
}
