package bounce

import (
	"context"
	"iter"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	scanInterval       = 10 * time.Minute // time between scans for delayed mail
	maxWarningsPerHour = 10               // per sender; leaves part of Config.PerSender for bounces
	scanBatchSize      = 100              // messages per command
)

// DelayWarner finds delayed outbound mail and requests delay warnings for its senders. One goroutine must call
// RunOnce periodically; most calls do nothing.
// Each scan starts at the oldest message of each queue, so it also finds mail that was on hold during an earlier one.
type DelayWarner struct {
	State interface {
		DelayedMessages(now mail.Time, age time.Duration, err *error) iter.Seq[spool.Message]
	}
	Proposer interface {
		WarnDelayed(ctx context.Context, c spool.WarnDelayed) (warned int, err error)
	}
	Now    func() mail.Time
	Config func() Config

	scanState
}

// scanState schedules the scans for delayed mail and counts the warnings and bounces per sender.
type scanState struct {
	nextScan        mail.Time
	windowStart     mail.Time // start of the hour that the counts cover
	warned, bounced map[mail.Address]int
}

// beginScan reports whether a scan is due. If so, it resets the counts once their hour has passed.
func (s *scanState) beginScan(now mail.Time) bool {
	if now < s.nextScan && s.nextScan.Sub(now) <= scanInterval { // a longer wait means that the clock was set back
		return false
	}
	if s.warned == nil || windowExpired(s.windowStart, now) {
		s.windowStart = now
		s.warned = map[mail.Address]int{}
		s.bounced = map[mail.Address]int{}
	}
	return true
}

// allowWarning counts a delayed message and reports whether its sender is within the hourly warning limit.
func (s *scanState) allowWarning(from mail.Address) bool {
	s.warned[from]++
	return s.warned[from] <= maxWarningsPerHour
}

// endScan finishes a scan that started at now. After an error, the scan stays due.
func (s *scanState) endScan(now mail.Time, err error) {
	if err == nil {
		s.nextScan = now.Add(scanInterval)
	}
}

// RunOnce scans for delayed mail if a scan is due. If it is interrupted, the next call does the remaining work.
func (w *DelayWarner) RunOnce(ctx context.Context) error {
	now, age := w.Now(), w.Config().DelayWarningTime
	if age == 0 || !w.beginScan(now) {
		return nil
	}
	var c spool.WarnDelayed
	var err error
	flush := func() error {
		_, err := w.Proposer.WarnDelayed(ctx, c)
		c = spool.WarnDelayed{}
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
	w.endScan(now, err)
	return err
}
