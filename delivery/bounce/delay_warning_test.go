package bounce

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// delayedSpool is a fake spool of outbound mail that counts delay warnings.
type delayedSpool struct {
	now        mail.Time
	messages   []spool.Message
	scans      int
	warned     map[mail.Address]int
	suppressed int
	err        error
}

func (s *delayedSpool) DelayedMessages(now mail.Time, age time.Duration, _ *error) iter.Seq[spool.Message] {
	s.scans++
	return func(yield func(spool.Message) bool) {
		for _, m := range s.messages {
			if now.Sub(m.Arrived) >= age && !m.DelayWarned && !yield(m) {
				return
			}
		}
	}
}

// fakeProposer applies spool.WarnDelayed to a delayedSpool.
type fakeProposer struct{ *delayedSpool }

func (s fakeProposer) WarnDelayed(_ context.Context, c spool.WarnDelayed) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	mark := func(it spool.Item) mail.Address {
		for i := range s.messages {
			if s.messages[i].ID == it.ID {
				s.messages[i].DelayWarned = true
				return s.messages[i].From
			}
		}
		return ""
	}
	for _, it := range c.Warn {
		s.warned[mark(it)]++
	}
	for _, it := range c.Suppress {
		mark(it)
		s.suppressed++
	}
	return len(c.Warn), nil
}

func newDelayedSpool(age *time.Duration) (*delayedSpool, *DelayWarner) {
	s := &delayedSpool{now: noon, warned: map[mail.Address]int{}}
	return s, &DelayWarner{State: s, Proposer: fakeProposer{s}, Now: func() mail.Time { return s.now },
		Config: func() Config { return Config{DelayWarningTime: *age} }}
}

func (s *delayedSpool) add(n int, from mail.Address) {
	for range n {
		s.messages = append(s.messages, spool.Message{ID: mail.NewID(uint64(len(s.messages)+1), 0), Queue: "out/example.org", From: from, Arrived: s.now})
	}
}

// A newsletter to 1,000 unreachable addresses must not cause 1,000 warnings or suppress those for other senders.
func TestDelayWarningsAreLimitedPerSender(t *testing.T) {
	age := 4 * time.Hour
	s, warner := newDelayedSpool(&age)
	s.add(1000, "news@klant.example")
	s.add(2, "els@klant.example")
	for range 5 * 60 { // minutes
		if err := warner.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.now = s.now.Add(time.Minute)
	}
	if got := fmt.Sprint(s.warned); got != "map[els@klant.example:2 news@klant.example:10]" || s.suppressed != 990 {
		t.Errorf("warnings sent: %s, suppressed: %d", got, s.suppressed)
	}
	if s.scans != 30 {
		t.Errorf("%d scans in five hours, want one every ten minutes", s.scans)
	}
	age = 0
	s.add(1, "piet@klant.example")
	s.now = s.now.Add(24 * time.Hour)
	if err := warner.RunOnce(t.Context()); err != nil || s.warned["piet@klant.example"] != 0 {
		t.Errorf("piet was notified although warnings are off: %v", err)
	}
}

func TestDelayWarningIsRetriedSoon(t *testing.T) {
	age := time.Hour
	s, warner := newDelayedSpool(&age)
	s.add(1, "els@klant.example")
	s.now = s.now.Add(time.Hour)
	s.err = errors.New("no leader")
	if err := warner.RunOnce(t.Context()); !errors.Is(err, s.err) {
		t.Error(err)
	}
	s.err = nil
	s.now = s.now.Add(30 * time.Second)
	if err := warner.RunOnce(t.Context()); err != nil || s.warned["els@klant.example"] != 1 {
		t.Errorf("warnings sent: %v, %v", s.warned, err)
	}
}

// A delay warning would be outdated an hour later, so it never waits for the sender's next window.
func TestRateLimitedDelayWarningIsDiscarded(t *testing.T) {
	withRateLimit(t, 2, func(t *testing.T, f *fixture) {
		for i := range 3 {
			f.addFailure(i+1, "els@example.org", "jansen")
		}
		f.mu.Lock()
		dsn := pendingDSN(func(dsn *spool.PendingDSN) { dsn.From, dsn.Created = "els@example.org", mail.At(time.Now()) })
		dsn.Key, dsn.To[0].Action = spool.DSNKey{ID: mail.NewID(9, 0), Queue: "out/example.org", Seq: 100}, spool.NotifyDelayed
		f.pending = append(f.pending, dsn)
		f.mu.Unlock()
		f.server.Wake()
		time.Sleep(10 * time.Minute)
		if sent, dropped := f.counts(); sent != 2 || dropped != 1 || f.NumPending() != 1 {
			t.Errorf("%d DSNs sent, %d dropped, %d pending", sent, dropped, f.NumPending())
		}
	})
}
