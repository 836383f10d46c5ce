package session

import (
	"context"
	"sync"
	"time"

	"bsmtpd/spool"
)

// control holds the signals that stop or abort the goroutines of a session.
type control struct {
	ctx    context.Context // canceling it closes all connections immediately
	cancel context.CancelCauseFunc
	stop   chan struct{} // closed when no further message may be started
	once   sync.Once     // closes stop

	dialCtx       context.Context // for lookups and connection attempts; canceled when stop is closed
	cancelDial    context.CancelFunc
	congested     context.Context // see smtpclient.Client.Congested
	markCongested context.CancelFunc

	limitOnce  sync.Once   // sets limitTimer
	limitTimer *time.Timer // enforces Config.SessionLimit
}

func newControl(parent context.Context) *control {
	c := &control{stop: make(chan struct{})}
	c.ctx, c.cancel = context.WithCancelCause(parent)
	c.dialCtx, c.cancelDial = context.WithCancel(c.ctx)
	c.congested, c.markCongested = context.WithCancel(context.Background())
	return c
}

// halt ends the session after the messages in flight, and cancels any connection attempts.
func (c *control) halt() { c.once.Do(func() { close(c.stop); c.cancelDial() }) }

// Halt ends the session after the messages in flight. It never blocks.
func (s *Session) Halt() { s.control.halt() }

// AbortStalled shortens the inactivity timeout of the session's connections, so that a dead one does not delay a new attempt.
func (s *Session) AbortStalled() { s.smtp.Watchdogs.AbortStalled(spool.LivenessTimeout) }

func (s *Session) isHalted() bool {
	select {
	case <-s.control.stop:
		return true
	default:
		return s.control.ctx.Err() != nil || s.reporter != nil && !s.reporter.holdsClaim()
	}
}

// Wake notifies the session of new mail in its queue, or of a changed schedule. It never blocks.
func (s *Session) Wake() { signal(s.changed) }

// signal sends on a channel of capacity 1, unless a signal is already pending.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// startTimeLimit starts the session's time limit, unless it is already running. It is not called before the first
// connection or result, because a session that was halted while connecting would be restarted immediately, forever.
func (s *Session) startTimeLimit() {
	s.control.limitOnce.Do(func() { s.control.limitTimer = time.AfterFunc(s.cfg.SessionLimit, s.control.halt) })
}

func (c *control) stopTimeLimit() {
	if c.limitTimer != nil {
		c.limitTimer.Stop()
	}
}
