package bounce

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// expiredSpool is a fake spool of messages that have exceeded their queue lifetime, with the pending DSNs of those
// already bounced.
type expiredSpool struct {
	now      mail.Time
	messages []spool.AgingMessage
	pending  []spool.PendingDSN
	bounced  map[mail.Address]int
}

func newExpiredSpool() *expiredSpool {
	return &expiredSpool{now: noon, bounced: map[mail.Address]int{}}
}

func (s *expiredSpool) add(n int, msg spool.Message) {
	for range n {
		msg.ID, msg.To = mail.NewID(uint64(len(s.messages)+1), 0), []spool.Recipient{{Address: "x@a.example"}}
		s.messages = append(s.messages, spool.AgingMessage{Message: msg, Expired: true})
	}
}

func (s *expiredSpool) AgingMessages(mail.Time, *error) iter.Seq[spool.AgingMessage] {
	return slices.Values(slices.Clone(s.messages))
}

func (s *expiredSpool) PendingDSNs(spool.DSNKey, int) ([]spool.PendingDSN, error) {
	return s.pending, nil
}

func (s *expiredSpool) EnforceLifetimes(_ context.Context, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	s.messages = slices.DeleteFunc(s.messages, func(m spool.AgingMessage) bool {
		bounced := slices.Contains(c.Bounce, spool.Item{ID: m.ID})
		if bounced {
			s.bounced[m.From]++
		}
		if bounced && !m.From.IsNull() {
			s.pending = append(s.pending, spool.PendingDSN{From: m.From, Size: m.Size})
		}
		return bounced
	})
	return spool.EnforceResult{Bounced: c.Bounce}, nil
}

// newLeader creates a LifetimeEnforcer with no prior state, and returns a function that runs one scan.
func (s *expiredSpool) newLeader(t *testing.T) (scan func()) {
	a := &LifetimeEnforcer{State: s, Proposer: s, Now: func() mail.Time { return s.now }, Config: func() Config { return Config{PerSender: 30} }, Log: slog.New(slog.DiscardHandler)}
	return func() {
		if err := a.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.now = s.now.Add(scanInterval)
	}
}

func TestExpiredMailBouncesWithinDSNRateLimit(t *testing.T) {
	s := newExpiredSpool()
	s.add(200, spool.Message{From: "news@example.org"})
	s.add(200, spool.Message{})
	s.add(2, spool.Message{From: "els@example.org"})
	scan := s.newLeader(t)
	for range 2 * time.Hour / scanInterval {
		scan()
		s.pending = nil
	}
	if s.bounced["news@example.org"] != 40 || s.bounced[""] != 200 || s.bounced["els@example.org"] != 2 {
		t.Errorf("bounces per sender after two hours: %v", s.bounced)
	}
}

func TestNewLeaderCountsPendingDSNs(t *testing.T) {
	s := newExpiredSpool()
	s.add(200, spool.Message{From: "news@example.org"})
	s.add(20, spool.Message{From: "films@example.org", Size: 50 << 20})
	for range 3 {
		s.newLeader(t)()
	}
	if s.bounced["news@example.org"] != 20 || s.bounced["films@example.org"] != 2 {
		t.Errorf("bounces per sender: %v", s.bounced)
	}
}

func TestExpiredSpamDoesNotBounce(t *testing.T) {
	s := newExpiredSpool()
	s.add(1, spool.Message{From: "forged@example.org", PrependHeaders: policy.SpamFlag})
	if s.newLeader(t)(); len(s.messages) != 1 {
		t.Errorf("back went: %v", s.bounced)
	}
}
