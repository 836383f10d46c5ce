package session

import (
	"context"
	"errors"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

const (
	initialCredit = 8 // see conn.credit; enough to fill a slow line
	creditStep    = 4 // for each message that is not deferred
)

// worker sends a feeder's jobs over one connection at a time. Each job that it takes stays in its tracker until the
// results are recorded. Jobs that remain when the worker ends go to the other workers, or else back to the feeder.
type worker struct {
	a       *attempt
	feeder  *feeder
	pool    *workerPool
	wake    chan struct{} // signals that the pool may have a job
	target  smtpclient.Target
	tracker jobTracker
	trace   *smtptrace.Session

	policyReply  mail.Reply // defers mail that requires the TLS policy; see relaxTLSPolicy
	reconnect    reconnectPolicy
	failover     failoverState
	hasReclaimed bool // see awaitReclaimed
	hasLeft      bool // it no longer belongs to the pool

	member
}

// runWorkers delivers all jobs from f. The first worker resolves the target, and the pool starts the others.
func (a *attempt) runWorkers(f *feeder) {
	defer f.pool.wait()
	w := f.pool.join()
	defer w.releaseJobs()
	if !w.awaitWork() {
		return
	}
	if a.plan.route.inMailbox {
		f.remote.settle(true)
		w.storeJobs()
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
	w.target, f.pool.target = t, t
	w.run()
}

// connect opens a connection to a server of t, or uses the customer's connection in an ATRN session.
func (a *attempt) connect(ctx context.Context, t smtpclient.Target) (*conn, *smtpclient.ConnectError) {
	if a.plan.isATRN() {
		return a.connectATRN(ctx)
	}
	return a.connectOrFallBack(ctx, t)
}

// runFurther runs a further worker. Unlike the first worker, it connects before taking a job.
func (w *worker) runFurther() {
	defer w.releaseJobs()
	w.openTrace()
	defer w.trace.Close()
	if w.useConnection() {
		w.run()
	}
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

// awaitJob waits until the tracker has a job. It returns false if there will be none or the session is halted.
func (w *worker) awaitJob() bool { return w.await(nil) }

// awaitWork is like awaitJob, but also returns true if the feeder needs a connection before it can emit a job.
func (w *worker) awaitWork() bool {
	if isClosed(w.feeder.remote.connSettled) {
		return w.awaitJob()
	}
	return w.await(w.feeder.remote.connWanted)
}

// await is like awaitJob, but also ends when other is ready.
func (w *worker) await(other <-chan struct{}) bool {
	for len(w.tracker.jobs) == 0 {
		j, more := w.take()
		if j != nil {
			w.tracker.add(j)
			break
		}
		if !more {
			return false
		}
		select {
		case <-w.wake:
		case <-other:
			return !w.a.isHalted()
		case <-w.a.control.halted():
			return false
		}
	}
	return !w.a.isHalted()
}

// take is like workerPool.take. The caller must add the job to the tracker.
func (w *worker) take() (j *job, more bool) {
	j, more = w.pool.take(w)
	if j != nil {
		w.feeder.releaseReadAhead(j)
	}
	return j, more
}

// run sends the jobs from the tracker and the pool. It reconnects as needed, for example if the server limits the
// messages per connection.
func (w *worker) run() {
	for {
		switch {
		case len(w.tracker.jobs) == 0 && w.leave(), !w.awaitWork():
			w.leave()
			return
		case w.returnStaleJobs():
		case !w.useConnection():
			return
		}
	}
}

// useConnection opens a connection and sends jobs until it ends. It reports whether the worker continues.
func (w *worker) useConnection() bool {
	a := w.a
	c, continues := w.dial()
	if c == nil {
		return continues
	}
	a.recordConnection(c)
	a.startTimeLimit()
	w.feeder.connected.Store(true)
	w.feeder.remote.settle(true)
	if a.sharesSlot && !c.isFurther {
		a.deps.ConnSlots.CountRoute(1)
		defer a.deps.ConnSlots.CountRoute(-1)
	}
	err := w.push(c)
	w.reportUnconfirmed(c, err)
	if w.endsUntested(c, err) {
		return !w.leave()
	}
	var closeErr *serverClosingError
	isOrderly := err == nil || errors.As(err, &closeErr) && c.delivered.Load() > 0
	w.pool.recordDisconnect(w, !isOrderly)
	if c.isSpent.Load() {
		w.pool.expectedLimit.Store(c.answered.Load())
	}
	serversTried := w.failover.serversTried
	reconnect := w.handleConnEnd(c, err)
	keepsJobs := isOrderly && c.delivered.Load() > 0 || w.failover.serversTried > serversTried
	if reconnect && keepsJobs {
		return true
	}
	return !w.leave() && reconnect
}

// leave ends the worker if the pool has others, and reports whether it has.
func (w *worker) leave() bool {
	if w.hasLeft {
		return true
	}
	if !w.pool.hasOthers() {
		return false
	}
	for _, j := range slices.Clone(w.tracker.jobs) {
		if w.reportDeferrals(j) {
			w.finishJob(j)
		}
	}
	w.hasLeft = w.pool.leave(w)
	return w.hasLeft
}

// push sends jobs over c until the connection ends.
func (w *worker) push(c *conn) error {
	a := w.a
	if w.pool.noChunking.Load() {
		c.Ext.Chunking = false
	}
	c.WriteFence = a.checkClaim
	c.expectedLimit = w.pool.expectedLimit.Load()
	c.credit.Store(initialCredit)
	if a.queue.IsOutbound() {
		c.credit.Store(int64(a.cfg.WindowMessages))
	}
	p := &pipeline{c: c, self: a.client.Self, policyReply: w.policyReply, ctx: a.control.ctx, tracker: &w.tracker,
		recordLocal: a.results.recordLocal, onBodyError: a.results.recordBodyError, isStopping: a.isHalted,
		awaitsQuit:   w.awaitsQuit,
		limitsDepth:  a.concurrency.ceiling > 1,
		take:         w.take,
		wake:         w.wake,
		drained:      w.feeder.drained,
		admit:        func(j *job) bool { return w.admit(j, c) },
		needsNewConn: func(j *job) bool { return w.needsNewConn(j, c) },
		onProgress:   a.watchdog.recordProgress,
		onAnswered:   func(j *job) { w.recordReplies(j, c) },
		onRemoved:    w.feeder.jobDone,
		isUnproven:   func() bool { return a.server.isUnproven(c) || c.isUntested() },
		nextProbe:    func(last bool) mail.Address { return w.nextProbe(c, last) },
		onProbeReply: func(j *job) { a.handleProbeReply(c, j) },
		openBody:     a.openBody,
		onBytesSent:  func(n int64) { a.deps.Metrics.bytes.Add(float64(n)) }}
	p.signer.cache = a.deps.Cache
	if !a.queue.IsOutbound() {
		p.signer.current = a.deps.Signer
	} else if !a.plan.hop.IsDirect() {
		p.providerDomain = a.deps.DKIMDomain
	}
	if c.isFallback {
		p.recordLocal = func(j *job, results []spool.RecipientResult) { a.recordUnfitForFallback(c, j, results) }
	}
	return p.push()
}

// awaitsQuit reports whether another connection may follow at once, which the server could count together with this one.
func (w *worker) awaitsQuit() bool {
	a := w.a
	return a.queue.IsOutbound() || a.plan.isATRN() || a.cause == spool.CauseNew || w.pool.hasOthers()
}

// nextProbe is like attempt.nextProbe, but leaves the probes to one connection.
func (w *worker) nextProbe(c *conn, last bool) mail.Address {
	if w.a.failures.Load() == 0 || !w.pool.sendsProbes(w) {
		return ""
	}
	isLast := last && (w.a.isHalted() || !w.pool.hasWaiting())
	return w.a.nextProbe(c, isLast)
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

// needsNewConn reports whether j is a retry that must not use c, because the earlier mail on c may count toward a limit
// per connection. The message would otherwise meet that limit at every retry.
func (w *worker) needsNewConn(j *job, c *conn) bool {
	d := &j.to[0].Deferral
	switch {
	case w.a.plan.isATRN():
		return false
	case d.Rejection.Reason == rejection.Size && c.answered.Load() > 0:
		return true
	case j.mayBounce && c.hasOtherMail && !w.pool.hasOthers(): // otherwise the new one would be untested
		return true
	}
	return c.refusedData.Load() && isCostly(&j.msg, d)
}

// admit reports whether the transaction of j begins now. Otherwise the job is finished.
func (w *worker) admit(j *job, c *conn) bool {
	a := w.a
	a.stopIfRerouted()
	if w.feeder.takeBack(j) || !w.feeder.beginTransit(j) {
		return false
	}
	if a.plan.mayQueueLocally() && a.hasLooped(j) {
		a.queueLocally(j, loopDeferral, true)
		return false
	}
	if c.isFallback && !a.admitAtFallback(j, c) {
		return false
	}
	if !c.isFallback && len(j.deferrals) == 0 {
		if j.to = a.rejections.share(&j.msg, j.to, c); len(j.to) == 0 {
			return false
		}
	}
	if j.wasResent || a.budget.expectsRefusal(&j.to[0]) || a.rejections.hasAnswer(j.to) {
		c.credit.Store(0)
	}
	c.hasOtherMail = c.hasOtherMail || !j.mayBounce
	j.refusal = heldRefusal{}
	j.began = a.failures.Load()
	j.beganElsewhere = a.failuresElsewhere(c)
	j.cutOffsBefore = a.cutOffs.Load()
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
	final := connErr.AppliesToAll && !f.connected.Load() && !a.plan.mayQueueLocally()
	if connErr.Loop && a.mayBeHostedAgain() {
		final = false
	}
	var verdict domaincheck.Verdict
	if final {
		verdict = a.confirmDenial(connErr)
		final = verdict.IsDisputed() || verdict.IsUnanswered() || !a.needsSecondLookup(connErr)
	}
	isIncomplete := !final || len(verdict.Silent) > 0
	if a.isHalted() && isIncomplete { // halting the session canceled the attempt
		return
	}
	w.trace.Note(connErr.Error())
	a.deps.Metrics.refused.Inc()
	a.server.recordConnectError(connErr)
	if connErr.Reply.Temporary() && connErr.Host != "" && a.queue.IsAccount() && !a.server.mayBeOtherHost(connErr) {
		a.refusals.recordRefusedSession(connErr)
	}
	a.feedback.recordConnectError(connErr)
	a.status.update(func(n *progress) {
		n.remote, n.banner = connErr.Remote, connErr.Banner
		n.setError(connErr.Error(), connErr.Fault())
		n.connectError = n.reason
		n.loops = connErr.Loop
		n.failed = n.failed || !final
		n.denial.add(denialProgress{wasFound: verdict.IsDisputed(), wasUnanswered: verdict.IsUnanswered()})
		if n.reach.Status == ReachNotTried {
			n.reach = a.reachOfError(connErr)
		}
	})
	if final {
		w.replyToAll(connErr, verdict)
	}
}

// replyToAll records a local reply for every job, or a deferral if only this node's resolver supports it. After such a
// deferral it does not wait for new mail, which would keep the queue from another node.
func (w *worker) replyToAll(connErr *smtpclient.ConnectError, verdict domaincheck.Verdict) {
	a, reply := w.a, connErr.Reply
	w.feeder.remote.settle(false)
	hasDeferred := false
	for w.awaitJob() {
		j := w.tracker.jobs[0]
		switch {
		case a.isInDoubt(verdict, &j.msg):
			hasDeferred = true
			a.deferDenied(j, verdict)
		case a.needsSecondNode(j, connErr):
			hasDeferred = true
			a.deferToSecondNode(j, reply)
		default:
			a.results.recordAll(j, reply)
		}
		w.finishJob(j)
		hasJobs := len(w.tracker.jobs) > 0 || w.feeder.hasJobs()
		if hasDeferred && !hasJobs {
			return
		}
	}
}
