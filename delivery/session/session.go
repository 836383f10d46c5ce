// Package session delivers the messages of one queue by SMTP. Package delivery decides when a Session runs, and
// holds the tests that run both together against simulated servers.
//
// A Session is created from a Request and returns a Result. It claims the queue, and its routeSet runs an attempt for each
// route that is due. Package plan makes all decisions of an attempt, and this package performs them:
//
//   - The attempt's goroutine owns the plan. It passes events to it, reads the queue, and records results.
//   - Each connection has a pipeline, which only writes, reads and reports. It gets its jobs through a link, and reports
//     with env.post.
//   - The resultReporter commits the results, and renews the claim.
package session

import (
	"cmp"
	"context"
	"errors"
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// Session claims a queue, delivers the mail for each route, and commits the results.
type Session struct {
	req Request
	cfg *Config
	Deps

	// The claim on the queue.
	queue       spool.QueueName
	claimResult spool.ClaimResult
	attemptTime mail.Time
	start       time.Time // just before the claim was requested
	reporter    *resultReporter

	smtp          smtpclient.Client
	firstConnOnce sync.Once // records the login latency at the first connection
	control       *control
	markCongested func() // see smtpclient.Client.Congested
	watchdog      watchdog
	changed       chan struct{}            // see Wake
	stops         chan struct{}            // see Stop
	recalls       chan struct{}            // see Recall
	failure       atomic.Pointer[progress] // of the session itself, or nil
	isDamaged     atomic.Bool              // some message records could not be decoded
	routing       routing
	routeSet      routeSet

	// startTimeLimit starts Config.SessionLimit, unless it is already running. It is not called before the first
	// connection or result, because a session that was halted while connecting would be restarted immediately, forever.
	startTimeLimit func()
}

// Request describes the delivery attempt that a session makes. The leader sends it to other nodes.
type Request struct {
	Queue spool.QueueName `json:"queue"`
	Cause spool.Cause     `json:"cause"`

	// These apply to outbound queues.
	MaxConns   int        `json:"lanes,omitempty"` // connections that the session may open
	SkipReason string     `json:"aside,omitempty"` // if not empty, the attempt fails for this reason without connecting
	SkipFault  fault.Info `json:"fault,omitzero"`  // describes SkipReason
}

// New returns a session that connects with smtp. The caller must call Run. Canceling ctx closes all connections.
func New(ctx context.Context, req Request, cfg *Config, smtp smtpclient.Client, d Deps) *Session {
	s := &Session{req: req, cfg: cfg, Deps: d, queue: req.Queue, control: newControl(ctx)}
	smtp.ConnContext = s.control.ctx
	smtp.Congested, s.markCongested = context.WithCancel(context.Background())
	smtp.OnConnect, smtp.Watchdogs = s.onConnect, smtpclient.NewWatchdogSet()
	s.smtp = smtp
	s.changed = make(chan struct{}, 1)
	s.stops = make(chan struct{}, 1)
	s.recalls = make(chan struct{}, 1)
	s.routing = routing{atrn: d.ATRN, sourceIP: d.SourceIP, dir: d.Directory}
	s.routeSet.Session = s
	return s
}

// Result reports the outcome of a session to the scheduler, which may be that of another node.
type Result struct {
	Queue        spool.QueueName `json:"-"`
	Retry        bool            `json:"retry,omitempty"` // the claim request failed or the session panicked
	Next         mail.Time       `json:"next,omitempty"`  // when the queue is next due
	Cause        spool.Cause     `json:"cause,omitempty"`
	Idle         bool            `json:"idle,omitempty"` // the session had neither delivery results nor a failure
	Feedback     DestFeedback    `json:"met,omitzero"`
	Reach        Reachability    `json:"reach"`
	AwaitsStore  bool            `json:"-"`                 // mail was deferred because the object store is unavailable
	StillClaimed bool            `json:"claimed,omitempty"` // the queue is still claimed, by another session or because Finish failed
}

// recoverPanic recovers from a panic in one of the session's goroutines and aborts only this session. It must be
// deferred.
func (s *Session) recoverPanic() {
	if r := recover(); r != nil {
		s.handlePanic(r)
	}
}

func (s *Session) handlePanic(r any) {
	s.Metrics.panics.Inc()
	s.Log.Error("panic in delivery session", "queue", s.queue, "panic", r, "stack", string(debug.Stack()))
	s.recordFailure("internal error", fault.Info{Cause: fault.Bug})
	s.control.cancel(&panicError{r})
}

// Run claims the queue, delivers its mail and records the results, using reportCtx for its spool commands, which must
// outlive its connections. A panic ends only this session, and the result then requests a retry.
func (s *Session) Run(reportCtx context.Context) (result Result) {
	result = Result{Queue: s.queue, Cause: s.req.Cause, Retry: true}
	defer s.recoverPanic()
	defer s.control.cancel(nil)
	s.LeaderContact(time.Now()) // refresh the contact state, so that a past leader outage does not count
	res, err := s.claim(reportCtx)
	if err != nil {
		s.Metrics.claims.WithLabelValues("failed").Inc()
		s.Log.Warn("cannot claim queue", "queue", s.queue, "error", err)
		return result
	}
	s.OnClaim()
	s.Metrics.claims.WithLabelValues(cmp.Or(denialNames[res.Denial], "mailbox")).Inc()
	if res.Denial != spool.Granted {
		result.Retry = false
		result.StillClaimed = res.Denial == spool.AlreadyClaimed
		return result
	}
	s.claimResult = res
	s.reporter = &resultReporter{Session: s, ctx: reportCtx}
	s.reporter.setGrant(s.start, res.Until)
	s.reporter.begin()
	s.deliver()
	s.reporter.stop()
	if s.routeSet.problem.isChanged && s.reporter.flush() { // the results must not wait for it
		s.routeSet.reportProblem()
	}
	s.finish(&result)
	return result
}

// claim claims the queue. For ATRN, it returns the claim that was made before the session was created.
func (s *Session) claim(ctx context.Context) (spool.ClaimResult, error) {
	s.start, s.attemptTime = time.Now(), s.Now()
	if t := s.ATRN; t != nil {
		s.start = t.RequestedAt
		return t.Claim, nil
	}
	return Call(ctx, s.Spool.Claim, spool.Claim{Queue: s.queue, Node: s.Node, TTL: s.cfg.ClaimTTL, Cause: s.req.Cause})
}

func (s *Session) deliver() {
	defer s.recoverPanic()
	limit := time.AfterFunc(math.MaxInt64, s.Stop)
	defer limit.Stop()
	s.startTimeLimit = sync.OnceFunc(func() { limit.Reset(s.cfg.SessionLimit) })
	s.watchdog.start = time.Now()
	s.watchdog.timer = time.AfterFunc(StallTimeout(s.cfg), s.checkStalled)
	defer s.watchdog.timer.Stop()
	if err := s.planRoutes(); err != nil {
		s.recordReadError(err)
		return
	}
	if s.req.SkipReason != "" && !s.routing.isSplit {
		s.recordFailure(s.req.SkipReason, s.req.SkipFault)
		return
	}
	s.routeSet.deliverAll()
}

// now returns the time against which schedules are checked. A node whose clock is behind would find nothing due.
func (s *Session) now() mail.Time { return max(s.Now(), s.AppliedTime()) }

// schedulesRoutes reports whether the spool retries the mail by the rules for customers' routes, which cover the
// scope of a failure. Otherwise each deferred message only has its retry time.
func (s *Session) schedulesRoutes() bool {
	isOnlyATRN := s.ATRN != nil && !s.routing.isSplit
	return s.queue.IsAccount() && !isOnlyATRN
}

// errStuck is the cause with which the watchdog cancels a stalled session.
var errStuck = errors.New("the push session moved nothing")

var errTooLong = errors.New("the session ran longer than session_time_limit plus message_time_limit")

// recordReadError logs a failure to read the state store and marks the session as failed.
func (s *Session) recordReadError(err error) {
	s.Log.Error("cannot read queue", "queue", s.queue, "error", err)
	s.recordFailure("the queue cannot be read: "+err.Error(), fault.Info{Cause: fault.Queue})
}

func (s *Session) finish(result *Result) {
	rs := &s.routeSet
	n := cmp.Or(s.failure.Load(), &progress{})
	isOwnFault := n.failed
	n.add(&rs.total)
	lastSeen := rs.after
	if id := rs.total.firstUnanswered; id != 0 {
		lastSeen = min(lastSeen, id-1)
	}
	outcome := n.outcome()
	n.reason, n.fault = n.report()
	result.AwaitsStore = n.awaitsStore
	result.Idle = outcome == spool.OutcomeNothingSent
	result.Feedback = n.feedback
	result.Reach = n.reach
	if isOwnFault && s.req.SkipReason == "" {
		result.Reach.Status = ReachFailed
	}
	f := spool.Finish{Queue: s.queue, Session: s.claimResult.Session, Outcome: outcome, Began: s.attemptTime, Reason: n.reason,
		Remote: n.remote, Banner: n.banner, Damaged: s.isDamaged.Load(), EarliestRetry: n.earliestRetry, LastSeenID: max(lastSeen, 1),
		Cause: s.claimResult.Cause, Fault: n.fault}
	if rs.isProven {
		f.Sent = n.sent
	}
	if !isOwnFault {
		rs.addAttempts(&f)
	}
	if rs.isSplit && f.LastSeenID > rs.stored.LastSeenID { // it has at least assigned new mail to a failing route
		result.Idle = false
	}
	if s.ATRN != nil {
		s.ATRN.preserveSchedule(&f)
	}
	s.Metrics.sessions.WithLabelValues(outcome.String(), f.Cause.String()).Inc()
	res, err := s.reporter.finish(f)
	if err != nil {
		result.StillClaimed = true
		s.Log.Error("cannot record end of delivery session; the queue is retried when its claim expires",
			"queue", s.queue, "error", err)
	}
	result.Retry, result.Next = false, res.Next
	s.MailLog.SessionEnded(string(s.queue), f.Cause.String(), n.remote, outcome.String(), n.sent, n.reason, time.Since(s.start), res.Next.Std())
}
