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
	maxBatchEvents     = 200
	maxBatchDuration   = 2 * time.Second  // no call is begun after it
	batchDelay         = time.Second      // from one that has left nothing to the next, so that more come together
	skipFilteredAfter  = time.Minute      // events that a webhook does not want are worth a command when they are so old
	slowThreshold      = 2 * time.Second  // of a call
	errorBackoff       = 5 * time.Second  // of ours
	finalCommitTimeout = 2 * time.Second  // is waited for when the lead is lost
	noWork             = time.Duration(0) // nothing is left to do
)

// runWorker serves one webhook until it has got all, or has ended. Each has a worker of its own, so none waits for another.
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
		case <-wake: // it may have been resumed
		case <-time.After(min(wait, scanInterval)):
		}
	}
	for !s.tryStopWorker(id, wake) {
	}
}

// tryStopWorker ends a worker, unless there is news.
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

// step does what a webhook's rows ask for now, and says when to look again.
func (s *Sender) step(ctx context.Context, id events.HookID) (wait time.Duration, err error) {
	const immediately = time.Nanosecond
	_, h, err := s.deps.Reader.FindHook(id)
	switch now := s.deps.Now(); {
	case err != nil && mail.KindOf(err) != mail.NotFound && mail.KindOf(err) != mail.Broken:
		return 0, err
	case err != nil || s.deps.Ready() != nil: // nothing could be noted, and all would be sent again and again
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

// deliverBatch makes the next calls, up to one that fails. No report: nothing is worth one.
func (s *Sender) deliverBatch(ctx context.Context, id events.HookID) (progress *events.RecordProgress, more bool, err error) {
	_, h, err := s.deps.Reader.FindHook(id) // anew, and so Ready: the wait for a place may have been long
	if err != nil || h.StopReason != "" || s.deps.Ready() != nil {
		return nil, false, err
	}
	f, err := s.deps.Reader.Feed(id.Login) // after it, so that it knows its place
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
		if progress.Attempts = append(progress.Attempts[max(0, len(progress.Attempts)-events.MaxStoredAttempts+1):], attempt); !attempt.Succeeded() {
			s.deps.Log.Info("webhook delivery failed", "account", id.Login, "webhook", id.Number, "host", h.Host(), "status", attempt.Status, "words", attempt.Response)
			return progress, true, nil
		}
		progress.Position = attempt.Event
	}
	progress.Position = page.Next
	return progress, page.More, nil
}

// commitProgress notes a stretch, also for a moment after the lead is lost: the next leader need not send it again.
func (s *Sender) commitProgress(ctx context.Context, progress *events.RecordProgress) error {
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), finalCommitTimeout)
		defer cancel()
	}
	_, err := s.Propose(ctx, *progress)
	return ignoreLostRace(err)
}
