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

// worker sends a feed's jobs over one connection at a time. What it takes from the feed
// stands in its ledger until it is answered for, and what is still there when the lane ends
// is handed back.
type worker struct {
	s       *Session
	feeder  *feeder
	target  smtpclient.Target
	tracker jobTracker
	trace   *smtptrace.Session

	policyReply     mail.Reply // why only some messages may go: see loosen
	noChunking      bool       // the server does not keep its promise of CHUNKING, or hangs up amid mail
	onEstablished   func()     // is told when further lanes may join: a connection stands, and its server is known
	establishedOnce sync.Once  // for stands

	reconnect    reconnectPolicy
	failover     failoverState
	hasConnected bool         // a connection has stood
	answered     atomic.Int64 // messages that this connection brought an answer for
	completed    atomic.Int64 // of them, those of which a recipient has left the queue
}

// runWorkers sends everything the feed gives. The first lane decides about the route;
// further ones join it when it has a connection.
func (s *Session) runWorkers(f *feeder) {
	var wg sync.WaitGroup
	defer wg.Wait()
	w := &worker{s: s, feeder: f}
	defer w.releaseJobs()
	if !w.awaitJob() {
		return
	}
	if login := s.mailboxLogin(); login != "" {
		w.deliverToMailbox(login)
		return
	}
	w.openTrace()
	defer w.trace.Close()
	var t smtpclient.Target
	var connErr *smtpclient.ConnectError
	s.trackDial(func() { t, connErr = s.target(f.pass) })
	if connErr != nil {
		w.handleConnectError(connErr)
		return
	}
	t.NoReport, t.RequireTLS = s.allTLSOptional(), f.pass.requireTLS && t.Outbound
	w.target = t
	spawn := func() {
		wg.Go(func() {
			defer s.recoverPanic()
			(&worker{s: s, feeder: f, target: t, onEstablished: func() {}}).runExtra()
		})
	}
	done := make(chan struct{})
	defer close(done)
	w.onEstablished = func() {
		if s.req.ATRN != nil {
			return
		}
		if s.queue.IsOutbound() {
			wg.Go(func() { f.spawnWorkers(s.req.MaxConns-1, spawn, done) })
			return
		}
		if s.claimResult.Messages < 2 {
			return
		}
		for range s.cfg.ConnectionsPerAccount - 1 {
			spawn()
		}
	}
	w.run(nil)
}

// connect gives a connection to the server of a target.
func (s *Session) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if s.req.ATRN != nil {
		return s.req.ATRN.connect(ctx, s)
	}
	return s.client.connect(ctx, t)
}

func (s *Session) target(p *pass) (smtpclient.Target, *smtpclient.ConnectError) {
	if s.queue.IsOutbound() {
		if t, connErr, ours := s.hostedTarget(); ours {
			return t, connErr
		}
		return OutboundTarget(s.control.dialCtx, &s.client.Client, s.cfg, s.queue.Domain())
	}
	return routeTarget(s.queue.Login(), p.route)
}

// runExtra is run for a further lane: it takes no job before its connection stands.
func (w *worker) runExtra() {
	defer w.releaseJobs()
	w.openTrace()
	defer w.trace.Close()
	c, connErr := w.s.connect(smtptrace.NewContext(w.s.control.dialCtx, w.trace), w.target)
	if connErr != nil {
		w.trace.Note(connErr.Error())
		return
	}
	w.run(c)
}

// releaseJobs ends a lane: what it had taken and got no answer for stays in the queue.
func (w *worker) releaseJobs() {
	for len(w.tracker.jobs) > 0 {
		j := w.tracker.jobs[0]
		w.tracker.remove(j)
		if w.reportDeferrals(j) {
			w.feeder.jobDone()
		} else {
			w.feeder.abandonJob(j)
		}
	}
}

// awaitJob waits until there is a job to send; false: there will be none, or it is not to
// be begun.
func (w *worker) awaitJob() bool {
	if len(w.tracker.jobs) == 0 {
		j, ok := <-w.feeder.out
		if !ok {
			return false
		}
		w.tracker.add(j)
		w.feeder.releaseReadAhead(j)
	}
	return !w.s.isHalted()
}

// run sends what the ledger holds and what the feed gives, over c or a new connection.
// When a server ends a connection after a number of messages, another one is made.
func (w *worker) run(c *conn) {
	s := w.s
	for w.awaitJob() {
		if c == nil {
			var connErr *smtpclient.ConnectError
			if s.trackDial(func() { c, connErr = s.connect(smtptrace.NewContext(s.control.dialCtx, w.trace), w.target) }); connErr != nil {
				if w.failBack() || w.relaxTLSPolicy(connErr) {
					continue
				}
				w.handleConnectError(connErr)
				return
			}
		}
		w.hasConnected = true
		s.recordConnection(c)
		s.status.startTimer(s.cfg.SessionLimit, &s.control)
		w.feeder.connected.Store(true)
		if !s.policy.isUnproven(c) {
			w.establishedOnce.Do(w.onEstablished)
		}
		reconnect := w.handleConnEnd(c, w.push(c))
		c = nil
		if !reconnect {
			return
		}
	}
	if c != nil {
		c.Close()
	}
}

// push sends over one connection until it ends.
func (w *worker) push(c *conn) error {
	s := w.s
	if w.noChunking {
		c.Ext.Chunking = false
	}
	c.WriteFence = s.checkClaim
	w.answered.Store(0)
	w.completed.Store(0)
	p := &pipeline{c: c, self: s.client.Self, policyReply: w.policyReply, ctx: s.control.ctx, tracker: &w.tracker, recordLocal: s.results.recordLocal, onBodyError: s.results.recordBodyError, isStopping: s.isHalted,
		drained:      w.feeder.drained,
		onTaken:      w.feeder.releaseReadAhead,
		onProgress:   s.watchdog.recordProgress,
		onAnswered:   func(j *job) { w.recordReplies(j, c) },
		onRemoved:    w.feeder.jobDone,
		isUnproven:   func() bool { return s.policy.isUnproven(c) },
		nextProbe:    func(last bool) mail.Address { return s.policy.serverState.nextProbe(c.server(), last) },
		onProbeReply: func(to mail.Address, r mail.Reply) { s.handleProbeReply(c, to, r) },
		openBody:     func(j *job) (bodyReader, error) { return openBody(s.deps.State, j) },
		onBytesSent:  func(n int64) { s.deps.Metrics.bytes.Add(float64(n)) }}
	return p.push(w.feeder.out)
}

// recordReplies notes the answers to a job, and leaves the recipients that it is to be sent to
// again.
func (w *worker) recordReplies(j *job, c *conn) {
	decided, rest := j.splitDecided()
	if len(decided.to) == 0 {
		return
	}
	rawResults := decided.results(c.Ext.DSN)
	results, recipients := w.s.policy.apply(decided, c, rawResults)
	j.to, j.source = rest, c.Local
	j.clearDeferrals(results)
	w.answered.Add(1)
	// An unknown user counts as progress even if it is deferred, so that junk cannot make the session fail.
	if slices.ContainsFunc(results, func(r spool.RecipientResult) bool { return r.Status != spool.Deferred }) || w.s.policy.hasUnknownUser(decided, rawResults) {
		w.completed.Add(1)
	}
	if w.canFailOver(c) {
		results = j.holdDeferrals(recipients, results, c.Host)
	}
	if len(results) > 0 {
		w.s.results.record(j, results, c.Host)
	}
	if !w.s.policy.isUnproven(c) {
		w.s.resolvePending(false)
		w.establishedOnce.Do(w.onEstablished)
	}
}

// handleConnEnd decides what becomes of the jobs that a connection has left in the ledger, and
// whether another one is made for them.
func (w *worker) handleConnEnd(c *conn, err error) (reconnect bool) {
	s := w.s
	defer w.tracker.reset(false)
	unconfirmed := w.tracker.numUnconfirmed()
	s.deps.Metrics.possibleDuplicates.Add(float64(unconfirmed))
	if err != nil {
		w.trace.Note("connection closed: " + err.Error())
	}
	var panicErr *panicError
	var bdatErr *bdatRejectedError
	var readErr *bodyReadError
	switch {
	case err == nil:
		s.status.update(func(n *progress) { n.connLost = n.connLost && w.answered.Load() == 0 })
		if w.tracker.allDeferred() {
			w.failOver(c)
		}
		return true
	case errors.As(err, &panicErr):
		s.handlePanic(panicErr.value)
		return false
	case errors.As(err, &bdatErr) && !w.noChunking:
		w.noChunking = true
		return true
	case errors.As(err, &readErr):
		return w.deferUnreadable(err)
	}
	w.recordPartialReplies(c, err)
	if !isConnLost(err) || s.control.ctx.Err() != nil && !errors.Is(context.Cause(s.control.ctx), errTooLong) {
		return false
	}
	w.noChunking = w.noChunking || unconfirmed > 1
	reconnect = w.handleConnLost(c, err)
	if w.tracker.reset(false); w.tracker.allDeferred() {
		w.failOver(c)
	}
	return reconnect
}

// deferUnreadable defers a message whose body could not be read to its end, which cost the
// connection. Those behind it have theirs: one bad block must not keep a queue.
func (w *worker) deferUnreadable(cause error) (reconnect bool) {
	j := w.tracker.first(jobInFlight)
	if j == nil || w.s.control.ctx.Err() != nil {
		return false
	}
	w.s.results.recordBodyError(j, cause)
	w.finishJob(j)
	return true
}

// finishJob lets go of a job that is answered for, between two connections.
func (w *worker) finishJob(j *job) {
	w.tracker.remove(j)
	w.feeder.jobDone()
}

// recordPartialReplies believes the answers that came before a connection broke: a recipient who was
// refused has been refused, though the server hung up with that.
func (w *worker) recordPartialReplies(c *conn, cause error) {
	var protoErr *smtpclient.ProtocolError
	if errors.As(cause, &protoErr) {
		return // the server's answers and our commands do not fit together
	}
	for _, j := range slices.Clone(w.tracker.jobs) {
		if j.state != jobInFlight {
			continue
		}
		n := len(j.to)
		if w.recordReplies(j, c); len(j.to) < n && w.tracker.advance(j) {
			w.feeder.jobDone()
		}
	}
}

// handleConnLost decides after a broken connection. The message that the server was at is reported as
// deferred, so that its row says what happened, and others get their turn; those behind it
// were not tried as far as anybody can know. A server that hung up between two messages
// was at none.
func (w *worker) handleConnLost(c *conn, err error) (reconnect bool) {
	s := w.s
	reason := smtpclient.Printable("connection lost: "+err.Error(), spool.MaxReplyTextBytes)
	var closeErr *serverClosingError
	if errors.As(err, &closeErr) {
		reason = smtpclient.Printable(closeErr.reply.String(), spool.MaxReplyTextBytes)
		if s.queue.IsOutbound() {
			s.feedback.applyThrottling(s.feedback.replyRules.Match(c.Host, closeErr.reply), c.Host, c.Local, closeErr.reply)
		}
	}
	answered, completed := w.answered.Load(), w.completed.Load()
	if j := w.tracker.first(jobInFlight); j != nil && (answered == 0 || closeErr == nil && j.mail.Code != 0) {
		results, recipients := j.uniformResults(spool.Deferred, mail.Reply{Status: mail.Status{4, 4, 2}, Text: reason}), j.to
		j.clearDeferrals(results)
		if j.to = nil; completed == 0 && w.canFailOver(c) {
			j.holdDeferrals(recipients, results, c.Host)
		} else {
			s.results.record(j, results, c.Host)
		}
		if w.tracker.advance(j) {
			w.feeder.jobDone()
		}
	}
	reconnect = w.reconnect.shouldReconnect(answered, completed, c.Watchdog.Fired())
	if completed == 0 && w.canFailOver(c) {
		w.failOver(c)
		reconnect = true
	}
	s.status.update(func(n *progress) {
		if n.connLost = answered == 0 || !reconnect; n.connLost {
			n.reason, n.isError = reason, true
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
	return reconnect
}

// recordConnection notes a connection.
func (s *Session) recordConnection(c *conn) {
	s.deps.MailLog.Connected(string(s.queue), c.Remote.String(), c.TLS)
	peer := c.Remote.Addr()
	s.feedback.peer.Store(&peer)
	s.watchdog.recordProgress()
	s.status.update(func(n *progress) {
		if !n.failed && !n.connLost {
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
}

// onConnect is told of every connection that stands.
func (s *Session) onConnect() {
	s.watchdog.recordProgress()
	s.deps.Metrics.connects.Inc()
	s.firstConnOnce.Do(func() {
		if s.cause == spool.CauseLogin && s.claimResult.LastLogin != 0 {
			s.deps.Metrics.firstByte.Observe(max(0, time.Since(s.claimResult.LastLogin.Std()).Seconds()))
		}
	})
}

// handleConnectError ends a pass whose servers cannot be used. A final refusal is the answer
// to all its mail; otherwise the mail stays.
func (w *worker) handleConnectError(connErr *smtpclient.ConnectError) {
	s, f, final := w.s, w.feeder, connErr.AppliesToAll && !w.hasConnected // a server that has talked to us does exist
	if s.isHalted() && !final {                                           // we ended it ourselves
		return
	}
	w.trace.Note(connErr.Error())
	s.deps.Metrics.refused.Inc()
	s.policy.recordConnectError(connErr)
	s.feedback.recordConnectError(connErr)
	s.status.update(func(n *progress) { // of all lanes, one at a time
		f.pass.failed = f.pass.failed || !final
		n.remote, n.banner, n.isError = connErr.Remote, connErr.Banner, true
		n.reason = smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)
		n.failed = n.failed || !final
	})
	for final && w.awaitJob() {
		j := w.tracker.jobs[0]
		s.results.recordAll(j, connErr.Reply)
		w.finishJob(j)
	}
}
