// Package session delivers the messages of one queue by SMTP. Package delivery decides when a Session runs, and
// holds the tests that run both together against simulated servers.
//
// A Session is created from a Request and returns a Result. It claims the queue and makes one pass for each route
// (passPlan); the passes of an account run concurrently (laneSet). In each pass, a feeder reads the messages in order of arrival and turns them into jobs. A worker
// sends the jobs over one connection at a time. On each connection, a pipeline sends commands as far ahead as the
// server allows, and the jobTracker matches the replies to them. The refusalPolicy decides which refusals bounce
// mail, the resultRecorder logs the results, and the resultReporter commits them.
package session

import (
	"context"
	"errors"
	"net/netip"
	"runtime/debug"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// Session is one delivery attempt for a queue. It claims the queue, delivers the mail for each route, and
// commits the results. For each route, a feeder reads the messages in order of arrival and passes them to one or
// more workers.
type Session struct {
	req  Request
	cfg  *Config
	deps Deps

	// The claim on the queue.
	queue       spool.QueueName
	cause       spool.Cause
	claimResult spool.ClaimResult
	attemptTime mail.Time
	start       time.Time
	id          uint64
	reporter    *resultReporter

	client        client
	firstConnOnce sync.Once // records the login latency at the first connection
	control       *control
	wake          chan struct{} // signals new mail
	status        status
	plan          passPlan
	policy        refusalPolicy
	feedback      remoteFeedback
	results       resultRecorder
	watchdog      *watchdog
	hops          hopReports
	lanes         *laneSet // nil unless the session runs lanes
	sharesSlot    bool     // this is a lane, and another one stands for the session in the scheduler
}

// Request describes the delivery attempt that a session makes.
type Request struct {
	Queue      spool.QueueName
	Cause      spool.Cause
	MaxConns   int    // maximum number of connections for an outbound queue
	SkipReason string // if not empty, the attempt fails for this reason without connecting
	ATRN       *ATRN  // nil if the session opens its own connections

	// SourceIP chooses the source addresses for a sender's outbound mail. If nil, those of the SMTP client are used.
	SourceIP func(*spool.Sender) smtpclient.SourceIP
}

// New returns a session that connects with smtp. The caller must call Run. Canceling ctx closes all connections.
func New(ctx context.Context, req Request, cfg *Config, smtp smtpclient.Client, d Deps) *Session {
	s := &Session{req: req, cfg: cfg, deps: d, queue: req.Queue, cause: req.Cause, control: newControl(ctx), watchdog: new(watchdog)}
	smtp.ConnContext, smtp.Congested = s.control.ctx, s.control.congested
	smtp.OnConnect, smtp.Watchdogs = s.onConnect, smtpclient.NewWatchdogSet()
	s.client = client{Client: smtp, cfg: cfg, limiter: d.Limiter}
	s.plan = passPlan{atrn: req.ATRN, sourceIP: req.SourceIP}
	s.init()
	return s
}

// init connects the parts of a session or lane.
func (s *Session) init() {
	d, settings := &s.deps, &s.deps.Settings
	s.wake = make(chan struct{}, 1)
	s.policy = refusalPolicy{queue: s.queue, settings: settings, state: d.State, now: d.Now,
		recipientCache: d.RecipientCache, plan: &s.plan}
	s.feedback = remoteFeedback{queue: s.queue, plan: &s.plan, settings: settings, dir: d.Directory, now: d.Now,
		replyRules: d.ReplyRules, complaints: d.Complaints, recordAbuse: d.RecordAbuse, recordFailure: d.RecordFailure, onSourceBlock: d.OnSourceBlock,
		status: &s.status, control: s.control}
	s.feedback.peer.Store(&netip.Addr{})
	s.results = resultRecorder{queue: s.queue, settings: settings, now: d.Now, log: d.Log, mailLog: d.MailLog,
		metrics: d.Metrics, traces: d.Traces, feedback: &s.feedback, status: &s.status, control: s.control}
}

// Result reports the outcome of a session to the scheduler.
type Result struct {
	Queue        spool.QueueName
	Retry        bool      // the claim request failed or the session panicked
	Next         mail.Time // when the queue is next due
	Cause        spool.Cause
	Idle         bool // the session had neither delivery results nor a failure
	Feedback     DestFeedback
	AwaitsStore  bool // mail was deferred because the object store is unavailable
	StillClaimed bool // the queue is still claimed, by another session or because Finish failed
}

// recoverPanic recovers from a panic in one of the session's goroutines and aborts only this session. It must be
// deferred.
func (s *Session) recoverPanic() {
	if r := recover(); r != nil {
		s.handlePanic(r)
	}
}

func (s *Session) handlePanic(r any) {
	s.deps.Metrics.panics.Inc()
	s.deps.Log.Error("panic in delivery session", "queue", s.queue, "panic", r, "stack", string(debug.Stack()))
	s.status.update(func(n *progress) { n.failed, n.reason, n.isError = true, spool.FaultBug, true })
	s.control.cancel(&panicError{r})
}

// Run claims the queue, delivers its mail and records the results, using reportCtx for its spool commands. A panic
// ends only this session, and the result then requests a retry.
func (s *Session) Run(reportCtx context.Context) (result Result) {
	result = Result{Queue: s.queue, Cause: s.cause, Retry: true}
	defer s.control.cancelDial()
	defer s.recoverPanic()
	return s.run(reportCtx)
}

// run implements Run. Spool commands use reportCtx, because they must outlive the session's connections.
func (s *Session) run(reportCtx context.Context) Result {
	result := Result{Queue: s.queue, Cause: s.cause}
	defer s.control.cancel(nil)
	if s.deps.LeaderContact != nil {
		s.deps.LeaderContact(time.Now()) // refresh the contact state, so that a past leader outage does not count
	}
	res, err := s.claim(reportCtx)
	if err != nil {
		s.deps.Metrics.claims.WithLabelValues("failed").Inc()
		s.deps.Log.Warn("cannot claim queue", "queue", s.queue, "error", err)
		result.Retry = true
		return result
	}
	if s.deps.Started != nil {
		s.deps.Started <- s.queue
	}
	s.deps.Metrics.claims.WithLabelValues(denialName(res.Denial)).Inc()
	if res.Denial != spool.Granted {
		result.StillClaimed = res.Denial == spool.AlreadyClaimed
		return result
	}
	s.cause, s.id, s.claimResult = res.Cause, res.Session, res
	s.policy.serverState.load(s.deps.State, s.queue)
	s.reporter = &resultReporter{spool: s.deps.Spool, ctx: reportCtx, queue: s.queue, node: s.deps.Node, session: s.id,
		cause: s.cause, prevAttempt: res.PrevAttempt, cfg: s.cfg, appliedTime: s.deps.AppliedTime, leaderContact: s.deps.LeaderContact, start: s.start,
		metrics: s.deps.Metrics, in: make(chan *spool.Result, reportBacklog), done: make(chan struct{}),
		abort: func(err error) { s.control.cancel(err) }}
	s.results.reporter, s.results.isFastRetry = s.reporter, s.cause == spool.CauseFastRetry
	s.reporter.setGrant(s.start, res.Until)
	go s.reporter.run()
	s.deliver()
	close(s.reporter.in)
	<-s.reporter.done
	s.reportProblem(reportCtx)
	s.finish(&result)
	return result
}

// claim claims the queue. For ATRN, it returns the claim that was made before the session was created.
func (s *Session) claim(ctx context.Context) (spool.ClaimResult, error) {
	s.start, s.attemptTime = time.Now(), s.deps.Now()
	if t := s.req.ATRN; t != nil {
		s.start = t.RequestedAt
		return t.Claim, nil
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return s.deps.Spool.Claim(ctx, spool.Claim{Queue: s.queue, Node: s.deps.Node, TTL: s.cfg.ClaimTTL, Cause: s.cause})
}

func (s *Session) deliver() {
	defer s.recoverPanic()
	defer s.status.stopTimer()
	deadline := time.AfterFunc(s.cfg.SessionLimit+s.cfg.MessageLimit, func() { s.control.cancel(errTooLong) })
	defer deadline.Stop()
	s.startWatchdog()
	defer s.watchdog.timer.Stop()
	s.planNextHops()
	if err := s.planRoutes(); err != nil {
		s.recordReadError(err)
		return
	}
	if s.plan.routes != nil && s.req.ATRN == nil && s.req.SkipReason == "" {
		if isSplit, hasMailboxes := s.plan.routes.survey(); isSplit || hasMailboxes {
			s.runLanes(isSplit)
			return
		}
	}
	if s.req.SkipReason != "" && !s.plan.isSplit && !s.feedback.hosted {
		s.status.update(func(n *progress) { n.failed, n.isError, n.reason = true, true, s.req.SkipReason })
		return
	}
	if err := s.planFirstPass(); err != nil {
		s.recordReadError(err)
		return
	}
	for p := s.plan.nextPending(); p != nil && !s.isHalted(); p = s.plan.nextPending() {
		s.runPass(p)
	}
}

// errStuck is the cause with which the watchdog cancels a stalled session.
var errStuck = errors.New(spool.FaultStuck)

var errTooLong = errors.New("the session ran longer than session_time_limit plus message_time_limit")

// recordReadError logs a failure to read the state store and marks the session as failed.
func (s *Session) recordReadError(err error) {
	s.deps.Log.Error("cannot read queue", "queue", s.queue, "error", err)
	s.status.update(func(n *progress) {
		n.failed, n.isError, n.reason = true, true, smtpclient.Printable(spool.FaultQueue+": "+err.Error(), spool.MaxReplyTextBytes)
	})
}

// planRoutes prepares the route lookups for an account queue, and for an outbound queue whose domain has been added to
// an account. That domain's MX records point to this server, so following them would bounce the mail.
func (s *Session) planRoutes() (err error) {
	if !s.queue.IsOutbound() {
		if s.plan.routes, err = newRouteCache(s.deps.Directory, s.queue.Login()); err == nil && s.req.ATRN == nil {
			s.policy.serverState.siblingDomains = s.plan.routes.siblingDomains
		}
		s.plan.router = s.plan.routes
		return err
	}
	d, err := s.deps.Directory.DomainFor(s.queue.Domain())
	if err != nil || d == nil {
		return nil // target repeats the lookup and reports the error
	}
	if s.plan.router, err = newRouteCache(s.deps.Directory, d.Login); err == nil {
		s.plan.router.isOutbound, s.plan.router.forwards, s.feedback.hosted = true, s.deps.Forwards, true
	}
	return err
}

// planFirstPass schedules the passes for the first message in the queue. Other routes are discovered as messages
// are read.
func (s *Session) planFirstPass() error {
	switch {
	case s.req.ATRN != nil:
		s.plan.passes = []*pass{{route: atrnRoute, pending: true}}
		return nil
	case s.plan.router == nil && !s.plan.isSplit && s.plan.sourceIP == nil:
		s.plan.passes = []*pass{{hop: s.plan.hops[0].NextHop, pending: true}}
		return nil
	}
	head, more, err := s.readPage(0)
	if err != nil || len(head) == 0 {
		return err
	}
	s.plan.head = &headPage{head, more}
	for _, to := range head[0].To {
		p, err := s.plan.passFor(&head[0], &to)
		if err != nil {
			return err
		}
		s.plan.schedule(p, head[0].ID)
	}
	return nil
}

// runPass delivers the messages of one pass.
func (s *Session) runPass(p *pass) {
	defer s.beginHop(p)()
	f := newFeeder(s, p)
	s.plan.feeder = f
	defer f.cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(f.out)
		defer s.recoverPanic()
		f.run()
	})
	s.runWorkers(f)
	s.deferRemaining(f)
	f.cancel()
	wg.Wait()
	s.resolvePending(true)
	for j := range f.out { // jobs that were read ahead but never started
		f.abandonJob(j)
	}
	p.pending, p.interrupted = false, !f.finished
}

// outcome returns the session's outcome for spool.Finish.
func (s *Session) outcome(n *progress) spool.Outcome {
	switch {
	case n.connLost && !n.failed: // even if the server refuses all mail, so that the next session reorders it
		return spool.OutcomeLost
	case n.failed || s.policy.serverState.refusesAll():
		return spool.OutcomeFailed
	case n.answered == 0:
		return spool.OutcomeNothingSent
	}
	return spool.OutcomeDone
}

func (s *Session) finish(result *Result) {
	n := s.status.snapshot()
	if n.firstUnanswered != 0 {
		n.lastSeen = min(n.lastSeen, n.firstUnanswered-1)
	}
	for _, p := range s.plan.passes {
		if p.pending || p.interrupted {
			n.lastSeen = min(n.lastSeen, p.after)
		}
	}
	outcome := s.outcome(&n)
	if outcome == spool.OutcomeDone && n.storeFault != "" {
		n.reason = n.storeFault
	}
	result.AwaitsStore = n.awaitsStore
	result.Idle = outcome == spool.OutcomeNothingSent
	result.Feedback = s.destFeedback(&n)
	f := spool.Finish{Queue: s.queue, Session: s.id, Outcome: outcome, Began: s.attemptTime, Reason: n.reason, Remote: n.remote,
		Banner: n.banner, Sent: n.sent, Damaged: n.damaged, EarliestRetry: n.earliestRetry, LastSeenID: max(n.lastSeen, 1), Cause: s.cause}
	if ls := s.lanes; ls != nil {
		f.Routes = ls.routes
		result.Idle = result.Idle && !(ls.isPartial() && f.LastSeenID > ls.stored.LastSeenID) // it skipped mail for a failing route
	}
	if f.Sent > 0 && (s.lanes != nil && !s.lanes.proven || s.lanes == nil && s.policy.isSuccessInconclusive()) {
		f.Sent = 0
	}
	if s.req.ATRN != nil {
		s.req.ATRN.preserveSchedule(&f)
	}
	s.deps.Metrics.sessions.WithLabelValues(outcome.String(), s.cause.String()).Inc()
	res, err := s.reporter.finish(f)
	if err != nil {
		result.StillClaimed = true
		s.deps.Log.Error("cannot record end of delivery session; the queue is retried when its claim expires",
			"queue", s.queue, "error", err)
	}
	result.Next = res.Next
	s.deps.MailLog.SessionEnded(string(s.queue), s.cause.String(), n.remote, outcome.String(), n.sent, n.reason, time.Since(s.start), res.Next.Std())
}
