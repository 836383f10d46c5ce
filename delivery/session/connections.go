package session

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// greetingGrace is how long a further connection that is no longer needed may take to open, so that it can end with QUIT. Ban
// tools count the connections that do not.
const greetingGrace = time.Second

// connections is what an attempt keeps about the connections of one run.
type connections struct {
	conns      map[plan.ConnID]*link
	target     *target                  // nil until the first dial has resolved it
	dialError  *smtpclient.ConnectError // of the last dial that failed
	localReply *localReply              // nil unless no server is usable

	noChunking bool // the server rejected BDAT, or disconnected with several messages unconfirmed

	slots   int            // taken from ConnSlots
	yielded int            // those that ConnSlots.Yield has asked for
	server  netip.AddrPort // of the last first connection to a customer's server
	counted serverUse      // the share of ServerConns for that
}

// link carries the plan's commands to the goroutine of one connection.
type link struct {
	id         plan.ConnID
	trace      *smtptrace.Session
	cancelDial context.CancelFunc // nil once it is open
	ready      chan struct{}      // signals a command, a reply or a lost connection

	mu      sync.Mutex // guards what follows, and the state of the connection's pipeline
	inbox   []*job     // not yet begun
	pauses  int        // negative replies that the plan has not seen; no job is begun meanwhile
	closing *plan.Close
}

func (l *link) add(j *job) {
	l.mu.Lock()
	l.inbox = append(l.inbox, j)
	l.mu.Unlock()
	concurrent.Signal(l.ready)
}

// hasJob reports whether a job may be begun. The caller must hold l.mu.
func (l *link) hasJob() bool { return len(l.inbox) > 0 && l.pauses == 0 && l.closing == nil }

// take removes and returns that job, or nil. The caller must hold l.mu.
func (l *link) take() *job {
	if !l.hasJob() {
		return nil
	}
	j := l.inbox[0]
	l.inbox = l.inbox[1:]
	return j
}

// resume ends a pause, and takes back the messages that were not begun.
func (l *link) resume() (unsent []*job) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses--
	l.inbox = slices.DeleteFunc(l.inbox, func(j *job) bool {
		if !j.isProbe() {
			unsent = append(unsent, j)
		}
		return !j.isProbe()
	})
	concurrent.Signal(l.ready)
	return unsent
}

func (a *attempt) send(s plan.Send) {
	a.stopIfRerouted()
	j := &job{planned: s.Job, msg: s.Job.Msg.AsPushed(), to: s.Job.To, awaitsEnvelope: s.AwaitsEnvelope, timeout: s.Timeout}
	if s.Job.IsThin && !a.reread(j) {
		a.step(plan.Dropped{Job: s.Job})
		return
	}
	a.conns[s.Conn].add(j)
}

// begin reports whether a connection may begin j now. Otherwise it returns j to the plan.
func (e *env) begin(j *job) bool {
	isHalted := e.isHalted()
	if !isHalted && e.transit.begin(j) {
		return true
	}
	e.post(func(a *attempt) {
		if isHalted {
			a.step(plan.Halt{})
			a.plan.Abandon(j.msg.ID)
		} else {
			a.reread(j) // it records why the recalled message stays queued
		}
		a.drop(j)
	})
	return false
}

// drop tells the plan that a connection has reported all that there is to report about j.
func (a *attempt) drop(j *job) {
	a.step(plan.Dropped{Job: j.planned})
	a.transit.end(j)
}

func (a *attempt) dial(d plan.Dial) {
	if a.isHalted() {
		a.step(plan.Halt{})
		a.step(plan.DialFailed{Conn: d.Conn})
		return
	}
	if d.IsFurther && !a.acquireSlot() {
		a.step(plan.DialFailed{Conn: d.Conn, HasNoSlot: true})
		return
	}
	l := &link{id: d.Conn, ready: make(chan struct{}, 1)}
	a.conns[d.Conn] = l
	if d.IsLocal || a.path.route.inMailbox {
		a.openLocal(l, d.IsLocal)
		return
	}
	ctx := a.control.dialCtx
	if d.IsFurther {
		a.slots++
		a.countAtServer(serverUse{active: a.counted.active + 1, further: a.slots})
		ctx = a.control.ctx
	}
	ctx, l.cancelDial = context.WithCancel(ctx)
	l.trace = a.Traces.OpenOutbound(string(a.queue), a.queue.Login())
	annotateTrace(l.trace, d.Next.Msg, d.Next.To) // an address filter must match even if the connection fails
	e, t, noChunking := &a.env, a.target, a.noChunking
	a.spawn(func() {
		defer l.trace.Close()
		e.serve(smtptrace.NewContext(ctx, l.trace), l, d, t, noChunking)
	})
}

func (a *attempt) acquireSlot() bool { return a.spareAtServer() > 0 && a.ConnSlots.Acquire() }

// annotateTrace passes a message's sending account and addresses to trace, so that trace filters can match them.
func annotateTrace(trace *smtptrace.Session, m *spool.Message, to []spool.Recipient) {
	if m.Sender != nil {
		trace.SetAccount(m.Sender.Login)
	}
	if !trace.IsTracing() {
		return
	}
	trace.MatchAddress(m.From)
	for i := range to {
		trace.MatchAddress(to[i].Address)
	}
}

func (a *attempt) recordDialError(l *link, connErr *smtpclient.ConnectError) {
	a.remove(l)
	a.dialError = connErr
	a.step(plan.DialFailed{Conn: l.id, WasReached: connErr.Host != ""})
}

func (a *attempt) recordConnection(c *conn, t *target) {
	a.MailLog.Connected(string(a.queue), c.Remote.String(), c.TLS)
	a.startTimeLimit()
	a.target = t
	if !c.isFurther && a.queue.IsAccount() && a.server != c.Remote {
		a.countAtServer(serverUse{})
		a.server = c.Remote
	}
	n := &a.progress
	n.wasConnected, n.reach = true, a.reachOfConn(c)
	if c.mainError != nil {
		n.mainError = c.mainError
	}
	if !a.hasFailed() {
		n.remote, n.banner = c.Remote.String(), c.Banner
	}
	c.cancelDial()
	c.cancelDial = nil
	a.step(plan.Connected{Conn: c.id, Server: c.describe()})
}

func (a *attempt) close(c plan.Close) {
	l := a.conns[c.Conn]
	if l == nil { // it had no slot
		return
	}
	if l.cancelDial != nil {
		time.AfterFunc(greetingGrace, l.cancelDial)
	}
	l.mu.Lock()
	l.closing = &c
	l.mu.Unlock()
	concurrent.Signal(l.ready)
}

// remove forgets a connection that has ended. The last one has the session's own slot.
func (a *attempt) remove(l *link) {
	delete(a.conns, l.id)
	if l.cancelDial != nil {
		l.cancelDial()
	}
	if a.slots > 0 {
		a.slots--
		a.ConnSlots.Release(a.yielded > 0)
		a.yielded = max(a.yielded-1, 0)
	}
}

// shareConnections gives up a further connection if the server or the node has too many.
func (a *attempt) shareConnections() {
	active, hasSpare := a.plan.ActiveConns()
	a.countAtServer(serverUse{active: active, further: a.slots})
	switch {
	case !hasSpare:
	case a.spareAtServer() < 0:
		a.step(plan.Yield{})
	case a.ConnSlots.Yield():
		a.yielded++
		a.step(plan.Yield{})
	}
}

func (a *attempt) countAtServer(use serverUse) {
	if a.server.IsValid() && use != a.counted {
		a.ServerConns.change(a.server, a.counted, use)
		a.counted = use
	}
}

// spareAtServer is like ServerConns.spare, but leaves a connection to callouts.
func (a *attempt) spareAtServer() int {
	if !a.server.IsValid() { // the scheduler limits each outbound destination
		return 1
	}
	spare := a.ServerConns.spare(a.server, a.cfg)
	if a.plan.CachesUsers {
		spare--
	}
	return spare
}

// target is where an attempt's connections go.
type target struct {
	smtpclient.Target
	policyReply mail.Reply // defers mail that requires the TLS policy; see relaxTLSPolicy
}
