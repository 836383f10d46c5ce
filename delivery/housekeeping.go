package delivery

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/spool"
)

const (
	sweepCheckInterval  = time.Minute      // how often to check whether a sweep is due
	repairInterval      = 5 * time.Minute  // between repair-only sweeps (guarantee B24)
	expireInterval      = 30 * time.Second // between runs of expiry and of the extra tasks
	sweepLimit          = spool.MaxItems   // queues per command
	expireLimit         = 200              // records per command
	housekeepingTimeout = 30 * time.Second // timeout for one task
)

// HousekeepingSpool commits the Housekeeper's commands.
type HousekeepingSpool interface {
	command.Proposer
	Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error)
}

// Housekeeper proposes periodic maintenance commands: the sweep every four hours (guarantee B4), the repair of
// queues without a scheduled attempt (guarantee B24), and the expiry of items with a lifetime. Only one node in a
// cluster does this; see SetActive.
type Housekeeper struct {
	spool HousekeepingSpool
	state spool.Reader
	*Scheduler
	active    atomic.Bool
	activated chan struct{} // capacity 1; signals that this node has become active
	resumed   chan struct{} // capacity 1; signals that delivery was resumed

	tasks          []task
	tasksActivated chan struct{} // like activated, for runTasks
}

// task is an extra periodic job; see AddTask.
type task struct {
	name string
	run  func(context.Context) error
}

// NewHousekeeper returns a Housekeeper that shares the settings, clock and metrics of sch.
func (sch *Scheduler) NewHousekeeper(sp HousekeepingSpool, state spool.Reader) *Housekeeper {
	h := &Housekeeper{spool: sp, state: state, Scheduler: sch,
		activated: make(chan struct{}, 1), resumed: make(chan struct{}, 1), tasksActivated: make(chan struct{}, 1)}
	h.active.Store(sch.Remote == nil)
	return h
}

// AddTask registers a task that runs every expireInterval. It must be called before Run. run should propose no
// command if nothing is due. A failed task is retried at the next interval. Tasks have their own goroutine, so they
// do not delay queue maintenance.
func (h *Housekeeper) AddTask(name string, run func(context.Context) error) {
	h.tasks = append(h.tasks, task{name, run})
}

// SetActive sets whether this node does the housekeeping, which is the leader's job. Initially only a single node
// without a cluster is active. A node that becomes active runs all checks immediately. SetActive never blocks.
func (h *Housekeeper) SetActive(on bool) {
	if !h.active.Swap(on) && on {
		concurrent.Signal(h.activated)
		concurrent.Signal(h.tasksActivated)
	}
}

// mayWork reports whether this node is active and is not stopping.
func (h *Housekeeper) mayWork(ctx context.Context) bool { return ctx.Err() == nil && h.active.Load() }

// Run does the housekeeping until ctx is done. A failed command is retried at its next interval.
func (h *Housekeeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { concurrent.Poll(ctx, expireInterval, h.tasksActivated, h.runTasks) })
	expireTicks := time.Tick(expireInterval)
	sweepTicks := time.Tick(sweepCheckInterval)
	repairTicks := time.Tick(repairInterval)
	concurrent.Signal(h.activated) // all are due at startup
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.activated:
			h.expire(ctx)
			h.sweepIfDue(ctx)
			h.sweep(ctx, true)
		case <-expireTicks:
			h.expire(ctx)
		case <-sweepTicks:
			h.sweepIfDue(ctx)
		case <-repairTicks:
			h.sweep(ctx, true)
		case <-h.resumed:
			h.resume(ctx)
		}
	}
}

func (h *Housekeeper) sweepIfDue(ctx context.Context) {
	last, err := h.state.LastSweep()
	if err != nil {
		h.Log.Error("cannot read time of last sweep; sweeping now", "error", err)
		last = 0
	}
	// A clock that was set back must not postpone the sweep indefinitely.
	if h.Now().Sub(last).Abs() >= h.Settings().SweepInterval {
		h.sweep(ctx, false)
	}
}

// sweep sweeps all queues, in batches of sweepLimit.
func (h *Housekeeper) sweep(ctx context.Context, repairOnly bool) {
	after, due, repaired := spool.QueueName(""), 0, 0
	for {
		if !h.mayWork(ctx) {
			return
		}
		res, err := propose(ctx, h.spool, spool.Sweep{After: after, Limit: sweepLimit, RepairOnly: repairOnly})
		if err != nil {
			if ctx.Err() == nil {
				h.Log.Warn("sweep aborted; the next sweep starts from the beginning", "after", after, "error", err)
			}
			return
		}
		due += res.Due
		repaired += res.Repaired
		h.metrics.sweptQueues.Add(float64(res.Due))
		h.metrics.repaired.Add(float64(res.Repaired))
		if after = res.Last; after == "" {
			break
		}
	}
	if !repairOnly {
		h.metrics.sweeps.Inc()
		h.Log.Info("sweep", "due", due, "repaired", repaired)
	}
	if repaired > 0 {
		h.Log.Error("rescheduled queues that had mail but no scheduled attempt; please report this bug", "queues", repaired)
	}
}

// expire processes expired items until none are left. It first checks whether there are any, so that an idle node
// writes nothing to the Raft log.
func (h *Housekeeper) expire(ctx context.Context) {
	if due, err := h.state.HasExpired(h.Now()); err == nil && !due {
		return
	}
	for h.mayWork(ctx) {
		res, err := session.Call(ctx, h.spool.Expire, spool.Expire{Limit: expireLimit, SkipHeld: true, ReportBounces: true})
		if err != nil {
			if ctx.Err() == nil {
				h.Log.Warn("cannot process expired items", "error", err)
			}
			return
		}
		for kind, n := range map[string]int{"messages": res.Messages, "bodies": res.Bodies, "trash": res.Trash, "holds": res.Suspensions} {
			h.metrics.expired.WithLabelValues(kind).Add(float64(n))
		}
		if !res.More {
			return
		}
	}
}

func (h *Housekeeper) runTasks(ctx context.Context) {
	for _, t := range h.tasks {
		if !h.mayWork(ctx) {
			continue
		}
		taskCtx, cancel := context.WithTimeout(ctx, housekeepingTimeout)
		err := t.run(taskCtx)
		cancel()
		if err != nil && ctx.Err() == nil {
			h.Log.Warn("housekeeping task failed", "chore", t.name, "error", err)
		}
	}
}
