package webhook

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/mail"
)

// What people and programs ask of any node.

// Bounds of calls by hand.
const (
	maxManualAttempts  = 8  // at a time on this node, and one of an account
	maxManualPerMinute = 10 // of a webhook
)

// Reader reads feeds and webhooks.
func (s *Sender) Reader() events.Reader { return s.deps.Reader }

// Ready says why no events are written and no webhooks called just now.
func (s *Sender) Ready() error { return s.deps.Ready() }

// Propose proposes a command; during a pause none but its end.
func (s *Sender) Propose(ctx context.Context, c events.Command) (events.Result, error) {
	if _, pause := c.(events.Pause); !pause {
		if err := s.deps.Ready(); err != nil {
			return events.Result{}, err
		}
	}
	return s.deps.Propose(ctx, c)
}

// Warnings are what an operator must look at.
func (s *Sender) Warnings() []string {
	if global, _, _ := s.deps.Reader.GlobalState(); global.Paused {
		return []string{"events and webhooks are paused; once all nodes are upgraded to this build, run: bsmtpd events --all --resume"}
	}
	return nil
}

// DeliverNow calls a webhook now, in whatever state it is, and notes that among its calls.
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
		return events.Attempt{}, mail.Fail(mail.Limit, fmt.Sprintf("manual webhook deliveries are limited to one at a time and %d per minute; try again shortly", maxManualPerMinute))
	}
	defer s.releaseManualSlot(h.Login)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*requestTimeout) // who hangs up has his call counted, too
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

// waiters wait for the next event of one account.
type waiters struct {
	changed chan struct{} // closed by it
	n       int
}

// Await calls look until it has found something: now, and whenever an account has news. It ends with ctx, and
// with this node.
func (s *Sender) Await(ctx context.Context, login mail.Login, poll func() (found bool)) {
	for waiting := true; waiting; {
		w := s.addWaiter(login) // first: what comes during the look is not missed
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
