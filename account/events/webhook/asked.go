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
	maxTrials       = 8  // at a time on this node, and one of an account
	trialsPerMinute = 10 // of a webhook
)

// Rows reads feeds and webhooks.
func (s *Sender) Rows() events.Reader { return s.d.Rows }

// Ready says why no events are written and no webhooks called just now.
func (s *Sender) Ready() error { return s.d.Ready() }

// Do proposes a command; during a pause none but its end.
func (s *Sender) Do(ctx context.Context, c events.Command) (events.Done, error) {
	if _, pause := c.(events.Pause); !pause {
		if err := s.d.Ready(); err != nil {
			return events.Done{}, err
		}
	}
	return s.d.Do(ctx, c)
}

// Warnings are what an operator must look at.
func (s *Sender) Warnings() []string {
	if all, _, _ := s.d.Rows.All(); all.Paused {
		return []string{"events and webhooks are paused; once all nodes are upgraded to this build, run: bsmtpd events --all --resume"}
	}
	return nil
}

// Try calls a webhook now, in whatever state it is, and notes that among its calls.
func (s *Sender) Try(ctx context.Context, h *events.Hook, e *events.Event, by string) (events.Call, error) {
	if err := s.d.Ready(); err != nil {
		return events.Call{}, err
	}
	before, err := s.d.Rows.Calls(h)
	if err != nil {
		return events.Call{}, err
	}
	lately := 0
	for _, c := range before {
		if c.By != "" && s.d.Now().Sub(c.At) < time.Minute {
			lately++
		}
	}
	if lately >= trialsPerMinute || !s.beginTrial(h.Login) {
		return events.Call{}, mail.Fail(mail.Limit, fmt.Sprintf("manual webhook deliveries are limited to one at a time and %d per minute; try again shortly", trialsPerMinute))
	}
	defer s.endTrial(h.Login)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*patience) // who hangs up has his call counted, too
	defer cancel()
	c, err := s.call(ctx, h, e)
	if err == nil {
		c.By = by
		_, err = s.Do(ctx, events.Tried{Hook: h.Which(), Call: c})
	}
	return c, err
}

func (s *Sender) beginTrial(login mail.Login) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.trials[login] || len(s.trials) >= maxTrials {
		return false
	}
	s.trials[login] = true
	return true
}

func (s *Sender) endTrial(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.trials, login)
}

// waiters wait for the next event of one account.
type waiters struct {
	news chan struct{} // closed by it
	n    int
}

// Await calls look until it has found something: now, and whenever an account has news. It ends with ctx, and
// with this node.
func (s *Sender) Await(ctx context.Context, login mail.Login, look func() (found bool)) {
	for again := true; again; {
		w := s.join(login) // first: what comes during the look is not missed
		if again = !look(); again {
			select {
			case <-w.news:
			case <-ctx.Done():
				again = false
			case <-s.ended:
				again = false
			}
		}
		s.leave(login, w)
	}
}

func (s *Sender) join(login mail.Login) *waiters {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.waiting[login]
	if w == nil {
		w = &waiters{news: make(chan struct{})}
		s.waiting[login] = w
	}
	w.n++
	return w
}

func (s *Sender) leave(login mail.Login, w *waiters) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.n--; w.n == 0 && s.waiting[login] == w {
		delete(s.waiting, login)
	}
}
