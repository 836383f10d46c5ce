package session

import (
	"context"
	"slices"
	"time"

	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

// stopDelay is how long a stopping session waits for its transfers before it resumes delivery on the other routes.
const stopDelay = 5 * time.Second

// control holds the signals that stop or abort the goroutines of a session, or of one attempt.
type control struct {
	ctx    context.Context // canceling it closes all connections immediately
	cancel context.CancelCauseFunc

	// dialCtx is for lookups and connection attempts. Once it is canceled, no further message may be started.
	dialCtx     context.Context
	halt        context.CancelFunc // ends the session after the messages in flight
	haltAttempt context.CancelFunc // does so only for the attempts that share this control
}

func newControl(parent context.Context) *control {
	c := &control{}
	c.ctx, c.cancel = context.WithCancelCause(parent)
	c.dialCtx, c.halt = context.WithCancel(c.ctx)
	c.haltAttempt = c.halt
	return c
}

// forAttempt returns the control for an attempt that can end before its session. The caller must cancel it.
func (c *control) forAttempt() *control {
	ctx, cancel := context.WithCancelCause(c.ctx)
	dialCtx, haltAttempt := context.WithCancel(c.dialCtx)
	cancelBoth := func(cause error) {
		haltAttempt()
		cancel(cause)
	}
	return &control{ctx: ctx, cancel: cancelBoth, dialCtx: dialCtx, halt: c.halt, haltAttempt: haltAttempt}
}

func (c *control) halted() <-chan struct{} { return c.dialCtx.Done() }

func (c *control) isHalted() bool { return c.dialCtx.Err() != nil }

// Halt ends the session after the messages in flight. It never blocks.
func (s *Session) Halt() { s.control.halt() }

// Stop is like Halt, but a long transfer on one route does not delay the others, unless the queue is held or suspended.
func (s *Session) Stop() {
	if !s.routeSet.canStopRoutes.Load() || s.isQueueStopped() {
		s.Halt()
	}
	concurrent.Signal(s.stops)
}

// rerouteInterval is how often an attempt that is sending mail checks whether its routes have changed.
const rerouteInterval = time.Second

// stopIfRerouted stops the session after a change of route, so that the rest of a backlog uses the new one.
func (a *attempt) stopIfRerouted() {
	if time.Since(a.routesCheckedAt) < rerouteInterval {
		return
	}
	a.routesCheckedAt = time.Now()
	if a.path.routes != nil && !a.path.isATRN() && a.path.routes.isStale() {
		a.Stop()
	}
}

// isQueueStopped reports whether the queue is held or suspended, or cannot be read.
func (s *Session) isQueueStopped() bool {
	q, _, err := s.State.Queue(s.queue)
	if err != nil || q.Hold != nil {
		return true
	}
	suspension, err := s.State.ActiveSuspension(s.queue, s.Now())
	return err != nil || suspension != nil
}

// continueStopping halts the running attempts of a stopping session, and lets the next checkpoint resume the other
// routes if one takes longer than stopDelay. It halts the session when those attempts have ended, because two busy routes
// could otherwise keep it open forever.
func (rs *routeSet) continueStopping() {
	isHalted := func(r *route) bool { return r.attempt.control.isHalted() }
	if !rs.isStopping || slices.ContainsFunc(rs.running, isHalted) {
		return
	}
	if len(rs.running) == 0 || rs.hasHaltedAttempts {
		rs.Halt()
		return
	}
	rs.hasHaltedAttempts = true
	for _, r := range rs.running {
		r.attempt.control.haltAttempt()
	}
	rs.nextCheckpoint = time.After(stopDelay)
}

// AbortStalled shortens the inactivity timeout of the session's connections, so that a dead one does not delay a new attempt.
func (s *Session) AbortStalled() { s.smtp.Watchdogs.AbortStalled(spool.LivenessTimeout) }

func (s *Session) isHalted() bool {
	lostClaim := s.reporter != nil && !s.reporter.holdsClaim()
	return lostClaim || s.control.isHalted()
}

func (e *env) isHalted() bool { return e.control.isHalted() || e.Session.isHalted() }

// Wake notifies the session of new mail in its queue, or of a changed schedule. It never blocks.
func (s *Session) Wake() { concurrent.Signal(s.changed) }
