package delivery

import (
	"context"
	"sync/atomic"

	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// resumeWorkers is the number of queues that are triggered concurrently. The Raft log batches the commands, and the
// agenda limits how many sessions start.
const resumeWorkers = 32

// NotifyResumed signals that suspended delivery has been resumed. It never blocks.
func (h *Housekeeper) NotifyResumed() { concurrent.Signal(h.resumed) }

// resume triggers the queues that were postponed while delivery was suspended. If it is interrupted or the leader
// changes, the remaining queues are retried on schedule, within Settings.Retry.
func (h *Housekeeper) resume(ctx context.Context) {
	if !h.active.Load() {
		return
	}
	now, settings := h.Now(), h.Settings()
	var err error
	var queues atomic.Int64
	scheduled := h.state.Schedule(spool.Due{At: now, Queue: maxQueueName}, now.Add(settings.Retry), &err)
	concurrent.ForEach(resumeWorkers, scheduled, func(d spool.Due) {
		if h.mayWork(ctx) && h.isDelayedBySuspension(d, settings) {
			queues.Add(1)
			_, err := propose(ctx, h.spool, spool.Trigger{Queue: d.Queue, Cause: d.Cause})
			if err != nil && mail.KindOf(err) != mail.Unavailable {
				h.Log.Warn("cannot trigger delivery; the queue is retried at its scheduled time", "queue", d.Queue, "error", err)
			}
		}
	})
	if err != nil {
		h.Log.Error("cannot read delivery schedule; previously suspended queues are retried at their scheduled time", "error", err)
	}
	h.Log.Info("delivery resumed", "due", queues.Load())
}

// isDelayedBySuspension reports whether a queue is scheduled in the future only because its claim was denied. This
// can be inferred because an attempt for new mail, a login or an operator is normally due immediately, and an
// account's retry is due a fixed time after the previous attempt.
func (h *Housekeeper) isDelayedBySuspension(d spool.Due, settings spool.Settings) bool {
	q, ok, err := h.state.Queue(d.Queue)
	if err != nil || !ok || q.Claim != nil || q.Hold != nil {
		return false // an unreadable record is reported by the queue's next session
	}
	isOverdue := q.Name.IsAccount() && d.At > spool.NextAccountRetry(settings, q.LastAttempt, 0)
	return !d.Cause.Properties().Background || q.LastAttempt == 0 || isOverdue
}
