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
	sweepLook   = time.Minute      // how often it is asked whether a sweep is due
	repairEvery = 5 * time.Minute  // the watchdog between sweeps (B24)
	expireEvery = 30 * time.Second // and what the passing of time asks for
	sweepLimit  = spool.MaxItems   // queues in one command
	expireLimit = 200              // rows in one command
	keepTimeout = 30 * time.Second // of one command
)

// Upkeep takes the housekeeper's commands.
type Upkeep interface {
	command.Proposer
	Expire(ctx context.Context, c spool.Expire) (spool.ExpireResult, error)
}

// UpkeepRows are what the housekeeper reads.
type UpkeepRows interface {
	LastSweep() (mail.Time, error)
	HasExpired(now mail.Time) (bool, error)
	Queue(name spool.QueueName) (spool.Queue, bool, error)
	DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error)
}

var _ UpkeepRows = spool.Reader{}

// Housekeeper proposes what time asks for: the sweep every four hours (B4), the
// watchdog that repairs queues without a next event (B24), and the end of what has
// a life. Only one node of a cluster does it, see Active.
type Housekeeper struct {
	upkeep   Upkeep
	rows     UpkeepRows
	settings func() spool.Settings
	now      func() mail.Time
	log      *slog.Logger
	metrics  *metrics
	active   atomic.Bool
	begin    chan struct{} // 1 deep: this node is the one now
	resumed  chan struct{} // 1 deep: delivery is not suspended any more

	chores  []chore
	besides chan struct{} // as begin, for them
}

// chore is what else time asks for.
type chore struct {
	name string
	do   func(context.Context) error
}

// NewHousekeeper makes the housekeeper that belongs to a Pusher; they share their
// metrics.
func (p *Pusher) NewHousekeeper(u Upkeep, rows UpkeepRows) *Housekeeper {
	h := &Housekeeper{upkeep: u, rows: rows, settings: p.Settings, now: p.Now, log: p.Log, metrics: p.metrics,
		begin: make(chan struct{}, 1), resumed: make(chan struct{}, 1), besides: make(chan struct{}, 1)}
	h.active.Store(p.Remote == nil)
	return h
}

// Also lets it do something else as often as it ends what is past its life. It is called before
// Run. do proposes nothing where nothing is due, and what fails is done at its next turn. Queues
// do not wait for it.
func (h *Housekeeper) Also(name string, do func(context.Context) error) {
	h.chores = append(h.chores, chore{name, do})
}

// Active says whether this node is the one that keeps house: the leader. At first it
// is, unless there are others. One that becomes it looks at everything at once. It
// never blocks.
func (h *Housekeeper) Active(on bool) {
	if h.active.Swap(on) || !on {
		return
	}
	for _, c := range []chan struct{}{h.begin, h.besides} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// Run keeps house until ctx ends. A failed command is tried again at its next
// turn.
func (h *Housekeeper) Run(ctx context.Context) error {
	var besides sync.WaitGroup
	defer besides.Wait()
	besides.Go(func() { h.doChores(ctx) })
	now := time.Now()
	// A node that starts looks at once for queues without a next event.
	sweepAt, repairAt, expireAt := now, now, now
	t := time.NewTimer(0)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.begin:
			now = time.Now()
			sweepAt, repairAt, expireAt = now, now, now
		case <-h.resumed:
			h.resume(ctx)
		case <-t.C:
		}
		now = time.Now()
		if !now.Before(expireAt) {
			h.expire(ctx)
			expireAt = now.Add(expireEvery)
		}
		if !now.Before(sweepAt) {
			h.sweepIfDue(ctx)
			sweepAt = now.Add(sweepLook)
		}
		if !now.Before(repairAt) {
			h.sweep(ctx, true)
			repairAt = now.Add(repairEvery)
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
	last, err := h.rows.LastSweep()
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
		cctx, cancel := context.WithTimeout(ctx, keepTimeout)
		got, err := command.Propose(cctx, h.upkeep, spool.Sweep{After: after, Limit: sweepLimit, RepairOnly: repairOnly})
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				h.log.Warn("sweep aborted; the next sweep starts from the beginning", "after", after, "error", err)
			}
			return
		}
		due += got.Due
		repaired += got.Repaired
		h.metrics.swept.Add(float64(got.Due))
		h.metrics.repaired.Add(float64(got.Repaired))
		if after = got.Last; after == "" {
			h.swept(repairOnly, due, repaired)
			return
		}
	}
}

func (h *Housekeeper) swept(repairOnly bool, due, repaired int) {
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
	if due, err := h.rows.HasExpired(h.now()); err == nil && !due {
		return
	}
	for ctx.Err() == nil && h.active.Load() {
		cctx, cancel := context.WithTimeout(ctx, keepTimeout)
		got, err := h.upkeep.Expire(cctx, spool.Expire{Limit: expireLimit, SkipHeld: true, ReportBounces: true})
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				h.log.Warn("cannot process expired items", "error", err)
			}
			return
		}
		for kind, n := range map[string]int{"messages": got.Messages, "bodies": got.Bodies, "trash": got.Trash, "holds": got.Suspensions} {
			h.metrics.expired.WithLabelValues(kind).Add(float64(n))
		}
		if !got.More {
			return
		}
	}
}

func (h *Housekeeper) doChores(ctx context.Context) {
	if len(h.chores) == 0 {
		return
	}
	t := time.NewTicker(expireEvery)
	defer t.Stop()
	for {
		for _, c := range h.chores {
			if ctx.Err() == nil && h.active.Load() {
				h.doChore(ctx, c)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-h.besides:
		case <-t.C:
		}
	}
}

func (h *Housekeeper) doChore(ctx context.Context, c chore) {
	cctx, cancel := context.WithTimeout(ctx, keepTimeout)
	defer cancel()
	if err := c.do(cctx); err != nil && ctx.Err() == nil {
		h.log.Warn("housekeeping task failed", "chore", c.name, "error", err)
	}
}
