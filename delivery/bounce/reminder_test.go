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

// slow is mail to the world that waits, and what is said about it.
type slow struct {
	now   mail.Time
	mail  []spool.Message
	looks int
	told  map[mail.Address]int
	quiet int
	fails error
	older bool // a member knows no such news
}

func (s *slow) DelayedMessages(now mail.Time, age time.Duration, _ *error) iter.Seq[spool.Message] {
	s.looks++
	return func(yield func(spool.Message) bool) {
		for _, m := range s.mail {
			if now.Sub(m.Arrived) >= age && !m.DelayWarned && !yield(m) {
				return
			}
		}
	}
}

// tells is what takes the command.
type tells struct{ *slow }

func (s tells) WarnDelayed(_ context.Context, c spool.WarnDelayed) (int, error) {
	if s.fails != nil {
		return 0, s.fails
	}
	if s.older {
		return 0, nil
	}
	mark := func(it spool.Item) mail.Address {
		for i := range s.mail {
			if s.mail[i].ID == it.ID {
				s.mail[i].DelayWarned = true
				return s.mail[i].From
			}
		}
		return ""
	}
	for _, it := range c.Warn {
		s.told[mark(it)]++
	}
	for _, it := range c.Suppress {
		mark(it)
		s.quiet++
	}
	return len(c.Warn), nil
}

func newSlow(age *time.Duration) (*slow, *Reminder) {
	s := &slow{now: noon, told: map[mail.Address]int{}}
	return s, &Reminder{Rows: s, To: tells{s}, Now: func() mail.Time { return s.now }, After: func() time.Duration { return *age }}
}

func (s *slow) waits(n int, from mail.Address) {
	for range n {
		s.mail = append(s.mail, spool.Message{ID: mail.NewID(uint64(len(s.mail)+1), 0), Queue: "out/example.org", From: from, Arrived: s.now})
	}
}

// A newsletter to a thousand dead addresses must not bring its sender a thousand letters, nor keep
// others from hearing.
func TestSendersHearOfDelaysWithinBounds(t *testing.T) {
	age := 4 * time.Hour
	s, r := newSlow(&age)
	s.waits(1000, "news@klant.example")
	s.waits(2, "els@klant.example")
	for range 5 * 60 { // minutes
		if err := r.Remind(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.now = s.now.Add(time.Minute)
	}
	if got := fmt.Sprint(s.told); got != "map[els@klant.example:2 news@klant.example:10]" || s.quiet != 990 {
		t.Errorf("told are %s, %d are not", got, s.quiet)
	}
	if s.looks != 30 {
		t.Errorf("all mail was looked at %d times in five hours; every ten minutes is enough", s.looks)
	}
	age = 0
	s.waits(1, "piet@klant.example")
	s.now = s.now.Add(24 * time.Hour)
	if err := r.Remind(t.Context()); err != nil || s.told["piet@klant.example"] != 0 {
		t.Errorf("piet was told, though nobody is to be: %v", err)
	}
}

func TestNewsOfADelayIsTriedAgainSoon(t *testing.T) {
	age := time.Hour
	s, r := newSlow(&age)
	s.waits(1, "els@klant.example")
	s.now = s.now.Add(time.Hour)
	s.fails = errors.New("no leader")
	if err := r.Remind(t.Context()); !errors.Is(err, s.fails) {
		t.Error(err)
	}
	s.fails = nil
	s.now = s.now.Add(30 * time.Second)
	if err := r.Remind(t.Context()); err != nil || s.told["els@klant.example"] != 1 {
		t.Errorf("told are %v, %v", s.told, err)
	}
}

// Before all nodes are new nobody is told. Then everybody is, however long the upgrade took.
func TestNewsOfADelayWaitsForTheUpgrade(t *testing.T) {
	age := time.Hour
	s, r := newSlow(&age)
	s.waits(5, "els@klant.example")
	s.older = true
	s.now = s.now.Add(time.Hour)
	for range 50 {
		if err := r.Remind(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.now = s.now.Add(time.Minute)
	}
	s.older = false
	if err := r.Remind(t.Context()); err != nil || s.told["els@klant.example"] != 5 || s.quiet != 0 {
		t.Errorf("told are %v, %d are not: %v", s.told, s.quiet, err)
	}
}

// News of a delay is none an hour later, so it never waits for the sender's next hour.
func TestNewsOfADelayDoesNotWaitBehindOthers(t *testing.T) {
	restrained(t, 2, func(t *testing.T, w *world) {
		for i := range 3 {
			w.fails(i+1, "els@example.org", "jansen")
		}
		w.mu.Lock()
		o := owed(func(o *spool.PendingDSN) { o.From, o.Created = "els@example.org", mail.At(time.Now()) })
		o.Key, o.To[0].Action = spool.DSNKey{ID: mail.NewID(9, 0), Queue: "out/example.org", Seq: 100}, spool.NotifyDelayed
		w.rows = append(w.rows, o)
		w.mu.Unlock()
		w.s.Wake()
		time.Sleep(10 * time.Minute)
		if told, dropped := w.count(); told != 2 || dropped != 1 || w.Left() != 1 {
			t.Errorf("%d were told, %d dropped, %d wait", told, dropped, w.Left())
		}
	})
}
