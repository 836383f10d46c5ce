package session

import (
	"cmp"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/internal/stack"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// attempt delivers the mail of one route. It shares the claim and the signals of its session, but judges its server on
// its own evidence.
type attempt struct {
	*Session
	control *control // that of the session, unless its routes can end separately

	plan  routePlan
	state spool.RouteState // before the attempt
	cause spool.Cause
	began mail.Time

	head        *page   // the first page of the queue, if the routeSet has read it
	after       mail.ID // the feeder has processed all messages up to this ID
	hasRun      bool
	interrupted bool          // the feeder did not reach the end of the queue
	sharesSlot  bool          // another attempt stands for the session in the scheduler
	wake        chan struct{} // signals new mail
	failures    atomic.Int64  // transactions with a refusal so far, which orders those of different connections
	cutOffs     atomic.Int64  // those that were cut off

	client     client
	feeder     *feeder
	status     status
	transit    transit
	rules      retryRules
	scopes     scopeJudge
	budget     errorBudget
	refusals   refusalCount
	addresses  addressRation
	rejections rejectionJudge
	server     serverState
	feedback   remoteFeedback
	results    resultRecorder

	concurrency concurrency // guarded by workerPool.mu
}

// page is a run of consecutive messages.
type page struct {
	messages []spool.Message
	more     bool
}

func (s *Session) newAttempt(key routeKey, state spool.RouteState, cause spool.Cause) *attempt {
	d := &s.deps
	a := &attempt{Session: s, plan: routePlan{&s.routing, key}, state: state, cause: cause, began: s.now(), wake: make(chan struct{}, 1)}
	a.control = s.control
	if s.routeSet.isSplit {
		a.control = s.control.forAttempt()
	}
	a.client = client{Client: s.smtp, cfg: s.cfg, limiter: d.Limiter}
	a.client.ConnContext = a.control.ctx
	if s.routing.sourceIP != nil && key.hop.IsDirect() {
		a.client.Sources = key.source.Sources()
	}
	a.rules = newRetryRules(a, s.routeSet.lastLogin(cause))
	a.scopes.a = a
	a.budget = errorBudget{a: a, earlier: earlierDeferrals(&state)}
	a.refusals = refusalCount{a: a, stored: state.Refusals.Streak}
	a.addresses = addressRation{a: a, stored: state.Refusals.Addresses, asksAll: a.mayAskAll()}
	a.rejections.init(a)
	a.server.init(a, s.routeSet.problem.stored)
	if s.routing.routes != nil && !key.isATRN() && !key.route.ofAddress {
		a.server.siblingDomains = s.routing.routes.siblingDomains
	}
	a.feedback = remoteFeedback{queue: s.queue, plan: &a.plan, settings: &d.Settings, dir: d.Directory, now: d.Now,
		replyRules: d.ReplyRules, complaints: d.Complaints, recordAbuse: d.RecordAbuse, recordFailure: d.RecordFailure,
		onSourceBlock: d.OnSourceBlock, status: &a.status, control: a.control}
	a.feedback.peer.Store(&netip.Addr{})
	a.results = resultRecorder{queue: s.queue, settings: &d.Settings, now: d.Now, log: d.Log, mailLog: d.MailLog, metrics: d.Metrics,
		traces: d.Traces, feedback: &a.feedback, status: &a.status, control: a.control, reporter: s.reporter,
		cause: cause, generated: s.generatedCause, scheduleRetry: a.scheduleRetry}
	a.initConcurrency()
	return a
}

// connectionLimit returns the configured limit on the route's connections.
func (a *attempt) connectionLimit() int {
	limit := a.cfg.ConnectionsPerAccount
	if a.queue.IsOutbound() {
		limit = a.req.MaxConns
	}
	if ofRoute := int(a.plan.route.MaxConnections); ofRoute > 0 {
		limit = min(limit, ofRoute)
	}
	return max(limit, 1)
}

// initConcurrency starts from the number of connections that worked last time, unless the route may have changed.
func (a *attempt) initConcurrency() {
	ceiling, stored := a.connectionLimit(), a.state.Concurrency
	if a.plan.isATRN() || a.plan.route.inMailbox {
		ceiling = 1
	}
	if stored != (spool.Concurrency{}) && a.plan.routes != nil && a.state.LastSuccess <= a.routeChangedAt() {
		stored = spool.Concurrency{}
	}
	headroom := 0
	if a.cachesRecipients() {
		headroom = 1
	}
	a.concurrency = newConcurrency(ceiling, headroom, stored, a.now())
}

// hasWorked reports whether the route has accepted mail since it was set, and nothing has failed since.
func (a *attempt) hasWorked() bool {
	s := &a.state
	hasFailed := s.Failing || s.HasProblem || s.Refusals.Streak != spool.RefusalStreak{} || a.failures.Load() > 0
	return !hasFailed && s.LastSuccess > max(a.plan.routeChangedAt(), 0)
}

// failuresElsewhere returns the number of failures on other connections than c.
func (a *attempt) failuresElsewhere(c *conn) int64 { return a.failures.Load() - c.failures.Load() }

// run delivers the route's messages after a.after. newest is the last one known, which may have left the queue. run can
// be called again for new mail.
func (a *attempt) run(newest mail.ID) {
	deadline := time.AfterFunc(a.cfg.SessionLimit+a.cfg.MessageLimit, func() { a.control.cancel(errTooLong) })
	defer deadline.Stop()
	f := newFeeder(a)
	a.feeder = f
	defer f.cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		stack.Grow()
		defer f.pool.close()
		defer a.recoverPanic()
		f.run()
	})
	a.runWorkers(f)
	a.deferRemaining(f)
	f.cancel()
	wg.Wait()
	for _, j := range f.pool.takeAll() {
		if a.recordHeldRefusal(j) {
			f.jobDone(j)
		} else {
			f.abandonJob(j)
		}
	}
	f.abandonPostponed()
	a.interrupted = !f.finished
	a.rejections.flush(true)
	if f.finished {
		a.after = max(a.after, newest)
	}
}

// progress returns the attempt's progress so far. A server that refuses all mail before DATA counts as failed, unless
// it has disconnected, after which the next attempt reorders the mail.
func (a *attempt) progress() progress {
	n := a.status.snapshot()
	if !n.connLost && a.server.refusesEnvelopes() {
		n.failed = true
	}
	return n
}

// canContinue reports whether an attempt that is not running may go on with new mail.
func (a *attempt) canContinue() bool {
	n := a.progress()
	hasEnded := a.interrupted || a.control.isHalted() || a.plan.isATRN() || n.denial.hasDeferred
	return !hasEnded && !n.outcome().IsFailure() && !a.budget.hasStopped() && !a.isOverdue()
}

// schedulesRoutes is like Session.schedulesRoutes. An ATRN connection is not one of the scheduled routes.
func (a *attempt) schedulesRoutes() bool { return a.Session.schedulesRoutes() && !a.plan.isATRN() }

// report summarizes the attempt for the spool and for its session. newest is the last message for its route.
func (a *attempt) report(newest mail.ID) (spool.Attempt, progress) {
	n := a.progress()
	if a.interrupted || newest > a.after {
		n.firstUnanswered = earliest(n.firstUnanswered, a.after+1)
	}
	n.showMainRoute()
	out := spool.Attempt{Route: a.state.ID, Due: a.state.Next, Cause: a.cause, Began: a.began, Outcome: n.outcome(),
		Remote: n.remote, Banner: n.banner, LastSuccess: a.state.LastSuccess, EarliestRetry: n.earliestRetry,
		Unfinished: n.firstUnanswered != 0, HasSkipped: a.budget.hasLeftUntried()}
	out.Reason, out.Fault = n.report()
	out.Empty = !out.Unfinished && !out.Outcome.IsFailure() && !n.hasWaiting
	out.Progress = spool.Progress{Delivered: n.sent > 0 && !a.plan.route.inMailbox, Deferred: a.scopes.wantsRetry.Load() && n.hasWaiting,
		EarlyRetry: a.nextExtraAttempt(&out, &n), Refusals: a.refusalsToStore(out.Empty), WasCutOff: n.wasCutOff && !n.failed}
	out.Progress.IsPaused = a.schedulesRoutes() && a.budget.hasPaused()
	if learned := a.concurrency.stored(); a.schedulesRoutes() && learned != a.state.Concurrency {
		out.Progress.Concurrency = &learned
	}
	if st := &a.server; n.answered == 0 && st.faultClass == replyclass.TLSRequired { // it may still be starting
		out.Progress.Deferred = true
	}

	n.reach = a.reachability(&n)
	n.feedback = a.feedback.summary(&n)
	if n.remote != "" && a.plan.hop.IsDirect() {
		n.denial.wasFound = true
	}
	if a.defersFailures() {
		n.failed, n.connLost = false, false
		if !a.plan.hop.IsDirect() { // the scheduler's destination is the MX hosts
			n.feedback = DestFeedback{}
		}
	}
	return out, n
}

// nextExtraAttempt returns spool.Progress.EarlyRetry.
func (a *attempt) nextExtraAttempt(out *spool.Attempt, n *progress) mail.Time {
	switch {
	case out.Empty:
		return 0
	case a.interrupted && !a.rules.isOnlyNewMail() && !out.Outcome.IsFailure(): // the next attempt continues the round
		return a.began
	}
	return earliest(n.earlyRetry, a.budget.resumeAt(a.refusals.deferrals()))
}

// defersFailures reports whether an unusable route defers its messages one by one instead of failing the queue. That
// is so for a split outbound queue, because outbound mail has a retry interval per message.
func (a *attempt) defersFailures() bool { return a.queue.IsOutbound() && a.plan.isSplit }

// hopFailure returns the deferral for the remaining messages, and whether they must be deferred; see defersFailures.
// It does not say why a connection was lost, because that may be the reply to another customer's message.
func (a *attempt) hopFailure() (reply mail.Reply, ok bool) {
	n := a.status.snapshot()
	text := cmp.Or(n.connectError, "the connection was lost before this message was sent")
	if a.req.SkipReason != "" && a.plan.hop.IsDirect() { // that can be such a reply too
		text = "delivery to this destination is paused because it has failed for other mail"
	}
	return mail.Reply{Code: 451, Status: mail.Status{4, 4, 1}, Text: text}, a.defersFailures() && n.outcome().IsFailure()
}

// deferUnsent defers a job with the reply of a hopFailure. Mail that a reachable server has never been offered counts
// as untried on its last day, so that it goes first and does not expire. Until then its retry interval applies.
// Mail for a customer's domain may be queued locally instead.
func (a *attempt) deferUnsent(j *job, reply mail.Reply) {
	n := a.status.snapshot()
	silentSince := a.silentSince(j)
	if a.endsDetour(j, silentSince) {
		if a.feeder.beginTransit(j) {
			a.queueLocally(j, reply, n.loops)
		}
		return
	}
	if silentSince != 0 {
		reply.Text = smtpclient.Printable(reply.Text+detourNote, spool.MaxReplyTextBytes)
	}
	isReachable := n.connectError == "" || n.sent > 0
	results := j.uniformResults(spool.Deferred, reply)
	for i := range results {
		r, prev := &results[i], &j.to[i]
		wasOffered := prev.Deferral.Scope != spool.ScopeNone || prev.Deferral.Interruptions > 0
		if isReachable && wasOffered { // its own reason is more useful
			r.Reply, r.Deferral = prev.LastReply, prev.Deferral
			r.Fault = cmp.Or(prev.LastFault, fault.Other)
		} else {
			r.Deferral.Skipped = isReachable && j.msg.ExpiresSoon(a.now())
		}
		r.Deferral.SilentSince = silentSince
	}
	a.results.recordLocal(j, results)
}

// deferRemaining defers the jobs that the workers have left because of a hopFailure. It does not wait for new mail,
// which deserves a new attempt.
func (a *attempt) deferRemaining(f *feeder) {
	if _, ok := a.hopFailure(); !ok {
		return
	}
	f.remote.settle(false)
	w := f.pool.join()
	defer w.releaseJobs()
	for f.hasJobs() && w.awaitJob() {
		w.releaseJobs()
	}
}

// isOverdue reports whether the attempt must end so that its deferred mail is scheduled. Steady new mail would
// otherwise keep it open.
func (a *attempt) isOverdue() bool {
	n := a.status.snapshot()
	return n.hasWaiting && a.schedulesRoutes() && a.now().Sub(a.began) > spool.FirstFastRetry
}
