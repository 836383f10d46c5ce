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
	PageMessages  = 64                    // rows in memory at once
	aheadMessages = 16                    // handed out and not taken
	laneMessages  = 100                   // between two further lanes
	MaxPostponed  = 256                   // messages that are kept for the end of a pass
	lostAttempts  = 2                     // after so many lost connections a message goes last
	messagesBytes = 1 << 20               // of a page's rows
	AheadBytes    = 128 << 10             // of bodies that are read while others are being sent
	CrowdedLook   = 20 * time.Millisecond // how often a session that lingers looks whether its place is wanted
)

// feed reads one pass's messages in order of arrival and hands them out as jobs.
type feed struct {
	s      *Session
	p      *pass
	out    chan *job
	ctx    context.Context
	cancel context.CancelFunc

	// postponed broke the connection again and again. They go last: one message
	// that a server chokes on must not keep all others from arriving.
	postponed []spool.Message

	// flows: a connection stands. Before, bodies are not read: most servers that
	// are tried are offline.
	flows atomic.Bool
	ahead atomic.Int64 // bytes of bodies in out

	open atomic.Int64 // jobs that were handed out, and are neither answered for nor handed back

	handed int           // jobs, since a further lane was asked for
	much   chan struct{} // so much waits that a further lane is worth its connection
	passed atomic.Bool   // a server has put off what it was shown, and needs to see no more

	drained  chan struct{} // closed when all that waited at the beginning was handed out
	finished bool          // everything there was has been handed out
}

func newFeed(s *Session, p *pass) *feed {
	f := &feed{s: s, p: p, out: make(chan *job, aheadMessages), drained: make(chan struct{}), much: make(chan struct{}, 1)}
	f.ctx, f.cancel = context.WithCancel(s.control.ctx)
	return f
}

func (f *feed) run() {
	drained := sync.OnceFunc(func() { close(f.drained) })
	for {
		page, more, err := f.page()
		if err != nil {
			f.s.broken(err)
			return
		}
		for i := range page {
			if !f.message(&page[i]) {
				return
			}
		}
		if more {
			continue
		}
		late := f.postponed
		f.postponed = nil
		for i := range late {
			if !f.hand(&late[i]) {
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

// page gives the next messages, and whether there are more behind them. It checks
// that the queue may still be pushed; the claim has asked that for the first ones.
// What comes after the last page was read is told by a hint (linger), and a lost hint
// is made up for by the row: Finish finds what came after the messages seen.
func (f *feed) page() (page []spool.Message, more bool, err error) {
	if h := f.s.plan.head; h != nil {
		f.s.plan.head = nil
		return h.messages, h.more, nil
	}
	sus, err := f.s.deps.Rows.ActiveSuspension(f.s.queue, f.s.deps.Now())
	if err != nil || sus != nil {
		f.s.control.halt()
		return nil, false, err
	}
	return f.s.page(f.p.after)
}

// page reads messages after one.
func (s *Session) page(after mail.ID) (page []spool.Message, more bool, err error) {
	size := 0
	var rerr error
	for m := range s.deps.Rows.Messages(s.queue, after, &rerr) {
		page = append(page, m)
		for _, r := range m.To {
			size += len(r.Address) + len(r.LastReply.Text) + 200
		}
		if more = len(page) == PageMessages || size > messagesBytes; more {
			break
		}
	}
	return page, more, s.status.hardError(rerr)
}

// stoppedLook is when a message that a rule suspends is looked at again, should it not have got its hold.
const stoppedLook = time.Minute

// message decides about one message; false: hand out no more.
func (f *feed) message(m *spool.Message) bool {
	if f.s.halted() || f.ctx.Err() != nil {
		return false
	}
	now := f.s.deps.Now()
	f.s.status.note(func(n *notes) { n.seen = max(n.seen, m.ID) })
	switch {
	case m.Hold != nil && (m.Hold.Until == 0 || m.Hold.Until > now):
	case f.s.deps.Stops != nil && f.s.deps.Stops(m):
		f.s.status.stays(now.Add(stoppedLook))
	case m.RetryAt > now && !f.s.cause.IsUrgent():
		f.s.status.stays(m.RetryAt)
	case allUnknown(m), // servers slow down or disconnect after a few unknown users, so other mail goes first
		m.Attempts >= lostAttempts && (brokeOff(m) || f.s.policy.serverState.cut && turnedDown(m)) && len(f.postponed) < MaxPostponed:
		if !f.postpone(m) {
			return false
		}
	default:
		return f.hand(m)
	}
	f.p.after = m.ID
	return true
}

// brokeOff reports whether the last try of a message ended with a lost connection:
// words without a reply code.
func brokeOff(m *spool.Message) bool {
	for _, r := range m.To {
		if r.LastReply.Code == 0 && r.LastReply.Text != "" {
			return true
		}
	}
	return false
}

// turnedDown reports whether the last try of a message was refused for good, and it is kept all the same. Servers hang
// up after a few such refusals, and what is behind them would never have its turn.
func turnedDown(m *spool.Message) bool {
	return slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return r.LastReply.Permanent() })
}

// onRoute returns the recipients of a message that belong to this pass, and schedules a pass for each other
// route. A pass starts at the message that scheduled it, so the first call for each message must be in order
// of arrival, even if the message is postponed. ok is false if the routes cannot be read.
func (f *feed) onRoute(m *spool.Message) (to []spool.Recipient, ok bool) {
	if f.s.queue.IsOutbound() {
		if p := f.s.plan.outboundPass(m); !p.sameWay(f.p) {
			f.s.plan.found(p, m.ID)
			return nil, true
		}
	}
	if f.s.plan.routes == nil {
		return m.To, true
	}
	for _, r := range m.To {
		route, err := f.s.plan.routes.of(r.Address.Domain())
		if err == nil && route == f.p.route {
			to = append(to, r)
			continue
		}
		if err == nil {
			err = f.s.plan.discover(r.Address.Domain(), m.ID)
		}
		if err != nil {
			f.s.broken(err)
			return nil, false
		}
	}
	return to, true
}

// postpone keeps a message for the end of the pass. It returns false if the pass must end.
func (f *feed) postpone(m *spool.Message) bool {
	if to, ok := f.onRoute(m); len(to) == 0 {
		return ok
	}
	if f.postponed = append(f.postponed, *m); len(f.postponed) <= MaxPostponed {
		return true
	}
	oldest := &f.postponed[0]
	f.postponed = f.postponed[1:]
	return f.hand(oldest)
}

// hand gives out a message's recipients on this route, in jobs of at most maxPerTransaction.
func (f *feed) hand(m *spool.Message) bool {
	to, ok := f.onRoute(m)
	if !ok {
		return false
	}
	to, apart := f.s.policy.apart(m, to)
	for len(to) > 0 {
		n := min(len(to), maxPerTransaction)
		if !f.give(&job{msg: *m, to: to[:n:n]}) {
			return false
		}
		to = to[n:]
	}
	for _, share := range apart {
		if !f.give(&job{msg: *m, to: share, shares: len(apart)}) {
			return false
		}
	}
	f.p.after = max(f.p.after, m.ID)
	return true
}

// give hands out a job; false: hand out no more.
func (f *feed) give(j *job) bool {
	f.open.Add(1)
	f.readAhead(j)
	f.call()
	select {
	case f.out <- j:
		return true
	case <-f.ctx.Done():
	case <-f.s.control.stop:
	}
	f.back(j)
	return false
}

// call asks for a further lane when the others do not keep up with a long queue, and the server
// takes what it has.
func (f *feed) call() {
	if f.handed++; f.handed < laneMessages || len(f.out) < cap(f.out) || f.passed.Load() {
		return
	}
	taken := false
	if f.s.status.note(func(n *notes) { taken = n.sent > 0 }); !taken {
		return
	}
	select {
	case f.much <- struct{}{}:
		f.handed = 0
	default:
	}
}

// invite begins further lanes to servers in the world, at most n, one after the other as they are
// called for. There is no order to keep, as there is with a customer's mail.
func (f *feed) invite(n int, further func(), over <-chan struct{}) {
	for range n {
		select {
		case <-f.much:
			further()
		case <-over:
			return
		}
	}
}

// readAhead reads a small body before its turn comes, so that the connection does
// not wait for the disk. What goes wrong is found when the body is opened.
func (f *feed) readAhead(j *job) {
	n := j.msg.Size
	if !f.flows.Load() || n > SmallBody || f.ahead.Load()+n > AheadBytes {
		return
	}
	if b, err := f.s.deps.Rows.ReadSmall(&j.msg); err == nil && b != nil {
		j.small, j.ahead = b, n
		f.ahead.Add(n)
	}
}

// gone notes that a job was answered for.
func (f *feed) gone() { f.open.Add(-1) }

// back takes a job that got no answer: it stays in the queue as it was.
func (f *feed) back(j *job) {
	f.taken(j)
	f.s.status.unanswered(j)
	f.gone()
}

// taken notes that a job's turn has come.
func (f *feed) taken(j *job) {
	f.ahead.Add(-j.ahead)
	j.ahead = 0
}

// linger waits a moment for new mail; true: read again. Where another route waits
// for its turn it does not, and where other queues wait for this session's place
// only for the answers to what was sent: in a storm of logins the moment would be
// most of a session's time.
func (f *feed) linger() bool {
	for _, p := range f.s.plan.passes {
		if p != f.p && p.pending {
			return false
		}
	}
	linger := f.s.cfg.Linger
	look := min(linger, CrowdedLook)
	t := time.NewTimer(look)
	defer t.Stop()
	for waited := look; ; waited += look {
		select {
		case <-f.s.control.wake:
			return true
		case <-f.s.control.stop:
			return false
		case <-f.ctx.Done():
			return false
		case <-t.C:
		}
		if over := waited >= linger || f.s.deps.Crowded != nil && f.s.deps.Crowded.Load(); over {
			if f.open.Load() == 0 || linger == 0 {
				return false
			}
			waited = 0
		}
		t.Reset(look)
	}
}
