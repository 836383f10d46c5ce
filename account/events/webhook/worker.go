package webhook

import (
	"context"
	"errors"
	"time"

	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Worker limits. A batch is the deliveries to one webhook that a single command records. A crash repeats at most
// one batch.
const (
	maxBatchEvents     = 200
	maxBatchDuration   = 2 * time.Second  // no further request starts after this
	batchDelay         = time.Second      // pause after catching up, so that events accumulate
	skipFilteredAfter  = time.Minute      // age at which skipping only filtered events justifies a command
	slowThreshold      = 2 * time.Second  // request duration from which a webhook counts as slow
	errorBackoff       = 5 * time.Second  // wait after a local error
	finalCommitTimeout = 2 * time.Second  // for the commit after leadership is lost
	noWork             = time.Duration(0) // returned by step if the worker can stop
)

// runWorker delivers to one webhook until it has caught up or is stopped. Each webhook has its own worker, so that
// they do not delay each other.
func (s *Sender) runWorker(ctx context.Context, id events.HookID, wake chan struct{}) {
	for ctx.Err() == nil {
		wait, err := s.step(ctx, id)
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, mail.ErrEnding) {
				s.deps.Log.Warn("cannot process webhook; will retry", "account", id.Login, "webhook", id.Number, "error", err)
			}
			host.Sleep(ctx, errorBackoff)
			continue
		}
		if wait == noWork {
			if s.tryStopWorker(id, wake) {
				return
			}
			continue
		}
		select {
		case <-ctx.Done():
		case <-wake: // the webhook may have been resumed
		case <-time.After(min(wait, scanInterval)):
		}
	}
	for !s.tryStopWorker(id, wake) {
	}
}

// tryStopWorker unregisters a worker and returns true, unless a wake signal is pending.
func (s *Sender) tryStopWorker(id events.HookID, wake chan struct{}) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-wake:
		return false
	default:
		delete(s.workers, id)
		return true
	}
}

// step performs a webhook's next pending action. It returns the time to wait before the next step, or noWork.
func (s *Sender) step(ctx context.Context, id events.HookID) (wait time.Duration, err error) {
	const immediately = time.Nanosecond
	_, h, err := s.deps.Reader.FindHook(id)
	switch now := s.deps.Now(); {
	case err != nil && mail.KindOf(err) != mail.NotFound && mail.KindOf(err) != mail.Broken:
		return 0, err
	case err != nil || s.deps.Ready() != nil: // without recorded progress, events would be resent forever
		return noWork, nil
	case h.NoticePending:
		return noWork, ignoreLostRace(s.deps.NotifyStopped(ctx, h))
	case h.StopReason != "":
		return noWork, nil
	case h.RetryAt > now:
		return h.RetryAt.Sub(now), nil
	}
	slots := s.healthySlots
	if h.Failures > 0 || h.LastAttempt.Duration >= slowThreshold {
		slots = s.unhealthySlots
	}
	select {
	case slots <- struct{}{}:
	case <-ctx.Done():
		return noWork, nil
	}
	progress, more, err := s.deliverBatch(ctx, id)
	<-slots
	if progress == nil {
		return noWork, ignoreLostRace(err)
	}
	if err := errors.Join(err, s.commitProgress(ctx, progress)); err != nil {
		return 0, err
	}
	if !more {
		host.Sleep(ctx, batchDelay)
	}
	return immediately, nil
}

// deliverBatch delivers the next events, stopping at the first failure. progress is nil if there is nothing worth
// committing.
func (s *Sender) deliverBatch(ctx context.Context, id events.HookID) (progress *events.RecordProgress, more bool, err error) {
	_, h, err := s.deps.Reader.FindHook(id) // reread, and recheck Ready, after the wait for a slot
	if err != nil || h.StopReason != "" || s.deps.Ready() != nil {
		return nil, false, err
	}
	f, err := s.deps.Reader.Feed(id.Login) // read after the webhook, so that f covers h.Position
	if err != nil {
		return nil, false, err
	}
	page, err := s.deps.Reader.Read(f, h.Position, h.Kinds, maxBatchEvents)
	if err != nil || len(page.Events) == 0 && (page.Next == h.Position || !page.More && s.deps.Now().Sub(page.Oldest) < skipFilteredAfter) {
		return nil, false, err
	}
	progress = &events.RecordProgress{Hook: id, Version: h.Version, Position: h.Position}
	start := time.Now()
	for i := range page.Events {
		if time.Since(start) >= maxBatchDuration {
			return progress, true, nil
		}
		attempt, err := s.deliver(ctx, h, &page.Events[i])
		if err != nil && i == 0 {
			return nil, false, err
		} else if err != nil {
			return progress, false, err
		}
		progress.Attempts = append(progress.Attempts[max(0, len(progress.Attempts)-events.MaxStoredAttempts+1):], attempt)
		if !attempt.Succeeded() {
			s.deps.Log.Info("webhook delivery failed", "account", id.Login, "webhook", id.Number, "host", h.Host(), "status", attempt.Status, "words", attempt.Response)
			return progress, true, nil
		}
		progress.Position = attempt.Event
	}
	progress.Position = page.Next
	return progress, page.More, nil
}

// commitProgress records a batch. It tries briefly even after leadership is lost, so that the next leader need not
// repeat the batch.
func (s *Sender) commitProgress(ctx context.Context, progress *events.RecordProgress) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), finalCommitTimeout)
		defer cancel()
	}
	_, err := s.Propose(ctx, *progress)
	return ignoreLostRace(err)
}
