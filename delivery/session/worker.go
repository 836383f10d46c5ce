package session

import (
	"context"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

const (
	initialCredit = 8 // see conn.credit; enough to fill a slow line
	creditStep    = 4 // for each message that is not deferred
)

// worker sends a feeder's jobs over one connection at a time. Each job that it takes stays in its tracker until the
// results are recorded. Jobs that remain when the worker ends are returned to the feeder.
type worker struct {
	a       *attempt
	feeder  *feeder
	target  smtpclient.Target
	tracker jobTracker
	trace   *smtptrace.Session

	policyReply     mail.Reply // defers mail that requires the TLS policy; see relaxTLSPolicy
	expectedLimit   int64      // see conn.expectedLimit
	noChunking      bool       // the server rejected BDAT or disconnected with several messages unconfirmed
	onEstablished   func()     // lets extra workers start, once connected to a proven server
	establishedOnce sync.Once  // calls onEstablished

	reconnect    reconnectPolicy
	failover     failoverState
	hasConnected bool // at least one connection was established
}

// runWorkers delivers all jobs from f. The first worker resolves the target, and extra workers start only after it
// has connected.
func (a *attempt) runWorkers(f *feeder) {
	var wg sync.WaitGroup
	defer wg.Wait()
	w := &worker{a: a, feeder: f}
	defer w.releaseJobs()
	if !w.awaitWork() {
		return
	}
	if a.plan.route.inMailbox {
		f.remote.settle(true)
		w.deliverToMailbox()
		return
	}
	w.openTrace()
	defer w.trace.Close()
	t, connErr := a.target()
	if connErr != nil {
		w.handleConnectError(connErr)
		return
	}
	t.NoReport, t.RequireTLS = a.allTLSOptional(), a.plan.requireTLS && t.Outbound
	w.target = t
	spawn := func() {
		wg.Go(func() {
			defer a.recoverPanic()
			(&worker{a: a, feeder: f, target: t, onEstablished: func() {}}).runExtra()
		})
	}
	done := make(chan struct{})
	defer close(done)
	w.onEstablished = func() {
		if a.plan.isATRN() {
			return
		}
		if a.queue.IsOutbound() {
			wg.Go(func() { f.spawnWorkers(a.req.MaxConns-1, spawn, done) })
			return
		}
		if a.claimResult.Messages < 2 {
			return
		}
		for range a.cfg.ConnectionsPerAccount - 1 {
			spawn()
		}
	}
	w.run(nil)
}

// connect opens a connection to a server of t, or uses the customer's connection in an ATRN session.
func (a *attempt) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if a.plan.isATRN() {
		return a.connectATRN(ctx)
	}
	return a.connectOrFallBack(ctx, t)
}

// runExtra runs an extra worker. Unlike the first worker, it connects before taking a job.
func (w *worker) runExtra() {
	defer w.releaseJobs()
	w.openTrace()
	defer w.trace.Close()
	c, connErr := w.a.connect(smtptrace.NewContext(w.a.control.dialCtx, w.trace), w.target)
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
		if w.reportDeferrals(j) || w.a.recordHeldRefusal(j) {
			w.feeder.jobDone(j)
		} else if reply, ok := w.a.hopFailure(); ok && len(j.to) > 0 {
			w.a.deferUnsent(j, reply)
			w.feeder.jobDone(j)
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
	return !w.a.isHalted()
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
		return !w.a.isHalted()
	}
}

// take adds a job from the feeder to the tracker. It returns false if the session is halted.
func (w *worker) take(j *job) bool {
	w.tracker.add(j)
	w.feeder.releaseReadAhead(j)
	return !w.a.isHalted()
}

// run sends the jobs from the tracker and the feeder over c, or over a new connection if c is nil. It reconnects as
// needed, for example if the server limits the messages per connection.
func (w *worker) run(c *conn) {
	a := w.a
	for w.awaitWork() {
		if c == nil && w.returnStaleJobs() {
			continue
		}
		if c == nil {
			var connErr *smtpclient.ConnectError
			if a.trackDial(func() { c, connErr = a.connect(smtptrace.NewContext(a.control.dialCtx, w.trace), w.target) }); connErr != nil {
				if w.failBack() || w.relaxTLSPolicy(connErr) {
					continue
				}
				w.handleConnectError(connErr)
				return
			}
		}
		w.hasConnected = true
		a.recordConnection(c)
		a.startTimeLimit()
		w.feeder.connected.Store(true)
		w.feeder.remote.settle(true)
		if !a.policy.isUnproven(c) {
			w.establishedOnce.Do(w.onEstablished)
		}
		reconnect := w.handleConnEnd(c, w.push(c))
		if c.isSpent.Load() {
			w.expectedLimit = c.answered.Load()
		}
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
	a := w.a
	if w.noChunking {
		c.Ext.Chunking = false
	}
	c.WriteFence = a.checkClaim
	c.expectedLimit = w.expectedLimit
	c.credit.Store(initialCredit)
	if a.queue.IsOutbound() {
		c.credit.Store(int64(a.cfg.WindowMessages))
	}
	p := &pipeline{c: c, self: a.client.Self, policyReply: w.policyReply, ctx: a.control.ctx, tracker: &w.tracker,
		recordLocal: a.results.recordLocal, onBodyError: a.results.recordBodyError, isStopping: a.isHalted,
		awaitsQuit:   a.queue.IsOutbound() || a.plan.isATRN() || a.cause == spool.CauseNew,
		drained:      w.feeder.drained,
		admit:        func(j *job) bool { return w.admit(j, c) },
		needsNewConn: func(j *job) bool { return w.needsNewConn(j, c) },
		onTaken:      w.feeder.releaseReadAhead,
		onProgress:   a.watchdog.recordProgress,
		onAnswered:   func(j *job) { w.recordReplies(j, c) },
		onRemoved:    w.feeder.jobDone,
		isUnproven:   func() bool { return a.policy.isUnproven(c) },
		nextProbe:    func(last bool) mail.Address { return a.nextProbe(c, last) },
		onProbeReply: func(j *job) { a.handleProbeReply(c, j) },
		openBody:     a.openBody,
		onBytesSent:  func(n int64) { a.deps.Metrics.bytes.Add(float64(n)) }}
	if !a.queue.IsOutbound() || a.feedback.hosted {
		p.signer = jobSigner{a.deps.Signer, a.deps.Cache}
	}
	if c.isFallback {
		p.recordLocal = func(j *job, results []spool.RecipientResult) { a.recordUnfitForFallback(c, j, results) }
	}
	return p.push(w.feeder.out)
}

// returnStaleJobs returns the stale jobs to the feeder, so that no connection is opened for them. It reports whether
// there were any. It must not be called while a pipeline is running.
func (w *worker) returnStaleJobs() (found bool) {
	for i := len(w.tracker.jobs) - 1; i >= 0; i-- {
		if j := w.tracker.jobs[i]; w.feeder.takeBack(j) {
			w.finishJob(j)
			found = true
		}
	}
	return found
}

// needsNewConn reports whether j is the costly retry of a large message that must not use c. Refused data may count
// toward a limit per connection, which the message would otherwise meet at every retry.
func (w *worker) needsNewConn(j *job, c *conn) bool {
	return c.refusedData.Load() && isCostly(&j.msg, &j.to[0].Deferral) && !w.a.plan.isATRN()
}

// admit reports whether the transaction of j begins now. Otherwise the job is finished.
func (w *worker) admit(j *job, c *conn) bool {
	a := w.a
	if w.feeder.takeBack(j) || !w.feeder.beginTransit(j) {
		return false
	}
	if c.isFallback && !a.admitAtFallback(j, c) {
		return false
	}
	if j.wasResent || a.budget.expectsRefusal(&j.to[0]) {
		c.credit.Store(0)
	}
	j.refusal = heldRefusal{}
	j.began = a.failures.Load()
	return true
}

// finishJob removes a job whose results have been recorded. It must not be called while a pipeline is running.
func (w *worker) finishJob(j *job) {
	w.tracker.remove(j)
	w.feeder.jobDone(j)
}

// recordConnection logs an established connection and stores its peer in the session status.
func (a *attempt) recordConnection(c *conn) {
	a.deps.MailLog.Connected(string(a.queue), c.Remote.String(), c.TLS)
	peer := c.Remote.Addr()
	a.feedback.peer.Store(&peer)
	a.watchdog.recordProgress()
	a.status.update(func(n *progress) {
		n.reach = a.reachOfConn(c)
		if !n.failed && !n.connLost {
			n.remote, n.banner = c.Remote.String(), c.Banner
		}
	})
}

// handleConnectError ends an attempt for which no server is usable. If the error applies to all mail for the
// destination, its reply is recorded for every job. Otherwise the mail stays queued.
func (w *worker) handleConnectError(connErr *smtpclient.ConnectError) {
	a, f := w.a, w.feeder
	mayExist := w.hasConnected || a.needsSecondLookup(connErr)
	final := connErr.AppliesToAll && !mayExist
	if a.isHalted() && !final { // halting the session canceled the attempt
		return
	}
	w.trace.Note(connErr.Error())
	a.deps.Metrics.refused.Inc()
	a.policy.recordConnectError(connErr)
	if connErr.Reply.Temporary() && connErr.Host != "" && a.queue.IsAccount() && !a.policy.mayBeOtherHost(connErr) {
		a.refusals.recordRefusedSession(connErr.Reply, connErr.Remote)
	}
	a.feedback.recordConnectError(connErr)
	a.status.update(func(n *progress) {
		n.remote, n.banner, n.isError = connErr.Remote, connErr.Banner, true
		n.reason = smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)
		n.connectError = n.reason
		n.failed = n.failed || !final
		if n.reach.Status == ReachNotTried {
			n.reach = a.reachOfError(connErr)
		}
	})
	if final {
		f.remote.settle(false)
	}
	for final && w.awaitJob() {
		j := w.tracker.jobs[0]
		a.results.recordAll(j, connErr.Reply)
		w.finishJob(j)
	}
}
