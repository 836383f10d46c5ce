package session

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/spool"
)

const (
	MaxPageMessages     = 64                    // message records read into memory at a time
	maxPageBytes        = 1 << 20               // approximate size limit of the records in a page
	MaxReadAheadBytes   = 128 << 10             // total size of the bodies that are read ahead
	BacklogPollInterval = 20 * time.Millisecond // how often a lingering session checks if other queues need its slot
)

// feeder reads the messages of one route and sends them to the workers as jobs.
type feeder struct {
	a      *attempt
	pool   *workerPool
	ctx    context.Context
	cancel context.CancelFunc

	order    mailOrder
	sizes    sizeOrder
	smallest messageRef         // the deferred message that a fast retry may always send; only id and size are set
	withheld []postponedMessage // mail for rejected addresses, which a later acceptance can release

	// connected is set once a connection is established. Bodies are not read ahead until then, because most
	// attempts find the server offline.
	connected      atomic.Bool
	readAheadBytes atomic.Int64 // total size of the bodies that wait in the pool
	signer         jobSigner    // adds the signed summary header to those bodies

	remote *remoteLoader

	outstanding atomic.Int64  // jobs emitted but not yet finished or abandoned
	idle        chan struct{} // signals that outstanding has fallen to zero

	drained     chan struct{} // closed when the feeder first reaches the end of the queue
	expectsMail bool          // more mail may follow, as it rarely does after a customer's backlog
	finished    bool          // all messages of the attempt have been emitted
}

func newFeeder(a *attempt) *feeder {
	f := &feeder{a: a, drained: make(chan struct{}), idle: make(chan struct{}, 1)}
	f.ctx, f.cancel = context.WithCancel(a.control.ctx)
	f.order.settled = make(chan struct{}, 1)
	f.expectsMail = a.cause == spool.CauseNew || a.queue.IsOutbound()
	f.remote = newRemoteLoader(f)
	f.pool = newWorkerPool(f)
	f.order.isParallel = f.pool.queue.keepsOrder
	f.sizes.isEnabled = a.queue.IsAccount() && a.connectionLimit() > 1 && !a.plan.route.inMailbox
	if !a.queue.IsOutbound() {
		f.signer = jobSigner{a.deps.Signer, a.deps.Cache}
	}
	return f
}

func (f *feeder) run() {
	defer f.remote.abandonLate()
	drained := sync.OnceFunc(func() { close(f.drained) })
	for {
		page, more, err := f.nextPage()
		if err != nil {
			f.a.recordReadError(err)
			return
		}
		for i := range page {
			if !f.handleMessage(&page[i]) {
				return
			}
		}
		if more {
			continue
		}
		if !f.emitPostponed() {
			return
		}
		if postponed, _ := f.order.count(); postponed > 0 { // interrupted by new mail
			continue
		}
		f.sizes.forgetYielding()
		if !f.remote.emitLate(true) {
			return
		}
		if len(f.remote.late) > 0 { // interrupted by new mail
			continue
		}
		if !f.linger(drained) {
			f.finished = true
			return
		}
	}
}

// nextPage returns the next page of messages and whether more may follow. It halts the session if the queue has
// been suspended. The head page needs no such check, because claiming the queue included it.
//
// Mail that arrives after the last page is signaled by Session.Wake (see linger). A lost signal is harmless,
// because spool.Finish detects messages newer than the last one seen.
func (f *feeder) nextPage() (page []spool.Message, more bool, err error) {
	if h := f.a.head; h != nil {
		f.a.head = nil
		return h.messages, h.more, nil
	}
	sus, err := f.a.deps.State.ActiveSuspension(f.a.queue, f.a.deps.Now())
	if err != nil || sus != nil {
		f.a.control.halt()
		return nil, false, err
	}
	return f.a.readPage(f.a.after)
}

// suspendedRetryDelay is the delay before rechecking a message that a rule suspends, in case its hold has not been
// recorded by then.
const suspendedRetryDelay = time.Minute

// handleMessage skips, postpones or emits a message. It returns false if the attempt must end.
func (f *feeder) handleMessage(m *spool.Message) bool {
	if f.mustEnd() {
		return false
	}
	to, ok := f.routeRecipients(m)
	if len(to) > 0 && !f.skipsStopped(m) {
		ok = f.emitOrPostpone(m, to)
	}
	if ok {
		f.a.after = m.ID
	}
	return ok
}

// emitOrPostpone emits m in order of arrival, unless smaller mail may pass it, or it or similar mail has failed.
func (f *feeder) emitOrPostpone(m *spool.Message, to []spool.Recipient) bool {
	var turn int64
	yields := false
	if slices.ContainsFunc(to, func(r spool.Recipient) bool { return !wasTried(r) }) {
		turn, yields = f.sizes.assign(m, to)
	}
	isNext := false
	if slices.ContainsFunc(to, wasTried) {
		f.learnFailures(m, to)
	} else {
		isNext = f.order.isNext(m, to)
	}
	if !isNext || yields {
		f.postpone(m, to, placement{turn, isNext})
		return true
	}
	if !f.emitYielding(turn) {
		return false
	}
	f.sizes.begin(turn)
	return f.emitMessage(m, to)
}

// hasJobs reports whether the workers can get another job without waiting for new mail.
func (f *feeder) hasJobs() bool { return !isClosed(f.drained) || f.pool.hasWaiting() }

func (f *feeder) mustEnd() bool { return f.a.isHalted() || f.ctx.Err() != nil }

// skipsStopped reports whether m is held, suspended or recalled. In the last two cases, it schedules another check.
func (f *feeder) skipsStopped(m *spool.Message) bool {
	now := f.a.deps.Now()
	switch {
	case m.IsHeld(now):
		f.a.status.recordRetryAt(0)
		return true
	case f.a.deps.IsSuspended != nil && f.a.deps.IsSuspended(m):
		f.a.status.recordRetryAt(now.Add(suspendedRetryDelay))
		return true
	case f.a.transit.isRecalled(m.ID):
		f.a.status.recordUnanswered(m.ID)
		return true
	}
	return false
}

// routeRecipients returns the recipients of a message that belong to the attempt's route. ok is false if the routes
// cannot be read.
func (f *feeder) routeRecipients(m *spool.Message) (to []spool.Recipient, ok bool) {
	a := f.a
	for _, r := range m.To {
		switch key, err := a.plan.keyFor(m, r.Address); {
		case err != nil:
			a.recordReadError(err)
			return nil, false
		case key == a.plan.routeKey:
			to = append(to, r)
		case a.plan.atrn == nil, a.plan.isSplit:
			if !a.routeSet.scans.Swap(true) {
				a.Wake()
			}
		case key.route.ofAddress || key.route.inMailbox:
			if a.plan.atrn.hasOtherRoutes = true; !wasTried(r) { // another session follows immediately
				a.status.recordUnanswered(m.ID)
			}
		}
	}
	return to, true
}

// emitMessage emits m for some of its recipients. It returns false if the attempt must end.
func (f *feeder) emitMessage(m *spool.Message, to []spool.Recipient) bool {
	switch {
	case len(to) == 0:
		return true
	case f.remote.bodies != nil && f.remote.bodies.IsRemote(m.Body):
		return f.remote.emit(m, to)
	}
	return f.emitJobs(m, to, false)
}

// emitJobs emits m for the recipients to, in jobs of at most maxJobRecipients. loaded means that its body was loaded
// from the object store. It returns false if the attempt must end.
func (f *feeder) emitJobs(m *spool.Message, to []spool.Recipient, loaded bool) bool {
	var loadedBytes int64
	if loaded {
		loadedBytes = m.Size
	}
	to, batches := f.a.splitRecipients(m, to)
	for len(to) > 0 {
		n := min(len(to), maxJobRecipients)
		if !f.emitJob(&job{msg: m.AsPushed(), to: to[:n:n], loadedBytes: loadedBytes}) {
			return false
		}
		to = to[n:]
	}
	for _, batch := range batches {
		if !f.emitJob(&job{msg: m.AsPushed(), to: batch, batches: len(batches), loadedBytes: loadedBytes}) {
			return false
		}
	}
	return true
}

// emitJob sends a job to the workers. It returns false if the attempt must end.
func (f *feeder) emitJob(j *job) bool {
	f.outstanding.Add(1)
	j.turn = f.sizes.current
	j.mayBounce = slices.ContainsFunc(j.to, f.a.rejections.stillCounts)
	f.order.openJob(j)
	f.remote.loadedBytes.Add(j.loadedBytes)
	f.readAhead(j)
	if !f.pool.put(j) {
		f.abandonJob(j)
		return false
	}
	return true
}

// readAhead preloads a small body and adds its signed summary header (see jobSigner), so that the connection waits for
// neither. It ignores errors, which are detected when the pipeline prepares the job.
func (f *feeder) readAhead(j *job) {
	n := j.msg.Size
	if !f.connected.Load() || n > MaxSmallBody || f.readAheadBytes.Load()+n > MaxReadAheadBytes {
		return
	}
	if b, err := f.a.deps.State.ReadSmall(&j.msg); err == nil && b != nil {
		j.smallBody, j.readAheadBytes = b, n
		f.readAheadBytes.Add(n)
		f.signer.sign(j, f.a.openBody)
	}
}

// jobDone records that a job is no longer outstanding.
func (f *feeder) jobDone(j *job) {
	f.a.transit.end(j)
	f.pool.finish(j)
	f.order.closeJob(j)
	if f.outstanding.Add(-1) == 0 {
		signal(f.idle)
	}
}

// abandonJob releases an unanswered job. Its message stays in the queue unchanged.
func (f *feeder) abandonJob(j *job) {
	f.releaseReadAhead(j)
	f.a.status.recordUnanswered(j.msg.ID)
	f.jobDone(j)
}

// releaseReadAhead stops counting the body of j toward MaxReadAheadBytes and maxLoadedBytes.
func (f *feeder) releaseReadAhead(j *job) {
	f.remote.release(j)
	f.readAheadBytes.Add(-j.readAheadBytes)
	j.readAheadBytes = 0
}

// linger reports whether there is more to emit. It waits for the outstanding replies, because a failure makes the
// workers return their other jobs, and calls drained once none can return. Then it waits Config.Linger for new mail, if
// more is likely and no other route or queue needs the session.
func (f *feeder) linger(drained func()) bool {
	a := f.a
	wake := a.wake
	if a.routeSet.hasBacklog.Load() || a.cfg.Linger == 0 {
		wake = nil
	}
	interval := min(a.cfg.Linger, BacklogPollInterval)
	for waited := time.Duration(0); ; {
		postponed, open := f.order.count()
		if postponed > 0 || f.releaseWithheld() {
			return true
		}
		if open == 0 {
			drained()
		}
		var idle <-chan struct{}
		var poll <-chan time.Time
		othersWait := waited > 0 && a.deps.Backlog != nil && a.deps.Backlog.Load()
		switch {
		case open > 0:
			idle = f.order.settled
		case wake == nil:
			return false
		case f.outstanding.Load() > 0:
			idle = f.idle
		case f.expectsMail && waited < a.cfg.Linger && !othersWait:
			poll = time.After(interval)
		default:
			return false
		}
		select {
		case <-wake:
			f.expectsMail = true
			if !a.budget.hasStopped() && !a.isOverdue() {
				return true
			}
			wake = nil
		case <-a.control.halted():
			return false
		case <-f.ctx.Done():
			return false
		case <-idle:
		case <-poll:
			waited += interval
		}
	}
}

func (f *feeder) hasNewMail() bool {
	select {
	case <-f.a.wake:
		return true
	default:
		return false
	}
}
