package delivery

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

const (
	storePollInterval = 5 * time.Second
	maxStoreWaiters   = 100_000
)

// storeWaiters holds the queues whose last session on this node deferred mail because the object store was
// unavailable. It only speeds up their retry: a queue that it loses or cannot hold is retried on schedule.
type storeWaiters struct {
	mu     sync.Mutex // guards queues
	queues map[spool.QueueName]bool
}

func (w *storeWaiters) add(q spool.QueueName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.queues == nil {
		w.queues = map[spool.QueueName]bool{}
	}
	if len(w.queues) < maxStoreWaiters {
		w.queues[q] = true
	}
}

func (w *storeWaiters) take() []spool.QueueName {
	w.mu.Lock()
	defer w.mu.Unlock()
	queues := slices.Sorted(maps.Keys(w.queues))
	w.queues = nil
	return queues
}

func (sch *Scheduler) isStoreFailing() bool {
	return sch.RemoteBodies != nil && sch.RemoteBodies.IsFailing()
}

// retryStoreWaiters triggers the waiting queues whenever the object store works, until ctx is done. The cause is not
// urgent, so mail that a server has deferred keeps its retry time.
func (sch *Scheduler) retryStoreWaiters(ctx context.Context) {
	for host.Sleep(ctx, storePollInterval) == nil {
		if sch.isStoreFailing() {
			continue
		}
		concurrent.ForEach(resumeWorkers, slices.Values(sch.storeWaiters.take()), func(q spool.QueueName) {
			if trigger(ctx, sch.Spool, q, spool.CauseNew) != nil {
				sch.storeWaiters.add(q)
			}
		})
	}
}
