package session

import (
	"cmp"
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

// worker sends a feeder's jobs over one connection at a time. Each job that it takes stays in its tracker until the
// results are recorded. Jobs that remain when the worker ends are returned to the feeder.
type worker struct {
	s       *Session
	feeder  *feeder
	target  smtpclient.Target
	tracker jobTracker
	trace   *smtptrace.Session

	policyReply     mail.Reply // defers mail that requires the TLS policy; see relaxTLSPolicy
	noChunking      bool       // the server rejected BDAT or disconnected with several messages unconfirmed
	onEstablished   func()     // lets extra workers start, once connected to a proven server
	establishedOnce sync.Once  // calls onEstablished

	reconnect    reconnectPolicy
	failover     failoverState
	hasConnected bool         // at least one connection was established
	answered     atomic.Int64 // messages answered on the current connection
	completed    atomic.Int64 // answered messages with a delivered, bounced or unknown recipient
}

// runWorkers delivers all jobs from f. The first worker resolves the target, and extra workers start only after it
// has connected.
func (s *Session) runWorkers(f *feeder) {
	var wg sync.WaitGroup
	defer wg.Wait()
	w := &worker{s: s, feeder: f}
	defer w.releaseJobs()
	if !w.awaitWork() {
		return
	}
	if f.pass.route.inMailbox {
		f.remote.settle(true)
		w.deliverToMailbox()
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

// connect opens a connection to a server of t, or uses the customer's connection in an ATRN session.
func (s *Session) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if s.req.ATRN != nil {
		return s.req.ATRN.connect(ctx, s)
	}
	return s.connectOrFallBack(ctx, t)
}

func (s *Session) target(p *pass) (smtpclient.Target, *smtpclient.ConnectError) {
	switch r := s.plan.router; {
	case !s.queue.IsOutbound():
		return routeTarget(s.queue.Login(), p.route)
	case r != nil && r.account != nil:
		return routeTarget(r.account.Login, p.route)
	}
	if d, err := s.deps.Directory.DomainFor(s.queue.Domain()); err != nil || d != nil {
		s.feedback.hosted = true
		return smtpclient.Target{}, &smtpclient.ConnectError{Err: cmp.Or(err, errors.New("the domain was just added to an account"))}
	}
	return s.outboundTarget(p)
}

// runExtra runs an extra worker. Unlike the first worker, it connects before taking a job.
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

// releaseJobs empties the tracker when the worker ends. It reports held deferrals, and leaves unanswered recipients
// in the queue unchanged, except after a hopFailure.
func (w *worker) releaseJobs() {
	for len(w.tracker.jobs) > 0 {
		j := w.tracker.jobs[0]
		w.tracker.remove(j)
		if w.reportDeferrals(j) {
			w.feeder.jobDone()
		} else if reply, ok := w.s.hopFailure(w.feeder.pass); ok && len(j.to) > 0 {
			w.s.results.recordAll(j, reply)
			w.feeder.jobDone()
		} else {
			w.feeder.abandonJob(j)
		}
	}
}

// awaitJob waits until the tracker has a job. It returns false if the feeder has finished or the session is halted.
func (w *worker) awaitJob() bool {
	if len(w.tracker.jobs) == 0 {
		j, ok := <-w.feeder.out
		return ok && w.take(j)
	}
	return !w.s.isHalted()
}

// awaitWork is like awaitJob, but also returns true if the feeder needs a connection before it can emit a job.
func (w *worker) awaitWork() bool {
	if len(w.tracker.jobs) > 0 || isClosed(w.feeder.remote.connSettled) {
		return w.awaitJob()
	}
	select {
	case j, ok := <-w.feeder.out:
		return ok && w.take(j)
	case <-w.feeder.remote.connWanted:
		return !w.s.isHalted()
	}
}

// take adds a job from the feeder to the tracker. It returns false if the session is halted.
func (w *worker) take(j *job) bool {
	w.tracker.add(j)
	w.feeder.releaseReadAhead(j)
	return !w.s.isHalted()
}

// run sends the jobs from the tracker and the feeder over c, or over a new connection if c is nil. It reconnects as
// needed, for example if the server limits the messages per connection.
func (w *worker) run(c *conn) {
	s := w.s
	for w.awaitWork() {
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
		s.status.startTimer(s.cfg.SessionLimit, s.control)
		w.feeder.connected.Store(true)
		w.feeder.remote.settle(true)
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

// push sends jobs over c until the connection ends.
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
		openBody:     s.openBody,
		onBytesSent:  func(n int64) { s.deps.Metrics.bytes.Add(float64(n)) }}
	if !s.queue.IsOutbound() || s.feedback.hosted {
		p.signer.current = s.deps.Signer
	}
	if c.isFallback {
		p.recordLocal = func(j *job, results []spool.RecipientResult) { s.results.recordLocal(j, deferFailures(results)) }
	}
	return p.push(w.feeder.out)
}

// recordReplies records the results that the replies to j determine. It leaves the recipients that must be sent
// again in j.to.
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

// handleConnEnd handles the jobs left in the tracker when a connection ends, and reports whether to reconnect.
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
	case isConnLost(err) && len(w.tracker.jobs) == 0 && w.answered.Load() == 0 && w.feeder.remote.isInUse():
		return true // the connection was idle because of the object store, which is not the server's fault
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

// deferUnreadable defers the message whose unreadable body aborted the connection. The worker then reconnects for
// the remaining messages, so that one bad disk block does not stall the queue.
func (w *worker) deferUnreadable(cause error) (reconnect bool) {
	j := w.tracker.first(jobInFlight)
	if j == nil || w.s.control.ctx.Err() != nil {
		return false
	}
	w.s.results.recordBodyError(j, cause)
	w.finishJob(j)
	return true
}

// finishJob removes a job whose results have been recorded. It must not be called while a pipeline is running.
func (w *worker) finishJob(j *job) {
	w.tracker.remove(j)
	w.feeder.jobDone()
}

// recordPartialReplies records the replies that arrived before a connection was lost. A rejected recipient counts
// as rejected even if the server then disconnected.
func (w *worker) recordPartialReplies(c *conn, cause error) {
	var protoErr *smtpclient.ProtocolError
	if errors.As(cause, &protoErr) {
		return // the replies cannot be matched to the commands reliably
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

// handleConnLost handles a lost connection and reports whether to reconnect. The message that the server was
// processing is deferred, so that its record shows the failure and other messages can proceed. Later messages count
// as not attempted. If the server disconnected between two messages, none is deferred.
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
		reply := mail.Reply{Status: mail.Status{4, 4, 2}, Text: reason}
		if j.sent && j.mail.Positive() && closeErr == nil {
			reply.Text = smtpclient.Printable(reason, spool.MaxReplyTextBytes-len(possibleDuplicate)) + possibleDuplicate
		}
		results, recipients := j.uniformResults(spool.Deferred, reply), j.to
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

// recordConnection logs an established connection and stores its peer in the session status.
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

// onConnect updates the watchdog and the metrics. The SMTP client calls it for each new connection.
func (s *Session) onConnect() {
	s.watchdog.recordProgress()
	s.deps.Metrics.connects.Inc()
	s.firstConnOnce.Do(func() {
		if s.cause == spool.CauseLogin && s.claimResult.LastLogin != 0 {
			s.deps.Metrics.firstByte.Observe(max(0, time.Since(s.claimResult.LastLogin.Std()).Seconds()))
		}
	})
}

// handleConnectError ends a pass for which no server is usable. If the error applies to all mail for the
// destination, its reply is recorded for every job of the pass. Otherwise the mail stays queued.
func (w *worker) handleConnectError(connErr *smtpclient.ConnectError) {
	s, f, final := w.s, w.feeder, connErr.AppliesToAll && !w.hasConnected // an earlier connection proves that the server exists
	if s.isHalted() && !final {                                           // halting the session canceled the attempt
		return
	}
	w.trace.Note(connErr.Error())
	s.deps.Metrics.refused.Inc()
	s.policy.recordConnectError(connErr)
	s.feedback.recordConnectError(connErr)
	s.status.update(func(n *progress) { // the lock also serializes the workers' writes to f.pass
		f.pass.failed = f.pass.failed || !final
		n.remote, n.banner, n.isError = connErr.Remote, connErr.Banner, true
		n.reason = smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)
		n.failed = n.failed || !final
	})
	if final {
		f.remote.settle(false)
	}
	for final && w.awaitJob() {
		j := w.tracker.jobs[0]
		s.results.recordAll(j, connErr.Reply)
		w.finishJob(j)
	}
}
