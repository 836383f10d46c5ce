package bounce

import (
	"context"
	"iter"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	remindEvery   = 10 * time.Minute // between two looks at all mail to the world
	remindersHour = 10               // that one sender gets in an hour: room is left for news of failures
	remindBatch   = 100              // messages of one command
)

// Reminder finds mail to the world that is late and has its senders told. Remind is called every
// now and then, by one goroutine; most calls do nothing.
type Reminder struct {
	Rows interface {
		DelayedMessages(now mail.Time, age time.Duration, err *error) iter.Seq[spool.Message]
	}
	To interface {
		WarnDelayed(ctx context.Context, c spool.WarnDelayed) (told int, err error)
	}
	Now   func() mail.Time
	After func() time.Duration // mail that waits so long is late; 0: nobody is told

	rounds
}

// rounds say when all late mail is looked at, and who has heard enough of it.
type rounds struct {
	next  mail.Time // look
	since mail.Time // the hour that told is about
	told  map[mail.Address]int
}

// begin reports whether a round is due.
func (r *rounds) begin(now mail.Time) bool {
	if now < r.next && r.next.Sub(now) <= remindEvery { // else the clock was set back
		return false
	}
	if r.told == nil || past(r.since, now) {
		r.since, r.told = now, map[mail.Address]int{}
	}
	return true
}

// tells counts a late message, and reports whether its sender is to hear of it.
func (r *rounds) tells(from mail.Address) bool {
	r.told[from]++
	return r.told[from] <= remindersHour
}

// end is for a round that began at now, in which senders have heard of so many messages.
func (r *rounds) end(now mail.Time, heard int, err error) {
	if heard == 0 { // while there are older members nobody is told, and nothing counts
		clear(r.told)
	}
	if err == nil {
		r.next = now.Add(remindEvery)
	}
}

// DelayAfter is the setting of that name.
func (s *Server) DelayAfter() time.Duration { return s.config().After }

// Remind is one turn. What it had no time for is done by the next.
func (r *Reminder) Remind(ctx context.Context) error {
	now, age := r.Now(), r.After()
	if age == 0 || !r.begin(now) {
		return nil
	}
	var c spool.WarnDelayed
	var err error
	heard := 0
	send := func() error {
		n, err := r.To.WarnDelayed(ctx, c)
		heard, c = heard+n, spool.WarnDelayed{}
		return err
	}
	for msg := range r.Rows.DelayedMessages(now, age, &err) {
		it := spool.Item{Queue: msg.Queue, ID: msg.ID}
		if r.tells(msg.From) {
			c.Warn = append(c.Warn, it)
		} else {
			c.Suppress = append(c.Suppress, it)
		}
		if len(c.Warn)+len(c.Suppress) == remindBatch {
			if err := send(); err != nil {
				return err
			}
		}
	}
	if err == nil && len(c.Warn)+len(c.Suppress) > 0 {
		err = send()
	}
	r.end(now, heard, err)
	return err
}
