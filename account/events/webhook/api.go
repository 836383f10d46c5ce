package webhook

import (
	"context"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/mail"
)

// This file contains the methods that the API calls, which work on any node.

// Limits on manual deliveries.
const (
	maxManualAttempts  = 8  // concurrent on this node; each account is limited to one
	maxManualPerMinute = 10 // per webhook
)

// Reader returns the reader for feeds and webhooks.
func (s *Sender) Reader() events.Reader { return s.deps.Reader }

// Ready returns an error if events are currently not recorded or delivered.
func (s *Sender) Ready() error { return s.deps.Ready() }

// Propose proposes a command. While Ready fails, it accepts only events.Pause, so that a pause can be ended.
func (s *Sender) Propose(ctx context.Context, c events.Command) (events.Result, error) {
	if _, pause := c.(events.Pause); !pause {
		if err := s.deps.Ready(); err != nil {
			return events.Result{}, err
		}
	}
	return s.deps.Propose(ctx, c)
}

// Warnings returns a warning for the operator if events are paused.
func (s *Sender) Warnings() []string {
	if global, _, _ := s.deps.Reader.GlobalState(); global.Paused {
		return []string{"events and webhooks are paused; once all nodes are upgraded to this build, run: bsmtpd events --all --resume"}
	}
	return nil
}

// DeliverNow sends an event to a webhook immediately, regardless of the webhook's state, and records the attempt.
func (s *Sender) DeliverNow(ctx context.Context, h *events.Hook, e *events.Event, by string) (events.Attempt, error) {
	if err := s.deps.Ready(); err != nil {
		return events.Attempt{}, err
	}
	attempts, err := s.deps.Reader.Attempts(h)
	if err != nil {
		return events.Attempt{}, err
	}
	recent := 0
	for _, attempt := range attempts {
		if attempt.By != "" && s.deps.Now().Sub(attempt.At) < time.Minute {
			recent++
		}
	}
	if recent >= maxManualPerMinute || !s.acquireManualSlot(h.Login) {
		return events.Attempt{}, mail.Failf(mail.Limit, "manual webhook deliveries are limited to one at a time and %d per minute; try again shortly", maxManualPerMinute)
	}
	defer s.releaseManualSlot(h.Login)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*requestTimeout) // count the attempt even if the caller disconnects
	defer cancel()
	attempt, err := s.deliver(ctx, h, e)
	if err == nil {
		attempt.By = by
		_, err = s.Propose(ctx, events.RecordManualAttempt{Hook: h.ID(), Attempt: attempt})
	}
	return attempt, err
}

func (s *Sender) acquireManualSlot(login mail.Login) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.manualActive[login] || len(s.manualActive) >= maxManualAttempts {
		return false
	}
	s.manualActive[login] = true
	return true
}

func (s *Sender) releaseManualSlot(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.manualActive, login)
}

// waiters represents the Await calls that are waiting for one account.
type waiters struct {
	changed chan struct{} // closed by Notify
	n       int
}

// Await calls poll immediately and after each change to the account's feed, until poll returns true, ctx is done or
// the Sender stops.
func (s *Sender) Await(ctx context.Context, login mail.Login, poll func() (found bool)) {
	for waiting := true; waiting; {
		w := s.addWaiter(login) // register first, so that an event during poll is not missed
		if waiting = !poll(); waiting {
			select {
			case <-w.changed:
			case <-ctx.Done():
				waiting = false
			case <-s.done:
				waiting = false
			}
		}
		s.removeWaiter(login, w)
	}
}

func (s *Sender) addWaiter(login mail.Login) *waiters {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.waiters[login]
	if w == nil {
		w = &waiters{changed: make(chan struct{})}
		s.waiters[login] = w
	}
	w.n++
	return w
}

func (s *Sender) removeWaiter(login mail.Login, w *waiters) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.n--; w.n == 0 && s.waiters[login] == w {
		delete(s.waiters, login)
	}
}
