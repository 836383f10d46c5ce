package delivery

import (
	"context"
	"maps"
	"slices"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

const (
	storePollInterval = 5 * time.Second
	maxStoreWaiters   = 100_000 // per cache generation
)

// retryStoreWaiters triggers the queues in sch.storeWaiters whenever the object store works, until ctx is done. The cause
// is not urgent, so mail that a server has deferred keeps its retry time. This only speeds up the retry: a queue that
// the cache has lost is retried on schedule.
func (sch *Scheduler) retryStoreWaiters(ctx context.Context) {
	for host.Sleep(ctx, storePollInterval) == nil {
		if sch.RemoteBodies.IsFailing() {
			continue
		}
		queues := slices.Sorted(maps.Keys(maps.Collect(sch.storeWaiters.All())))
		concurrent.ForEach(resumeWorkers, slices.Values(queues), func(q spool.QueueName) {
			sch.storeWaiters.Delete(q)
			if _, err := propose(ctx, sch.Spool, spool.Trigger{Queue: q, Cause: spool.CauseNew}); err != nil {
				sch.storeWaiters.Put(q, true)
			}
		})
	}
}
