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
	MaxPageMessages       = 64                    // rows in memory at once
	maxReadAheadJobs      = 16                    // handed out and not taken
	jobsPerExtraWorker    = 100                   // between two further lanes
	MaxPostponed          = 256                   // messages that are kept for the end of a pass
	postponeAfterAttempts = 2                     // after so many lost connections a message goes last
	maxPageBytes          = 1 << 20               // of a page's rows
	MaxReadAheadBytes     = 128 << 10             // of bodies that are read while others are being sent
	BacklogPollInterval   = 20 * time.Millisecond // how often a session that lingers looks whether its place is wanted
)

// feeder reads one pass's messages in order of arrival and hands them out as jobs.
type feeder struct {
	s      *Session
	pass   *pass
	out    chan *job
	ctx    context.Context
	cancel context.CancelFunc

	// postponed broke the connection again and again. They go last: one message
	// that a server chokes on must not keep all others from arriving.
	postponed []spool.Message

	// flows: a connection stands. Before, bodies are not read: most servers that
	// are tried are offline.
	connected      atomic.Bool
	readAheadBytes atomic.Int64 // bytes of bodies in out

	outstanding atomic.Int64 // jobs that were handed out, and are neither answered for nor handed back

	jobsSinceGrowth int           // jobs, since a further lane was asked for
	needWorker      chan struct{} // so much waits that a further lane is worth its connection
	failedOver      atomic.Bool   // a server has put off what it was shown, and needs to see no more

	drained  chan struct{} // closed when all that waited at the beginning was handed out
	finished bool          // everything there was has been handed out
}

func newFeeder(s *Session, p *pass) *feeder {
	f := &feeder{s: s, pass: p, out: make(chan *job, maxReadAheadJobs), drained: make(chan struct{}), needWorker: make(chan struct{}, 1)}
	f.ctx, f.cancel = context.WithCancel(s.control.ctx)
	return f
}

func (f *feeder) run() {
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
		drained()
		if !f.linger() {
			f.finished = true
			return
		}
	}
}

// nextPage gives the next messages, and whether there are more behind them. It checks
// that the queue may still be pushed; the claim has asked that for the first ones.
// What comes after the last page was read is told by a hint (linger), and a lost hint
// is made up for by the row: Finish finds what came after the messages seen.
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

// readPage reads messages after one.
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

// suspendedRetryDelay is when a message that a rule suspends is looked at again, should it not have got its hold.
const suspendedRetryDelay = time.Minute

// handleMessage decides about one message; false: hand out no more.
func (f *feeder) handleMessage(m *spool.Message) bool {
	if f.s.isHalted() || f.ctx.Err() != nil {
		return false
	}
	now := f.s.deps.Now()
	f.s.status.update(func(n *progress) { n.lastSeen = max(n.lastSeen, m.ID) })
	switch {
	case m.Hold != nil && (m.Hold.Until == 0 || m.Hold.Until > now):
	case f.s.deps.IsSuspended != nil && f.s.deps.IsSuspended(m):
		f.s.status.recordRetryAt(now.Add(suspendedRetryDelay))
	case m.RetryAt > now && !f.s.cause.IsUrgent():
		f.s.status.recordRetryAt(m.RetryAt)
	case allUnknown(m), // servers slow down or disconnect after a few unknown users, so other mail goes first
		m.Attempts >= postponeAfterAttempts && (wasInterrupted(m) || f.s.policy.serverState.lastSessionLost && wasRejected(m)) && len(f.postponed) < MaxPostponed:
		if !f.postpone(m) {
			return false
		}
	default:
		return f.emitMessage(m)
	}
	f.pass.after = m.ID
	return true
}

// wasInterrupted reports whether the last try of a message ended with a lost connection:
// words without a reply code.
func wasInterrupted(m *spool.Message) bool {
	for _, r := range m.To {
		if r.LastReply.Code == 0 && r.LastReply.Text != "" {
			return true
		}
	}
	return false
}

// wasRejected reports whether the last try of a message was refused for good, and it is kept all the same. Servers hang
// up after a few such refusals, and what is behind them would never have its turn.
func wasRejected(m *spool.Message) bool {
	return slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return r.LastReply.Permanent() })
}

// passRecipients returns the recipients of a message that belong to this pass, and schedules a pass for each other
// route. A pass starts at the message that scheduled it, so the first call for each message must be in order
// of arrival, even if the message is postponed. ok is false if the routes cannot be read.
func (f *feeder) passRecipients(m *spool.Message) (to []spool.Recipient, ok bool) {
	if f.s.queue.IsOutbound() {
		if p := f.s.plan.outboundPass(m); !p.sameRoute(f.pass) {
			f.s.plan.schedule(p, m.ID)
			return nil, true
		}
	}
	if f.s.plan.routes == nil {
		return m.To, true
	}
	for _, r := range m.To {
		route, err := f.s.plan.routes.lookup(r.Address.Domain())
		if err == nil && route == f.pass.route {
			to = append(to, r)
			continue
		}
		if err == nil {
			err = f.s.plan.scheduleDomain(r.Address.Domain(), m.ID)
		}
		if err != nil {
			f.s.recordReadError(err)
			return nil, false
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

// emitMessage gives out a message's recipients on this route, in jobs of at most maxJobRecipients.
func (f *feeder) emitMessage(m *spool.Message) bool {
	to, ok := f.passRecipients(m)
	if !ok {
		return false
	}
	to, batches := f.s.policy.splitRecipients(m, to)
	for len(to) > 0 {
		n := min(len(to), maxJobRecipients)
		if !f.emitJob(&job{msg: *m, to: to[:n:n]}) {
			return false
		}
		to = to[n:]
	}
	for _, batch := range batches {
		if !f.emitJob(&job{msg: *m, to: batch, batches: len(batches)}) {
			return false
		}
	}
	f.pass.after = max(f.pass.after, m.ID)
	return true
}

// emitJob hands out a job; false: hand out no more.
func (f *feeder) emitJob(j *job) bool {
	f.outstanding.Add(1)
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

// maybeRequestWorker asks for a further lane when the others do not keep up with a long queue, and the server
// takes what it has.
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

// spawnWorkers begins further lanes to servers in the world, at most n, one after the other as they are
// called for. There is no order to keep, as there is with a customer's mail.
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

// readAhead reads a small body before its turn comes, so that the connection does
// not wait for the disk. What goes wrong is found when the body is opened.
func (f *feeder) readAhead(j *job) {
	n := j.msg.Size
	if !f.connected.Load() || n > MaxSmallBody || f.readAheadBytes.Load()+n > MaxReadAheadBytes {
		return
	}
	if b, err := f.s.deps.State.ReadSmall(&j.msg); err == nil && b != nil {
		j.smallBody, j.readAheadBytes = b, n
		f.readAheadBytes.Add(n)
	}
}

// jobDone notes that a job was answered for.
func (f *feeder) jobDone() { f.outstanding.Add(-1) }

// abandonJob takes a job that got no answer: it stays in the queue as it was.
func (f *feeder) abandonJob(j *job) {
	f.releaseReadAhead(j)
	f.s.status.recordUnanswered(j)
	f.jobDone()
}

// releaseReadAhead notes that a job's turn has come.
func (f *feeder) releaseReadAhead(j *job) {
	f.readAheadBytes.Add(-j.readAheadBytes)
	j.readAheadBytes = 0
}

// linger waits a moment for new mail; true: read again. Where another route waits
// for its turn it does not, and where other queues wait for this session's place
// only for the answers to what was sent: in a storm of logins the moment would be
// most of a session's time.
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
	for waited := interval; ; waited += interval {
		select {
		case <-f.s.control.wake:
			return true
		case <-f.s.control.stop:
			return false
		case <-f.ctx.Done():
			return false
		case <-t.C:
		}
		if expired := waited >= linger || f.s.deps.Backlog != nil && f.s.deps.Backlog.Load(); expired {
			if f.outstanding.Load() == 0 || linger == 0 {
				return false
			}
			waited = 0
		}
		t.Reset(interval)
	}
}
