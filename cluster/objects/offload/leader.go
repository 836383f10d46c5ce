package offload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const (
	maxRetryDelay = 30 * time.Second

	fullAdvice = `the store is full, so mail stays on the nodes' disks (%v); enlarge it, or if mail has been deleted, run "bsmtpd objects compact"`
)

// task is one of the leader's loops. An error of an earlier task explains those of later ones.
type task int

const (
	taskRenew task = iota
	taskMove
	taskClean
	taskCount
)

// failure is the current error of a task.
type failure struct {
	err   error
	since time.Time
	last  time.Time
}

// leader is the background work of one term of leadership.
type leader struct {
	*base
	owner     *owner
	members   atomic.Pointer[[]MemberStatus] // as of the last query; nil before the first
	query     func(context.Context) []MemberStatus
	uploader  uploader
	drainer   drainer
	compactor compactor
	collector collector
	versions  versionCheck

	mu       sync.Mutex // guards the fields below
	failures [taskCount]failure
	compact  compactRequest
}

// compactRequest is the state of operators' requests for a compaction.
type compactRequest struct {
	requested, running bool
	err                error // of the last one
}

func newLeader(s *Service) *leader {
	l := &leader{base: &s.base, owner: &s.owner, query: func(ctx context.Context) []MemberStatus { return s.queryMembers(ctx, nil) }}
	p := &packer{base: l.base}
	l.uploader = uploader{packer: p, owner: l.owner, ages: &s.ages}
	l.drainer = drainer{base: l.base, members: l.lastMembers}
	l.compactor = compactor{packer: p, owner: l.owner}
	l.collector = collector{packer: p, confirm: l.owner.confirm}
	return l
}

func (l *leader) run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() {
		l.repeat(ctx, taskRenew, func(ctx context.Context) (bool, error) { return false, l.owner.renewIfDue(ctx) })
	})
	wg.Go(func() { l.repeat(ctx, taskMove, l.move) })
	wg.Go(func() { l.repeat(ctx, taskClean, l.clean) })
	for ctx.Err() == nil {
		delay := l.deps.PollInterval
		if record, _ := l.record(); record.Mode != body.StoreOff { // the tasks report an error
			l.members.Store(new(l.query(ctx)))
			delay *= 2
		}
		host.Sleep(ctx, delay)
	}
	wg.Wait()
}

func (l *leader) lastMembers() []MemberStatus {
	if members := l.members.Load(); members != nil {
		return *members
	}
	return nil
}

// repeat calls step until ctx ends: at once if it has more work, and with growing delays while it fails.
func (l *leader) repeat(ctx context.Context, t task, step func(context.Context) (more bool, err error)) {
	for delay := time.Duration(0); host.Sleep(ctx, delay) == nil && ctx.Err() == nil; {
		before, _ := l.record() // step reports an error
		more, err := step(ctx)
		if ctx.Err() != nil {
			return
		}
		if after, _ := l.record(); after.Mode != before.Mode { // the work is no longer wanted
			more, err = true, nil
		}
		l.report(t, err)
		switch {
		case mail.KindOf(err) == mail.Conflict || t == taskRenew && (isMisconfigured(err) || mail.KindOf(err) == mail.Limit):
			delay = recheckInterval
		case err != nil:
			delay = min(max(2*delay, l.deps.PollInterval), maxRetryDelay)
		case more:
			delay = 0
		default:
			delay = l.deps.PollInterval
		}
	}
}

func (l *leader) report(t task, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := &l.failures[t]
	switch {
	case mail.KindOf(err) == mail.Limit:
		if f.err == nil {
			l.log.Info("waiting for the object store", "reason", err)
		}
	case err != nil && f.err == nil:
		l.log.Warn("object storage is failing; retrying", "error", err)
	case err == nil && f.err != nil:
		l.log.Info("object storage works again")
	}
	if f.err == nil {
		f.since = time.Now()
	}
	f.err, f.last = err, time.Now()
}

// move uploads or recalls some bodies.
func (l *leader) move(ctx context.Context) (more bool, err error) {
	record, err := l.record()
	if err != nil {
		return false, err
	}
	if record.Mode != body.StoreOn {
		l.uploader.reset()
	}
	if record.Mode != body.StoreDraining {
		l.drainer.reset()
	}
	switch members := l.lastMembers(); {
	case members == nil:
	case record.Mode == body.StoreOn:
		return l.uploader.step(ctx, members)
	case record.Mode == body.StoreDraining:
		return l.drainer.step(ctx, record)
	}
	return false, nil
}

// clean compacts packs and deletes objects, if that is due or has been requested.
func (l *leader) clean(ctx context.Context) (more bool, err error) {
	l.mu.Lock()
	requested := l.compact.requested
	l.compact.requested, l.compact.running = false, requested
	l.mu.Unlock()
	if requested {
		err := l.compactNow(ctx)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.compact.running, l.compact.err = false, err
		return false, nil
	}
	record, err := l.record()
	if err != nil || record.Mode == body.StoreOff || l.owner.current() == nil && !l.isFull() {
		return false, err
	}
	if l.versions.update(ctx, &l.access); !l.collector.isDue() {
		return false, nil
	}
	err = l.collector.collect(ctx, false, copyingMember(l.lastMembers()) != "")
	if err == nil && record.Mode == body.StoreOn && !l.isFull() {
		more, err = l.compactor.step(ctx)
	}
	if err == nil && !more {
		l.collector.last = time.Now()
	}
	return more, err
}

// isFull reports whether the store has no room for the marker.
func (l *leader) isFull() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Is(l.failures[taskRenew].err, objstore.ErrFull)
}

// compactNow rewrites all packs that are worth it, and deletes what is no longer needed without a grace period. While
// the store has no room for a rewritten pack, it moves the mail of one sparse pack after another to the nodes.
func (l *leader) compactNow(ctx context.Context) error {
	for after := body.PackNumber(0); ; {
		record, err := l.record()
		if record.Mode == body.StoreOn {
			err = l.compactor.compactAll(ctx)
		}
		if node := copyingMember(l.query(ctx)); node != "" {
			return conflict("the old objects are kept for now, because node %s is making a backup or sending a snapshot", node)
		}
		if collectErr := l.collector.collect(ctx, true, false); collectErr != nil || !errors.Is(err, objstore.ErrFull) {
			return cmp.Or(collectErr, err)
		}
		if after, err = l.recallSparse(ctx, after, err); err != nil {
			return err
		}
	}
}

// recallSparse makes the chunks of the next sparse pack local, and returns its number. If there is none, it returns
// full, the error of the rewrite.
func (l *leader) recallSparse(ctx context.Context, after body.PackNumber, full error) (_ body.PackNumber, err error) {
	var next body.Pack
	for p := range l.bodies().Packs(after, &err) {
		if p.State == body.PackStored && isSparse(p, requestedLiveShare) {
			next = p
			break
		}
	}
	if next.Number == 0 {
		return 0, errors.Join(err, full)
	}
	if reason := lacksSpace(l.query(ctx), next.DataBytes); reason != "" {
		return 0, fmt.Errorf("%w; the remaining mail cannot move to the nodes either, because %s", full, reason)
	}
	_, err = l.drainer.recall(ctx, next, body.StoreOn)
	return next.Number, err
}

func (l *leader) requestCompaction() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compact.requested, l.compact.err = true, nil
}

func (l *leader) progress() Progress {
	lease := l.owner.current()
	p := Progress{
		Owner:        lease != nil,
		WaitingBytes: l.uploader.waitingBytes.Load(),
		Unreadable:   int(l.uploader.unreadable.Load() + l.drainer.unreadable.Load()),
		DrainedBytes: l.drainer.drainedBytes.Load(),
	}
	if reason := l.drainer.paused.Load(); reason != nil {
		p.Paused = *reason
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for t, f := range l.failures {
		switch {
		case f.err == nil || p.Error != "":
		case task(t) == taskRenew && lease != nil && !lease.renewed.Before(f.last): // an operator's request has renewed it
		case mail.KindOf(f.err) == mail.Limit:
			p.Paused = f.err.Error()
		case errors.Is(f.err, objstore.ErrFull):
			p.Error, p.ErrorSince = fmt.Sprintf(fullAdvice, f.err), f.since
		default:
			p.Error, p.ErrorSince = f.err.Error(), f.since
		}
	}
	if p.Compacting = l.compact.requested || l.compact.running; l.compact.err != nil {
		p.CompactError = l.compact.err.Error()
	}
	return p
}
