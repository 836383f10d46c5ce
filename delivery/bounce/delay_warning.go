package bounce

import (
	"context"
	"iter"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	scanInterval       = 10 * time.Minute // between two looks at all mail to the world
	maxWarningsPerHour = 10               // that one sender gets in an hour: room is left for news of failures
	scanBatchSize      = 100              // messages of one command
)

// DelayWarner finds mail to the world that is late and has its senders told. Remind is called every
// now and then, by one goroutine; most calls do nothing.
type DelayWarner struct {
	State interface {
		DelayedMessages(now mail.Time, age time.Duration, err *error) iter.Seq[spool.Message]
	}
	Proposer interface {
		WarnDelayed(ctx context.Context, c spool.WarnDelayed) (warned int, err error)
	}
	Now        func() mail.Time
	DelayAfter func() time.Duration // mail that waits so long is late; 0: nobody is told

	scanState
}

// scanState say when all late mail is looked at, and who has heard enough of it.
type scanState struct {
	nextScan    mail.Time // look
	windowStart mail.Time // the hour that told is about
	warned      map[mail.Address]int
}

// beginScan reports whether a round is due.
func (s *scanState) beginScan(now mail.Time) bool {
	if now < s.nextScan && s.nextScan.Sub(now) <= scanInterval { // else the clock was set back
		return false
	}
	if s.warned == nil || windowExpired(s.windowStart, now) {
		s.windowStart, s.warned = now, map[mail.Address]int{}
	}
	return true
}

// allowWarning counts a late message, and reports whether its sender is to hear of it.
func (s *scanState) allowWarning(from mail.Address) bool {
	s.warned[from]++
	return s.warned[from] <= maxWarningsPerHour
}

// endScan is for a round that began at now, in which senders have heard of so many messages.
func (s *scanState) endScan(now mail.Time, warned int, err error) {
	if warned == 0 { // while there are older members nobody is told, and nothing counts
		clear(s.warned)
	}
	if err == nil {
		s.nextScan = now.Add(scanInterval)
	}
}

// DelayAfter is the setting of that name.
func (s *Server) DelayAfter() time.Duration { return s.config().DelayAfter }

// RunOnce is one turn. What it had no time for is done by the next.
func (w *DelayWarner) RunOnce(ctx context.Context) error {
	now, age := w.Now(), w.DelayAfter()
	if age == 0 || !w.beginScan(now) {
		return nil
	}
	var c spool.WarnDelayed
	var err error
	warned := 0
	flush := func() error {
		n, err := w.Proposer.WarnDelayed(ctx, c)
		warned, c = warned+n, spool.WarnDelayed{}
		return err
	}
	for msg := range w.State.DelayedMessages(now, age, &err) {
		it := spool.Item{Queue: msg.Queue, ID: msg.ID}
		if w.allowWarning(msg.From) {
			c.Warn = append(c.Warn, it)
		} else {
			c.Suppress = append(c.Suppress, it)
		}
		if len(c.Warn)+len(c.Suppress) == scanBatchSize {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	if err == nil && len(c.Warn)+len(c.Suppress) > 0 {
		err = flush()
	}
	w.endScan(now, warned, err)
	return err
}
