package session

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// lane sends a feed's jobs over one connection at a time. What it takes from the feed
// stands in its ledger until it is answered for, and what is still there when the lane ends
// is handed back.
type lane struct {
	s   *Session
	f   *feed
	t   smtpclient.Target
	led ledger
	tap *smtptrace.Session

	unsafe     mail.Reply // why only some messages may go: see loosen
	noChunking bool       // the server does not keep its promise of CHUNKING, or hangs up amid mail
	stands     func()     // is told when further lanes may join: a connection stands, and its server is known
	first      sync.Once  // for stands

	luck     luck
	others   others
	stood    bool         // a connection has stood
	answered atomic.Int64 // messages that this connection brought an answer for
	moved    atomic.Int64 // of them, those of which a recipient has left the queue
}

// lanes sends everything the feed gives. The first lane decides about the route;
// further ones join it when it has a connection.
func (s *Session) lanes(f *feed) {
	var wg sync.WaitGroup
	defer wg.Wait()
	l := &lane{s: s, f: f}
	defer l.handBack()
	if !l.ready() {
		return
	}
	if login := s.box(); login != "" {
		l.keep(login)
		return
	}
	l.appear()
	defer l.tap.Close()
	var t smtpclient.Target
	var ref *smtpclient.ConnectError
	s.seek(func() { t, ref = s.target(f.p) })
	if ref != nil {
		l.refused(ref)
		return
	}
	t.NoReport, t.RequireTLS = s.quiet(), f.p.requireTLS && t.Outbound
	l.t = t
	further := func() {
		wg.Go(func() {
			defer s.guard()
			(&lane{s: s, f: f, t: t, stands: func() {}}).join()
		})
	}
	over := make(chan struct{})
	defer close(over)
	l.stands = func() {
		if s.req.ATRN != nil {
			return
		}
		if s.queue.IsOutbound() {
			wg.Go(func() { f.invite(s.req.Lanes-1, further, over) })
			return
		}
		if s.row.Messages < 2 {
			return
		}
		for range s.cfg.ConnectionsPerAccount - 1 {
			further()
		}
	}
	l.run(nil)
}

// connect gives a connection to the server of a target.
func (s *Session) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if s.req.ATRN != nil {
		return s.req.ATRN.greet(ctx, s)
	}
	return s.client.connect(ctx, t)
}

func (s *Session) target(p *pass) (smtpclient.Target, *smtpclient.ConnectError) {
	if s.queue.IsOutbound() {
		if t, ref, ours := s.moved(); ours {
			return t, ref
		}
		return OutboundTarget(s.control.dialling, &s.client.Client, s.cfg, s.queue.Domain())
	}
	return routeTarget(s.queue.Login(), p.route)
}

// join is run for a further lane: it takes no job before its connection stands.
func (l *lane) join() {
	defer l.handBack()
	l.appear()
	defer l.tap.Close()
	c, ref := l.s.connect(smtptrace.NewContext(l.s.control.dialling, l.tap), l.t)
	if ref != nil {
		l.tap.Note(ref.Error())
		return
	}
	l.run(c)
}

// handBack ends a lane: what it had taken and got no answer for stays in the queue.
func (l *lane) handBack() {
	for len(l.led.jobs) > 0 {
		j := l.led.jobs[0]
		l.led.remove(j)
		if l.tell(j) {
			l.f.gone()
		} else {
			l.f.back(j)
		}
	}
}

// ready waits until there is a job to send; false: there will be none, or it is not to
// be begun.
func (l *lane) ready() bool {
	if len(l.led.jobs) == 0 {
		j, ok := <-l.f.out
		if !ok {
			return false
		}
		l.led.take(j)
		l.f.taken(j)
	}
	return !l.s.halted()
}

// run sends what the ledger holds and what the feed gives, over c or a new connection.
// When a server ends a connection after a number of messages, another one is made.
func (l *lane) run(c *conn) {
	s := l.s
	for l.ready() {
		if c == nil {
			var ref *smtpclient.ConnectError
			if s.seek(func() { c, ref = s.connect(smtptrace.NewContext(s.control.dialling, l.tap), l.t) }); ref != nil {
				if l.back() || l.loosen(ref) {
					continue
				}
				l.refused(ref)
				return
			}
		}
		l.stood = true
		s.connectedTo(c)
		s.status.startClock(s.cfg.SessionLimit, &s.control)
		l.f.flows.Store(true)
		if !s.policy.alone(c) {
			l.first.Do(l.stands)
		}
		again := l.ended(c, l.push(c))
		c = nil
		if !again {
			return
		}
	}
	if c != nil {
		c.Close()
	}
}

// push sends over one connection until it ends.
func (l *lane) push(c *conn) error {
	s := l.s
	if l.noChunking {
		c.Ext.Chunking = false
	}
	c.WriteFence = s.fence
	l.answered.Store(0)
	l.moved.Store(0)
	p := &pipe{c: c, self: s.client.Self, unsafe: l.unsafe, ctx: s.control.ctx, led: &l.led, local: s.results.local, spoil: s.results.spoil, stopping: s.halted,
		drained:   l.f.drained,
		taken:     l.f.taken,
		moves:     s.dog.moves,
		done:      func(j *job) { l.done(j, c) },
		gone:      l.f.gone,
		alone:     func() bool { return s.policy.alone(c) },
		nextProbe: func(last bool) mail.Address { return s.policy.serverState.nextProbe(c.server(), last) },
		probed:    func(to mail.Address, r mail.Reply) { s.probed(c, to, r) },
		body:      func(j *job) (bodyReader, error) { return openBody(s.deps.Rows, j) },
		sentBytes: func(n int64) { s.deps.Metrics.bytes.Add(float64(n)) }}
	return p.push(l.f.out)
}

// done notes the answers to a job, and leaves the recipients that it is to be sent to
// again.
func (l *lane) done(j *job, c *conn) {
	now, rest := j.split()
	if len(now.to) == 0 {
		return
	}
	fates := now.fates(c.Ext.DSN)
	to, whom := l.s.policy.judged(now, c, fates)
	j.to, j.source = rest, c.Local
	j.hears(to)
	l.answered.Add(1)
	// An unknown user counts as progress even if it is deferred, so that junk cannot make the session fail.
	if slices.ContainsFunc(to, func(r spool.RecipientResult) bool { return r.Status != spool.Deferred }) || l.s.policy.hasUnknownUser(now, fates) {
		l.moved.Add(1)
	}
	if l.another(c) {
		to = j.putOff(whom, to, c.Host)
	}
	if len(to) > 0 {
		l.s.results.result(j, to, c.Host)
	}
	if !l.s.policy.alone(c) {
		l.s.resolve(false)
		l.first.Do(l.stands)
	}
}

// ended decides what becomes of the jobs that a connection has left in the ledger, and
// whether another one is made for them.
func (l *lane) ended(c *conn, err error) (again bool) {
	s := l.s
	defer l.led.renew(false)
	doubt := l.led.possible()
	s.deps.Metrics.possible.Add(float64(doubt))
	if err != nil {
		l.tap.Note("connection closed: " + err.Error())
	}
	var bug *panicked
	var chunk *noChunking
	var cut *unreadable
	switch {
	case err == nil:
		s.status.note(func(n *notes) { n.lost = n.lost && l.answered.Load() == 0 })
		if l.led.spent() {
			l.pass(c)
		}
		return true
	case errors.As(err, &bug):
		s.panicked(bug.value)
		return false
	case errors.As(err, &chunk) && !l.noChunking:
		l.noChunking = true
		return true
	case errors.As(err, &cut):
		return l.passOver(err)
	}
	l.hear(c, err)
	if !isLoss(err) || s.control.ctx.Err() != nil && !errors.Is(context.Cause(s.control.ctx), errTooLong) {
		return false
	}
	l.noChunking = l.noChunking || doubt > 1
	again = l.lost(c, err)
	if l.led.renew(false); l.led.spent() {
		l.pass(c)
	}
	return again
}

// passOver defers a message whose body could not be read to its end, which cost the
// connection. Those behind it have theirs: one bad block must not keep a queue.
func (l *lane) passOver(why error) (again bool) {
	j := l.led.first(begun)
	if j == nil || l.s.control.ctx.Err() != nil {
		return false
	}
	l.s.results.spoil(j, why)
	l.close(j)
	return true
}

// close lets go of a job that is answered for, between two connections.
func (l *lane) close(j *job) {
	l.led.remove(j)
	l.f.gone()
}

// hear believes the answers that came before a connection broke: a recipient who was
// refused has been refused, though the server hung up with that.
func (l *lane) hear(c *conn, why error) {
	var odd *smtpclient.ProtocolError
	if errors.As(why, &odd) {
		return // the server's answers and our commands do not fit together
	}
	for _, j := range slices.Clone(l.led.jobs) {
		if j.state != begun {
			continue
		}
		n := len(j.to)
		if l.done(j, c); len(j.to) < n && l.led.settle(j) {
			l.f.gone()
		}
	}
}

// lost decides after a broken connection. The message that the server was at is reported as
// deferred, so that its row says what happened, and others get their turn; those behind it
// were not tried as far as anybody can know. A server that hung up between two messages
// was at none.
func (l *lane) lost(c *conn, err error) (again bool) {
	s := l.s
	words := smtpclient.Printable("connection lost: "+err.Error(), spool.MaxReplyTextBytes)
	var bye *hangup
	if errors.As(err, &bye) {
		words = smtpclient.Printable(bye.reply.String(), spool.MaxReplyTextBytes)
		if s.queue.IsOutbound() {
			s.feedback.slows(s.feedback.replies.Match(c.Host, bye.reply), c.Host, c.Local, bye.reply)
		}
	}
	answered, moved := l.answered.Load(), l.moved.Load()
	if j := l.led.first(begun); j != nil && (answered == 0 || bye == nil && j.mail.Code != 0) {
		to, asked := j.all(spool.Deferred, mail.Reply{Status: mail.Status{4, 4, 2}, Text: words}), j.to
		j.hears(to)
		if j.to = nil; moved == 0 && l.another(c) {
			j.putOff(asked, to, c.Host)
		} else {
			s.results.result(j, to, c.Host)
		}
		if l.led.settle(j) {
			l.f.gone()
		}
	}
	again = l.luck.goesOn(answered, moved, c.Watchdog.Fired())
	if moved == 0 && l.another(c) {
		l.pass(c)
		again = true
	}
	s.status.note(func(n *notes) {
		if n.lost = answered == 0 || !again; n.lost {
			n.words, n.bad = words, true
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
	return again
}

// connectedTo notes a connection.
func (s *Session) connectedTo(c *conn) {
	s.deps.MailLog.Connected(string(s.queue), c.Remote.String(), c.TLS)
	peer := c.Remote.Addr()
	s.feedback.peer.Store(&peer)
	s.dog.moves()
	s.status.note(func(n *notes) {
		if !n.failed && !n.lost {
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
}

// firstByte is told of every connection that stands.
func (s *Session) firstByte() {
	s.dog.moves()
	s.deps.Metrics.connects.Inc()
	s.first.Do(func() {
		if s.cause == spool.CauseLogin && s.row.LastLogin != 0 {
			s.deps.Metrics.firstByte.Observe(max(0, time.Since(s.row.LastLogin.Std()).Seconds()))
		}
	})
}

// refused ends a pass whose servers cannot be used. A final refusal is the answer
// to all its mail; otherwise the mail stays.
func (l *lane) refused(ref *smtpclient.ConnectError) {
	s, f, final := l.s, l.f, ref.AppliesToAll && !l.stood // a server that has talked to us does exist
	if s.halted() && !final {                             // we ended it ourselves
		return
	}
	l.tap.Note(ref.Error())
	s.deps.Metrics.refused.Inc()
	s.policy.blames(ref)
	s.feedback.meets(ref)
	s.status.note(func(n *notes) { // of all lanes, one at a time
		f.p.failed = f.p.failed || !final
		n.remote, n.banner, n.bad = ref.Remote, ref.Banner, true
		n.words = smtpclient.Printable(ref.Error(), spool.MaxReplyTextBytes)
		n.failed = n.failed || !final
	})
	for final && l.ready() {
		j := l.led.jobs[0]
		s.results.answerAll(j, ref.Reply)
		l.close(j)
	}
}
