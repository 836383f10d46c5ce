package enforce

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	maxBatch       = 500                    // messages per command
	rescanInterval = time.Minute            // between reconciliations, while any rule exists
	retryInterval  = 5 * time.Second        // after a failed reconciliation
	flushInterval  = time.Second            // minimum time between flushes of rejection counts and pending holds
	busyRetryDelay = 100 * time.Millisecond // between retries while waiting for a delivery session
	maxBusyRetries = 50                     // limit on those retries
)

// SetLeader sets whether this node applies rules to queued mail. The outstanding work is derived from the
// replicated state, so a new leader finishes what the previous one left undone.
func (e *Enforcer) SetLeader(on bool) {
	e.isLeader.Store(on)
	e.RulesChanged()
}

// RulesChanged notifies the Enforcer that the rules may have changed. It never blocks.
func (e *Enforcer) RulesChanged() { concurrent.Signal(e.changed) }

// Run flushes this node's rule activity and, on the leader, applies the rules to queued mail. It returns when ctx
// is done.
func (e *Enforcer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { e.flushLoop(ctx) })
	for {
		var timer <-chan time.Time
		if !e.isLeader.Load() {
			e.endedHolding.Set(0)
			e.busyItems.Clear()
		} else if wait, err := e.reconcile(ctx); err != nil && ctx.Err() == nil {
			e.Log.Warn("cannot apply rules to all queued mail; will retry", "error", err)
			timer = time.After(retryInterval)
		} else if wait > 0 {
			timer = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-e.changed:
		case <-timer:
		}
	}
}

// flushLoop commits the rejection counts and pending holds that sessions have recorded. Failures are not retried: a
// lost count affects only the statistics, and a missing hold is detected again later.
func (e *Enforcer) flushLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.flushWake:
		}
		e.mu.Lock()
		rejections, pending := e.rejections, e.pendingHolds
		e.rejections, e.pendingHolds = map[rulebook.ID]int64{}, map[spool.Item]rulebook.ID{}
		e.mu.Unlock()
		var count rulebook.CountRejections
		for _, id := range slices.Sorted(maps.Keys(rejections)) {
			count.Counts = append(count.Counts, rulebook.RejectionCount{ID: id, Count: rejections[id]})
		}
		var err error
		if len(count.Counts) > 0 {
			err = command.Do(ctx, e.Cluster, count)
		}
		byRule := map[rulebook.ID][]spool.Item{}
		for it, id := range pending {
			byRule[id] = append(byRule[id], it)
		}
		for id, items := range byRule {
			_, cerr := e.holdItems(ctx, id, items)
			err = errors.Join(err, cerr)
		}
		if err != nil && ctx.Err() == nil {
			e.Log.Info("cannot record all rule activity on this node", "error", err)
		}
		if host.Sleep(ctx, flushInterval) != nil {
			return
		}
	}
}

// reconcile advances each rule as far as possible. It returns the delay until the next run, or 0 if there are no
// rules.
func (e *Enforcer) reconcile(ctx context.Context) (wait time.Duration, err error) {
	rules, _, err := e.Cluster.Rulebook().Rules()
	var ended []rulebook.Rule
	for _, r := range rules {
		var rerr error
		switch active := r.IsActive(e.Cluster.Now()); {
		case active && r.Stage == rulebook.StagePending:
			rerr = e.holdQueued(ctx, r)
		case !active && r.Stage < rulebook.StageEnded: // commit the end first; until then the rule can still place holds
			e.busyItems.Delete(r.ID)
			if rerr = e.advance(ctx, r.ID, rulebook.StageEnded); rerr == nil {
				ended = append(ended, r)
			}
		case !active:
			ended = append(ended, r)
		}
		err = errors.Join(err, rerr)
	}
	err = errors.Join(err, e.finishEnded(ctx, ended))
	if len(rules) > 0 {
		wait = rescanInterval
	}
	for _, r := range rules {
		if r.Until != 0 && !slices.Contains(ended, r) {
			wait = min(wait, max(r.Until.Sub(e.Cluster.Now()), busyRetryDelay))
		}
	}
	return wait, err
}

func (e *Enforcer) advance(ctx context.Context, id rulebook.ID, to rulebook.Stage) error {
	return command.Do(ctx, e.Cluster, rulebook.Advance{ID: id, To: to})
}

// holdQueued applies a new rule to the mail that was already queued. A queue whose delivery session does not stop
// does not prevent holds in other queues. Only its messages are retried, because an operator may have released some
// of the others meanwhile.
func (e *Enforcer) holdQueued(ctx context.Context, rule rulebook.Rule) error {
	r, err := rulebook.Compile(rule)
	if err != nil {
		return err
	}
	var items, busy []spool.Item
	flush := func() error {
		remaining, err := e.holdItems(ctx, r.ID, items)
		if items, busy = nil, append(busy, remaining...); err == errBusy {
			return nil
		}
		return err
	}
	if remaining, scanned := e.remainingItems(r.ID); scanned {
		for items = range slices.Chunk(remaining, maxBatch) {
			if err := flush(); err != nil {
				return err
			}
		}
	} else {
		for m := range e.scanQueued(r, &err) {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if m == nil {
				continue
			}
			if items = append(items, spool.Item{Queue: m.Queue, ID: m.ID}); len(items) == maxBatch {
				if err := flush(); err != nil {
					return err
				}
			}
		}
	}
	if err := errors.Join(err, flush()); err != nil {
		return err
	}
	if e.busyItems.Store(r.ID, busy); len(busy) > 0 {
		return errBusy
	}
	if err := e.advance(ctx, r.ID, rulebook.StageApplied); err != nil && mail.KindOf(err) != mail.Conflict { // Conflict: the rule was removed meanwhile
		return err
	}
	e.busyItems.Delete(r.ID)
	return nil
}

// remainingItems returns the messages that a rule in StagePending has yet to hold. scanned is false if this node
// has not finished scanning the queues for the rule.
func (e *Enforcer) remainingItems(id rulebook.ID) (items []spool.Item, scanned bool) {
	v, scanned := e.busyItems.Load(id)
	items, _ = v.([]spool.Item)
	return items, scanned
}

var errBusy = errors.New("a delivery session is still using the queue")

// holdItems places a rule's hold on items, retrying while delivery sessions use their queues. If it gives up, it
// returns the remaining items and errBusy.
func (e *Enforcer) holdItems(ctx context.Context, id rulebook.ID, items []spool.Item) ([]spool.Item, error) {
	for attempt := 0; len(items) > 0; attempt++ {
		if attempt == maxBusyRetries || attempt > 0 && host.Sleep(ctx, busyRetryDelay) != nil {
			return items, errBusy
		}
		res, err := command.Propose(ctx, e.Cluster, rulebook.HoldQueued{ID: id, Items: items})
		if err != nil {
			return nil, err
		}
		items = res.Busy
	}
	return nil, nil
}

// finishEnded releases the mail that ended rules have suspended, and deletes the rules that no longer hold any
// mail.
func (e *Enforcer) finishEnded(ctx context.Context, ended []rulebook.Rule) (err error) {
	action, holding, toRelease := map[rulebook.ID]rulebook.Action{}, map[rulebook.ID]bool{}, map[rulebook.ID][]spool.Item{}
	for _, r := range ended {
		if r.Spec.Action.HoldsMail() {
			action[r.ID] = r.Spec.Action
		}
	}
	release := func(id rulebook.ID) (err error) {
		if len(toRelease[id]) > 0 {
			_, err = command.Propose(ctx, e.Cluster, rulebook.ReleaseSuspended{ID: id, Items: toRelease[id]})
		}
		delete(toRelease, id)
		return err
	}
	var scan rulebook.HeldScan
	if len(action) > 0 {
		for id, it := range e.Cluster.Rulebook().ScanHeld(&scan, &err) {
			switch action[id] {
			case rulebook.Hold:
				holding[id] = true
			case rulebook.Suspend:
				if toRelease[id] = append(toRelease[id], it); len(toRelease[id]) == maxBatch {
					if err := release(id); err != nil {
						return err
					}
				}
			}
		}
	}
	e.endedHolding.Set(float64(len(holding)))
	for _, r := range ended {
		if err == nil {
			err = release(r.ID)
		}
		if err == nil && !holding[r.ID] && !(scan.Partial && r.Spec.Action.HoldsMail()) { // an undecodable record may hide held mail
			err = e.advance(ctx, r.ID, rulebook.StageDeleted)
		}
	}
	return err
}
