package webhook

import (
	"context"
	"errors"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Bounds of a stretch: the calls to one webhook that share a command. Who dies has at most one stretch sent twice.
const (
	stretchCalls = 200
	stretchTime  = 2 * time.Second  // no call is begun after it
	apart        = time.Second      // from one that has left nothing to the next, so that more come together
	unwantedFor  = time.Minute      // events that a webhook does not want are worth a command when they are so old
	slow         = 2 * time.Second  // of a call
	afterTrouble = 5 * time.Second  // of ours
	lastReport   = 2 * time.Second  // is waited for when the lead is lost
	rest         = time.Duration(0) // nothing is left to do
)

// work serves one webhook until it has got all, or has ended. Each has a worker of its own, so none waits for another.
func (s *Sender) work(ctx context.Context, w events.Which, hint chan struct{}) {
	for ctx.Err() == nil {
		wait, err := s.turn(ctx, w)
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, mail.ErrEnding) {
				s.d.Log.Warn("cannot process webhook; will retry", "account", w.Login, "webhook", w.Number, "error", err)
			}
			host.Sleep(ctx, afterTrouble)
			continue
		}
		if wait == rest {
			if s.retire(w, hint) {
				return
			}
			continue
		}
		select {
		case <-ctx.Done():
		case <-hint: // it may have been resumed
		case <-time.After(min(wait, lookEach)):
		}
	}
	for !s.retire(w, hint) {
	}
}

// retire ends a worker, unless there is news.
func (s *Sender) retire(w events.Which, hint chan struct{}) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-hint:
		return false
	default:
		delete(s.workers, w)
		return true
	}
}

// turn does what a webhook's rows ask for now, and says when to look again.
func (s *Sender) turn(ctx context.Context, w events.Which) (wait time.Duration, err error) {
	const atOnce = time.Nanosecond
	_, h, err := s.d.Rows.Find(w)
	switch now := s.d.Now(); {
	case err != nil && mail.KindOf(err) != mail.NotFound && mail.KindOf(err) != mail.Broken:
		return 0, err
	case err != nil || s.d.Ready() != nil: // nothing could be noted, and all would be sent again and again
		return rest, nil
	case h.Owed:
		return rest, news(s.d.Tell(ctx, h))
	case h.Stopped != "":
		return rest, nil
	case h.Due > now:
		return h.Due.Sub(now), nil
	}
	places := s.well
	if h.Failures > 0 || h.Last.Took >= slow {
		places = s.ailing
	}
	select {
	case places <- struct{}{}:
	case <-ctx.Done():
		return rest, nil
	}
	report, more, err := s.stretch(ctx, w)
	<-places
	if report == nil {
		return rest, news(err)
	}
	if err := errors.Join(err, s.report(ctx, report)); err != nil {
		return 0, err
	}
	if !more {
		host.Sleep(ctx, apart)
	}
	return atOnce, nil
}

// stretch makes the next calls, up to one that fails. No report: nothing is worth one.
func (s *Sender) stretch(ctx context.Context, w events.Which) (r *events.Report, more bool, err error) {
	_, h, err := s.d.Rows.Find(w) // anew, and so Ready: the wait for a place may have been long
	if err != nil || h.Stopped != "" || s.d.Ready() != nil {
		return nil, false, err
	}
	f, err := s.d.Rows.Feed(w.Login) // after it, so that it knows its place
	if err != nil {
		return nil, false, err
	}
	p, err := s.d.Rows.Read(f, h.At, h.Kinds, stretchCalls)
	if err != nil || len(p.Events) == 0 && (p.Next == h.At || !p.More && s.d.Now().Sub(p.Oldest) < unwantedFor) {
		return nil, false, err
	}
	r = &events.Report{Hook: w, Turn: h.Turn, At: h.At}
	began := time.Now()
	for i := range p.Events {
		if time.Since(began) >= stretchTime {
			return r, true, nil
		}
		c, err := s.call(ctx, h, &p.Events[i])
		if err != nil && i == 0 {
			return nil, false, err
		} else if err != nil {
			return r, false, err
		}
		if r.Calls = append(r.Calls[max(0, len(r.Calls)-events.KeptCalls+1):], c); !c.Taken() {
			s.d.Log.Info("webhook delivery failed", "account", w.Login, "webhook", w.Number, "host", h.Host(), "status", c.Status, "words", c.Words)
			return r, true, nil
		}
		r.At = c.Event
	}
	r.At = p.Next
	return r, p.More, nil
}

// report notes a stretch, also for a moment after the lead is lost: the next leader need not send it again.
func (s *Sender) report(ctx context.Context, r *events.Report) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), lastReport)
		defer cancel()
	}
	_, err := s.Do(ctx, *r)
	return news(err)
}
