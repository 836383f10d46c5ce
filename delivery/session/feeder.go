package session

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	MaxPageMessages       = 64                    // message records read into memory at a time
	maxReadAheadJobs      = 16                    // jobs buffered between the feeder and the workers
	jobsPerExtraWorker    = 100                   // minimum number of jobs between requests for another worker
	MaxPostponed          = 256                   // messages that can be postponed to the end of a pass
	postponeAfterAttempts = 2                     // attempts after which a message that breaks connections is sent last
	maxPageBytes          = 1 << 20               // approximate size limit of the records in a page
	MaxReadAheadBytes     = 128 << 10             // total size of the bodies that are read ahead
	BacklogPollInterval   = 20 * time.Millisecond // how often a lingering session checks if other queues need its slot
)

// feeder reads the messages of one pass in order of arrival and sends them to the workers as jobs.
type feeder struct {
	s      *Session
	pass   *pass
	out    chan *job
	ctx    context.Context
	cancel context.CancelFunc

	// postponed holds messages that have repeatedly broken the connection or have only unknown recipients. They are
	// sent last, so that they cannot block the rest of the queue.
	postponed []spool.Message

	// connected is set once a connection is established. Bodies are not read ahead until then, because most
	// attempts find the server offline.
	connected      atomic.Bool
	readAheadBytes atomic.Int64 // total size of the bodies buffered in out
	signer         jobSigner    // adds the signed summary header to those bodies

	remote *remoteLoader

	outstanding atomic.Int64  // jobs emitted but not yet finished or abandoned
	idle        chan struct{} // signals that outstanding has fallen to zero

	jobsSinceGrowth int           // jobs emitted since the last request for another worker
	needWorker      chan struct{} // signals that the backlog justifies another connection
	failedOver      atomic.Bool   // a worker has failed over, so no more workers are requested

	drained  chan struct{} // closed when the feeder first reaches the end of the queue
	finished bool          // all messages of the pass have been emitted
}

func newFeeder(s *Session, p *pass) *feeder {
	f := &feeder{s: s, pass: p, out: make(chan *job, maxReadAheadJobs), drained: make(chan struct{}), needWorker: make(chan struct{}, 1), idle: make(chan struct{}, 1)}
	f.ctx, f.cancel = context.WithCancel(s.control.ctx)
	f.remote = newRemoteLoader(f)
	if !s.queue.IsOutbound() {
		f.signer.current = s.deps.Signer
	}
	return f
}

func (f *feeder) run() {
	defer f.remote.abandonLate()
	drained := sync.OnceFunc(func() { close(f.drained) })
	for {
		page, more, err := f.nextPage()
		if err != nil {
			f.s.recordReadError(err)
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
		postponed := f.postponed
		f.postponed = nil
		for i := range postponed {
			if !f.emitMessage(&postponed[i]) {
				return
			}
		}
		if !f.remote.emitLate(true) {
			return
		}
		if len(f.remote.late) > 0 { // interrupted by new mail
			continue
		}
		drained()
		if !f.linger() {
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
	if h := f.s.plan.head; h != nil {
		f.s.plan.head = nil
		return h.messages, h.more, nil
	}
	sus, err := f.s.deps.State.ActiveSuspension(f.s.queue, f.s.deps.Now())
	if err != nil || sus != nil {
		f.s.control.halt()
		return nil, false, err
	}
	return f.s.readPage(f.pass.after)
}

// readPage reads one page of messages whose IDs are greater than after.
func (s *Session) readPage(after mail.ID) (page []spool.Message, more bool, err error) {
	size := 0
	var rerr error
	for m := range s.deps.State.Messages(s.queue, after, &rerr) {
		page = append(page, m)
		for _, r := range m.To {
			size += len(r.Address) + len(r.LastReply.Text) + 200
		}
		if more = len(page) == MaxPageMessages || size > maxPageBytes; more {
			break
		}
	}
	return page, more, s.status.ignoreDamaged(rerr)
}

// suspendedRetryDelay is the delay before rechecking a message that a rule suspends, in case its hold has not been
// recorded by then.
const suspendedRetryDelay = time.Minute

// handleMessage skips, postpones or emits a message. It returns false if the pass must end.
func (f *feeder) handleMessage(m *spool.Message) bool {
	if f.mustEnd() {
		return false
	}
	now := f.s.deps.Now()
	f.s.status.update(func(n *progress) { n.lastSeen = max(n.lastSeen, m.ID) })
	own := f.ownPart(m)
	switch {
	case f.s.plan.isLane && len(own.To) == 0, f.skipsStopped(m):
	case f.skipsDeferred(own, now):
		f.s.status.recordRetryAt(m.RetryAt)
	case allUnknown(own), // servers slow down or disconnect after a few unknown users, so other mail goes first
		m.Attempts >= postponeAfterAttempts && (wasInterrupted(own) || f.s.policy.serverState.lastSessionLost && wasRejected(own)) && len(f.postponed) < MaxPostponed:
		if !f.postpone(m) {
			return false
		}
	default:
		return f.emitMessage(m)
	}
	f.pass.after = m.ID
	return true
}

// ownPart returns m with only the recipients of this lane, so that a deferral on another route does not delay them.
// Outside a lane, it returns m.
func (f *feeder) ownPart(m *spool.Message) *spool.Message {
	if !f.s.plan.isLane {
		return m
	}
	own := *m
	own.To, _ = f.passRecipients(m) // an error fails the lane
	if !slices.ContainsFunc(own.To, wasTried) {
		own.RetryAt = 0
	}
	return &own
}

func wasTried(r spool.Recipient) bool { return r.LastReply != mail.Reply{} }

func (f *feeder) mustEnd() bool { return f.s.isHalted() || f.ctx.Err() != nil }

// skipsStopped reports whether m is held or suspended. For a suspended message, it schedules another check.
func (f *feeder) skipsStopped(m *spool.Message) bool {
	now := f.s.deps.Now()
	switch {
	case m.Hold != nil && (m.Hold.Until == 0 || m.Hold.Until > now):
		return true
	case f.s.deps.IsSuspended != nil && f.s.deps.IsSuspended(m):
		f.s.status.recordRetryAt(now.Add(suspendedRetryDelay))
		return true
	}
	return false
}

// skipsDeferred reports whether the session leaves m for a later attempt because of its previous result.
//
// A rejected message may bounce after MaxTries attempts, and any customer's mail can be a wake-up message, so a
// wake-up does not use up those attempts. It does retry the mail of a server that rejects everything, because the
// customer may have repaired that server.
func (f *feeder) skipsDeferred(m *spool.Message, now mail.Time) bool {
	switch {
	case m.RetryAt <= now:
		return false
	case f.s.cause == spool.CauseFastRetry:
		return wasAnswered(m)
	case f.s.cause == spool.CauseWakeup && wasRejected(m):
		return f.s.policy.serverState.problem == nil
	}
	return !f.s.cause.IsUrgent()
}

// wasInterrupted reports whether the last attempt for m ended with a lost connection, which is stored as reply text
// without a code.
func wasInterrupted(m *spool.Message) bool {
	for _, r := range m.To {
		if r.LastReply.Code == 0 && r.LastReply.Text != "" {
			return true
		}
	}
	return false
}

// wasRejected reports whether m got a permanent rejection in its last attempt but stayed queued. Servers disconnect
// after a few rejections, so such messages could starve the mail behind them.
func wasRejected(m *spool.Message) bool {
	return slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return r.LastReply.Permanent() })
}

// passRecipients returns the recipients of a message that belong to this pass, and schedules a pass for each other
// route. A pass starts at the message that scheduled it, so the first call for each message must be in order
// of arrival, even if the message is postponed. ok is false if the routes cannot be read.
func (f *feeder) passRecipients(m *spool.Message) (to []spool.Recipient, ok bool) {
	plan := &f.s.plan
	if plan.router == nil {
		if p := plan.outboundPass(m); !p.sameRoute(f.pass) {
			plan.schedule(p, m.ID)
			return nil, true
		}
		return m.To, true
	}
	for _, r := range m.To {
		switch p, err := plan.passFor(m, &r); {
		case err != nil:
			f.s.recordReadError(err)
			return nil, false
		case p.sameRoute(f.pass):
			to = append(to, r)
		case plan.atrn != nil && (p.route.ofAddress || p.route.inMailbox):
			if plan.atrn.hasOtherRoutes = true; !wasTried(r) { // another session follows immediately
				f.s.status.recordUnanswered(m.ID)
			}
		default:
			plan.schedule(p, m.ID)
		}
	}
	return to, true
}

// postpone keeps a message for the end of the pass. It returns false if the pass must end.
func (f *feeder) postpone(m *spool.Message) bool {
	if to, ok := f.passRecipients(m); len(to) == 0 {
		return ok
	}
	if f.postponed = append(f.postponed, *m); len(f.postponed) <= MaxPostponed {
		return true
	}
	oldest := &f.postponed[0]
	f.postponed = f.postponed[1:]
	return f.emitMessage(oldest)
}

// emitMessage emits the recipients of m that belong to this pass. It returns false if the pass must end.
func (f *feeder) emitMessage(m *spool.Message) bool {
	to, ok := f.passRecipients(m)
	switch {
	case len(to) == 0:
	case f.remote.bodies != nil && f.remote.bodies.IsRemote(m.Body):
		ok = f.remote.emit(m, to)
	default:
		ok = f.emitJobs(m, to, false)
	}
	if ok {
		f.pass.after = max(f.pass.after, m.ID)
	}
	return ok
}

// emitJobs emits m for the recipients to, in jobs of at most maxJobRecipients. loaded means that its body was loaded
// from the object store. It returns false if the pass must end.
func (f *feeder) emitJobs(m *spool.Message, to []spool.Recipient, loaded bool) bool {
	var loadedBytes int64
	if loaded {
		loadedBytes = m.Size
	}
	to, batches := f.s.policy.splitRecipients(m, to)
	for len(to) > 0 {
		n := min(len(to), maxJobRecipients)
		if !f.emitJob(&job{msg: *m, to: to[:n:n], loadedBytes: loadedBytes}) {
			return false
		}
		to = to[n:]
	}
	for _, batch := range batches {
		if !f.emitJob(&job{msg: *m, to: batch, batches: len(batches), loadedBytes: loadedBytes}) {
			return false
		}
	}
	return true
}

// emitJob sends a job to the workers. It returns false if the pass must end.
func (f *feeder) emitJob(j *job) bool {
	f.outstanding.Add(1)
	f.remote.loadedBytes.Add(j.loadedBytes)
	f.readAhead(j)
	f.maybeRequestWorker()
	select {
	case f.out <- j:
		return true
	case <-f.ctx.Done():
	case <-f.s.control.stop:
	}
	f.abandonJob(j)
	return false
}

// maybeRequestWorker requests another worker if the current ones cannot keep up with a long queue and the server is
// accepting mail.
func (f *feeder) maybeRequestWorker() {
	if f.jobsSinceGrowth++; f.jobsSinceGrowth < jobsPerExtraWorker || len(f.out) < cap(f.out) || f.failedOver.Load() {
		return
	}
	anySent := false
	if f.s.status.update(func(n *progress) { anySent = n.sent > 0 }); !anySent {
		return
	}
	select {
	case f.needWorker <- struct{}{}:
		f.jobsSinceGrowth = 0
	default:
	}
}

// spawnWorkers starts up to n extra workers for an outbound queue, one for each request on needWorker. Unlike mail
// for a customer, outbound mail need not be delivered in order.
func (f *feeder) spawnWorkers(n int, spawn func(), done <-chan struct{}) {
	for range n {
		select {
		case <-f.needWorker:
			spawn()
		case <-done:
			return
		}
	}
}

// readAhead preloads a small body and adds its signed summary header (see jobSigner), so that the connection waits for
// neither. It ignores errors, which are detected when the pipeline prepares the job.
func (f *feeder) readAhead(j *job) {
	n := j.msg.Size
	if !f.connected.Load() || n > MaxSmallBody || f.readAheadBytes.Load()+n > MaxReadAheadBytes {
		return
	}
	if b, err := f.s.deps.State.ReadSmall(&j.msg); err == nil && b != nil {
		j.smallBody, j.readAheadBytes = b, n
		f.readAheadBytes.Add(n)
		f.signer.sign(j, f.s.openBody)
	}
}

// jobDone records that a job is no longer outstanding.
func (f *feeder) jobDone() {
	if f.outstanding.Add(-1) == 0 {
		select {
		case f.idle <- struct{}{}:
		default:
		}
	}
}

// abandonJob releases an unanswered job. Its message stays in the queue unchanged.
func (f *feeder) abandonJob(j *job) {
	f.releaseReadAhead(j)
	f.s.status.recordUnanswered(j.msg.ID)
	f.jobDone()
}

// releaseReadAhead stops counting the body of j toward MaxReadAheadBytes and maxLoadedBytes.
func (f *feeder) releaseReadAhead(j *job) {
	f.remote.release(j)
	f.readAheadBytes.Add(-j.readAheadBytes)
	j.readAheadBytes = 0
}

// linger waits briefly for new mail and reports whether the queue should be read again. It returns immediately if
// another pass is pending. If other queues need the session's slot, it waits only for outstanding replies, because
// lingering would take up most of each session during a burst of logins.
func (f *feeder) linger() bool {
	for _, p := range f.s.plan.passes {
		if p != f.pass && p.pending {
			return false
		}
	}
	linger := f.s.cfg.Linger
	interval := min(linger, BacklogPollInterval)
	t := time.NewTimer(interval)
	defer t.Stop()
	var idle <-chan struct{} // replaces the timer while only outstanding replies keep the session open
	for waited := time.Duration(0); ; {
		select {
		case <-f.s.wake:
			return true
		case <-f.s.control.stop:
			return false
		case <-f.ctx.Done():
			return false
		case <-idle:
			waited = 0
		case <-t.C:
			waited += interval
		}
		expired := waited >= linger || f.s.deps.Backlog != nil && f.s.deps.Backlog.Load()
		switch {
		case !expired:
			idle = nil
			t.Reset(interval)
		case f.outstanding.Load() == 0 || linger == 0:
			return false
		default:
			idle = f.idle
		}
	}
}
