package session

import (
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	// maxRouteHosts limits the hosts of one route whose last delivery is remembered.
	maxRouteHosts = 64
	// maxRejectionGap is the longest time between two rejections on a route that counts as time for a repair. A longer one
	// means that the server was off, or that its queue was held.
	maxRejectionGap = 48 * time.Hour
)

// routeTimes records when the server of a route has accepted mail, and when it has recovered.
type routeTimes struct {
	mu         sync.Mutex // guards what follows
	stored     spool.RejectionTimes
	acceptedAt map[netip.Addr]mail.Time // in addition to stored.AcceptedAt
	acceptedBy netip.Addr
	last       mail.Time // see tick
}

func (t *routeTimes) init(stored spool.RejectionTimes) {
	t.stored = stored
	t.last = max(stored.RejectedAt, stored.AcceptedAt, stored.RecoveredAt)
	if host, err := netip.ParseAddr(stored.AcceptedBy); err == nil {
		t.acceptedBy = host
		t.acceptedAt = map[netip.Addr]mail.Time{host: stored.AcceptedAt}
	}
}

// tick returns now, or a later time if an earlier call has returned that. The rule depends on the order of replies, which
// can arrive within one microsecond.
func (t *routeTimes) tick(now mail.Time) mail.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = max(now, t.last+1)
	return t.last
}

// update calls f with the stored times.
func (t *routeTimes) update(f func(*spool.RejectionTimes)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(&t.stored)
}

// recordDelivery records that a host has accepted mail.
func (t *routeTimes) recordDelivery(host netip.Addr, at mail.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.acceptedAt == nil || len(t.acceptedAt) >= maxRouteHosts {
		t.acceptedAt = map[netip.Addr]mail.Time{}
	}
	t.acceptedAt[host] = at
	t.acceptedBy = host
	t.stored.AcceptedAt = at
}

// recordRejection records a rejection that leaves a copy queued.
func (t *routeTimes) recordRejection(at mail.Time) {
	resumedAt := t.resumedAt(at)
	t.update(func(s *spool.RejectionTimes) {
		s.RejectedAt = max(s.RejectedAt, at)
		s.ResumedAt = max(s.ResumedAt, resumedAt)
	})
}

// resumedAt returns rejection.Case.ResumedAt for a rejection at the given time.
func (t *routeTimes) resumedAt(at mail.Time) mail.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stored.RejectedAt != 0 && at.Sub(t.stored.RejectedAt) > maxRejectionGap {
		return at
	}
	return t.stored.ResumedAt
}

// lastDelivery returns when a host last accepted mail, or 0. The zero host stands for the last one that did.
func (t *routeTimes) lastDelivery(host netip.Addr) mail.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !host.IsValid() {
		host = t.acceptedBy
	}
	return t.acceptedAt[host]
}

func (t *routeTimes) recoveredAt() mail.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stored.RecoveredAt
}

// hasRejectedMail reports whether rejected mail may wait for the route.
func (t *routeTimes) hasRejectedMail() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stored.RejectedAt != 0
}

// snapshot returns the times for the next attempt, which needs none unless rejected mail waits.
func (t *routeTimes) snapshot() spool.RejectionTimes {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stored.RejectedAt == 0 {
		return spool.RejectionTimes{}
	}
	s := t.stored
	if t.acceptedBy.IsValid() {
		s.AcceptedBy = t.acceptedBy.String()
	}
	return s
}

// Smarthosts holds a node's times for each smarthost. They are not stored with a queue, because a smarthost serves the
// queues of all domains, and most of those have no other mail.
type Smarthosts struct {
	mu    sync.Mutex // guards times
	times map[string]*routeTimes
}

func (s *Smarthosts) timesOf(route string, now mail.Time) *routeTimes {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.times[route]
	if t != nil {
		return t
	}
	// The smarthost may be new, or may have recovered before this node started.
	t = new(routeTimes)
	t.init(spool.RejectionTimes{RecoveredAt: now})
	if s.times == nil {
		s.times = map[string]*routeTimes{}
	}
	s.times[route] = t
	return t
}
