package delivery

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	sweepCheckInterval  = time.Minute      // how often it is asked whether a sweep is due
	repairInterval      = 5 * time.Minute  // the watchdog between sweeps (B24)
	expireInterval      = 30 * time.Second // and what the passing of time asks for
	sweepLimit          = spool.MaxItems   // queues in one command
	expireLimit         = 200              // rows in one command
	housekeepingTimeout = 30 * time.Second // of one command
)

// HousekeepingSpool takes the housekeeper's commands.
type HousekeepingSpool interface {
	command.Proposer
	Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error)
}

// HousekeepingState are what the housekeeper reads.
type HousekeepingState interface {
	LastSweep() (mail.Time, error)
	HasExpired(now mail.Time) (bool, error)
	Queue(name spool.QueueName) (spool.Queue, bool, error)
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
}

var _ HousekeepingState = spool.Reader{}

// Housekeeper proposes what time asks for: the sweep every four hours (B4), the
// watchdog that repairs queues without a next event (B24), and the end of what has
// a life. Only one node of a cluster does it, see Active.
type Housekeeper struct {
	spool     HousekeepingSpool
	state     HousekeepingState
	settings  func() spool.Settings
	now       func() mail.Time
	log       *slog.Logger
	metrics   *metrics
	active    atomic.Bool
	activated chan struct{} // 1 deep: this node is the one now
	resumed   chan struct{} // 1 deep: delivery is not suspended any more

	tasks          []task
	tasksActivated chan struct{} // as begin, for them
}

// task is what else time asks for.
type task struct {
	name string
	run  func(context.Context) error
}

// NewHousekeeper makes the housekeeper that belongs to a Pusher; they share their
// metrics.
func (p *Pusher) NewHousekeeper(sp HousekeepingSpool, state HousekeepingState) *Housekeeper {
	h := &Housekeeper{spool: sp, state: state, settings: p.Settings, now: p.Now, log: p.Log, metrics: p.metrics,
		activated: make(chan struct{}, 1), resumed: make(chan struct{}, 1), tasksActivated: make(chan struct{}, 1)}
	h.active.Store(p.Remote == nil)
	return h
}

// AddTask lets it do something else as often as it ends what is past its life. It is called before
// Run. do proposes nothing where nothing is due, and what fails is done at its next turn. Queues
// do not wait for it.
func (h *Housekeeper) AddTask(name string, run func(context.Context) error) {
	h.tasks = append(h.tasks, task{name, run})
}

// SetActive says whether this node is the one that keeps house: the leader. At first it
// is, unless there are others. One that becomes it looks at everything at once. It
// never blocks.
func (h *Housekeeper) SetActive(on bool) {
	if h.active.Swap(on) || !on {
		return
	}
	for _, c := range []chan struct{}{h.activated, h.tasksActivated} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// Run keeps house until ctx ends. A failed command is tried again at its next
// turn.
func (h *Housekeeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { h.runTasks(ctx) })
	now := time.Now()
	// A node that starts looks at once for queues without a next event.
	sweepAt, repairAt, expireAt := now, now, now
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.activated:
			now = time.Now()
			sweepAt, repairAt, expireAt = now, now, now
		case <-h.resumed:
			h.resume(ctx)
		case <-t.C:
		}
		now = time.Now()
		if !now.Before(expireAt) {
			h.expire(ctx)
			expireAt = now.Add(expireInterval)
		}
		if !now.Before(sweepAt) {
			h.sweepIfDue(ctx)
			sweepAt = now.Add(sweepCheckInterval)
		}
		if !now.Before(repairAt) {
			h.sweep(ctx, true)
			repairAt = now.Add(repairInterval)
		}
		next := expireAt
		for _, at := range []time.Time{sweepAt, repairAt} {
			if at.Before(next) {
				next = at
			}
		}
		t.Reset(time.Until(next))
	}
}

func (h *Housekeeper) sweepIfDue(ctx context.Context) {
	if !h.active.Load() {
		return
	}
	last, err := h.state.LastSweep()
	if err != nil {
		h.log.Error("cannot read time of last sweep; sweeping now", "error", err)
		last = 0
	}
	// A clock that was set back must not put the sweep off for ever.
	at := h.now()
	if at >= last.Add(h.settings().SweepInterval) || last > at.Add(h.settings().SweepInterval) {
		h.sweep(ctx, false)
	}
}

// sweep goes over all queues in stretches.
func (h *Housekeeper) sweep(ctx context.Context, repairOnly bool) {
	after, due, repaired := spool.QueueName(""), 0, 0
	for ctx.Err() == nil && h.active.Load() {
		cctx, cancel := context.WithTimeout(ctx, housekeepingTimeout)
		res, err := command.Propose(cctx, h.spool, spool.Sweep{After: after, Limit: sweepLimit, RepairOnly: repairOnly})
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				h.log.Warn("sweep aborted; the next sweep starts from the beginning", "after", after, "error", err)
			}
			return
		}
		due += res.Due
		repaired += res.Repaired
		h.metrics.sweptQueues.Add(float64(res.Due))
		h.metrics.repaired.Add(float64(res.Repaired))
		if after = res.Last; after == "" {
			h.logSweep(repairOnly, due, repaired)
			return
		}
	}
}

func (h *Housekeeper) logSweep(repairOnly bool, due, repaired int) {
	if !repairOnly {
		h.metrics.sweeps.Inc()
		h.log.Info("sweep", "due", due, "repaired", repaired)
	}
	if repaired > 0 {
		h.log.Error("rescheduled queues that had mail but no scheduled attempt; please report this bug", "queues", repaired)
	}
}

// expire ends what is past its life, until nothing is left that is. An idle node
// writes nothing to its log for it.
func (h *Housekeeper) expire(ctx context.Context) {
	if !h.active.Load() {
		return
	}
	if due, err := h.state.HasExpired(h.now()); err == nil && !due {
		return
	}
	for ctx.Err() == nil && h.active.Load() {
		cctx, cancel := context.WithTimeout(ctx, housekeepingTimeout)
		res, err := h.spool.Expire(cctx, spool.Expire{Limit: expireLimit, SkipHeld: true, ReportBounces: true})
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				h.log.Warn("cannot process expired items", "error", err)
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
	if len(h.tasks) == 0 {
		return
	}
	t := time.NewTicker(expireInterval)
	defer t.Stop()
	for {
		for _, tk := range h.tasks {
			if ctx.Err() == nil && h.active.Load() {
				h.runTask(ctx, tk)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-h.tasksActivated:
		case <-t.C:
		}
	}
}

func (h *Housekeeper) runTask(ctx context.Context, t task) {
	cctx, cancel := context.WithTimeout(ctx, housekeepingTimeout)
	defer cancel()
	if err := t.run(cctx); err != nil && ctx.Err() == nil {
		h.log.Warn("housekeeping task failed", "chore", t.name, "error", err)
	}
}
