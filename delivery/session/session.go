// Package session delivers the messages of one queue by SMTP. Package delivery decides when a Session runs, and
// holds the tests that run both together against simulated servers.
//
// A Session claims the queue and makes one pass for each route (passPlan). In each pass, a feed reads the messages in
// order of arrival and turns them into jobs. A lane sends the jobs over one connection at a time. On each connection,
// a pipe pipelines commands as far as the server allows, and the ledger matches the replies to them. The
// refusalPolicy decides which refusals bounce mail, the resultRecorder logs the results, and the clerk commits them.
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

// Session pushes one queue: it claims the queue, goes through its routes one
// after the other, and reports. For each route a feeder reads the messages in
// order of arrival and hands them to one lane (or several), which sends them.
type Session struct {
	req  Request
	cfg  *Config
	deps Deps

	// The claim on the queue.
	queue spool.QueueName
	cause spool.Cause
	row   spool.ClaimResult
	began mail.Time
	start time.Time
	id    uint64
	clerk *clerk

	client   client
	first    sync.Once // for the first connection
	control  control
	status   status
	plan     passPlan
	policy   refusalPolicy
	feedback remoteFeedback
	results  resultRecorder
	dog      watchdog
}

// Request describes the delivery attempt that a session makes.
type Request struct {
	Queue spool.QueueName
	Cause spool.Cause
	Lanes int    // maximum number of connections for an outbound queue
	Aside string // if not empty, the attempt fails for this reason without connecting
	ATRN  *ATRN  // nil if the session opens its own connections

	// Exit chooses the source addresses for a sender's outbound mail. If nil, those of the SMTP client are used.
	Exit func(*spool.Sender) smtpclient.SourceIP
}

// New returns a session that connects with smtp. The caller must call Run. Canceling ctx closes all connections.
func New(ctx context.Context, req Request, cfg *Config, smtp smtpclient.Client, d Deps) *Session {
	s := &Session{req: req, cfg: cfg, deps: d, queue: req.Queue, cause: req.Cause}
	s.control.init(ctx)
	smtp.ConnContext, smtp.Congested = s.control.ctx, s.control.rushed
	smtp.OnConnect, smtp.Watchdogs = s.firstByte, smtpclient.NewWatchdogSet()
	s.client = client{Client: smtp, cfg: cfg, limiter: d.Limiter}
	s.plan = passPlan{turned: req.ATRN, exit: req.Exit}

	settings := &s.deps.Settings
	s.policy = refusalPolicy{queue: s.queue, cfg: cfg, settings: settings, rows: d.Rows, now: d.Now,
		learner: d.Learner, plan: &s.plan}
	s.feedback = remoteFeedback{queue: s.queue, cfg: cfg, settings: settings, dir: d.Directory, now: d.Now,
		replies: d.Replies, complaints: d.Complaints, saw: d.Saw, blocked: d.Blocked,
		status: &s.status, control: &s.control}
	s.feedback.peer.Store(&netip.Addr{})
	s.results = resultRecorder{queue: s.queue, settings: settings, now: d.Now, log: d.Log, mailLog: d.MailLog,
		metrics: d.Metrics, board: d.Board, feedback: &s.feedback, status: &s.status}
	return s
}

// Result says how a session went, for the pusher.
type Result struct {
	Queue   spool.QueueName
	Retry   bool      // the claim could not be asked for
	Next    mail.Time // when the queue is next due
	Cause   spool.Cause
	Idle    bool // nothing was learned
	Met     Met
	Claimed bool // the queue has a claim that is not this session's, or not any more
}

// guard ends the session, and only that, when one of its goroutines panics.
func (s *Session) guard() {
	if r := recover(); r != nil {
		s.panicked(r)
	}
}

func (s *Session) panicked(r any) {
	s.deps.Metrics.panics.Inc()
	s.deps.Log.Error("panic in delivery session", "queue", s.queue, "panic", r, "stack", string(debug.Stack()))
	s.status.note(func(n *notes) { n.failed, n.words, n.bad = true, spool.FaultBug, true })
	s.control.cancel(&panicked{r})
}

// Run claims the queue, delivers its mail and records the results, using reports for its spool commands.
// A panic ends only this session, and the result then requests a retry.
func (s *Session) Run(reports context.Context) (end Result) {
	end = Result{Queue: s.queue, Cause: s.cause, Retry: true}
	defer s.control.hangUp()
	defer s.guard()
	return s.run(reports)
}

// run is the whole session. reports is the context of its commands, which outlive
// its connections.
func (s *Session) run(reports context.Context) Result {
	end := Result{Queue: s.queue, Cause: s.cause}
	defer s.control.cancel(nil)
	if s.deps.Touch != nil {
		s.deps.Touch(time.Now()) // it looks: a time without a leader that is over does not count
	}
	res, err := s.claim(reports)
	if err != nil {
		s.deps.Metrics.claims.WithLabelValues("failed").Inc()
		s.deps.Log.Warn("cannot claim queue", "queue", s.queue, "error", err)
		end.Retry = true
		return end
	}
	if s.deps.Started != nil {
		s.deps.Started <- s.queue
	}
	s.deps.Metrics.claims.WithLabelValues(denialName(res.Denial)).Inc()
	if res.Denial != spool.Granted {
		end.Claimed = res.Denial == spool.AlreadyClaimed
		return end
	}
	s.cause, s.id, s.row = res.Cause, res.Session, res
	s.policy.serverState.read(s.deps.Rows, s.queue)
	s.clerk = &clerk{spool: s.deps.Spool, ctx: reports, queue: s.queue, node: s.deps.Node, session: s.id,
		cause: s.cause, tried: res.PrevAttempt, cfg: s.cfg, stands: s.deps.Stands, touch: s.deps.Touch, began: s.start,
		metrics: s.deps.Metrics, in: make(chan spool.Result, reportBacklog), done: make(chan struct{}),
		abort: func(err error) { s.control.cancel(err) }}
	s.results.clerk = s.clerk
	s.clerk.granted(s.start, res.Until)
	go s.clerk.run()
	s.work()
	close(s.clerk.in)
	<-s.clerk.done
	s.tell(reports)
	s.finish(&end)
	return end
}

// claim asks for the queue, unless that was done before there was a session.
func (s *Session) claim(ctx context.Context) (spool.ClaimResult, error) {
	s.start, s.began = time.Now(), s.deps.Now()
	if t := s.req.ATRN; t != nil {
		s.start = t.Asked
		return t.Claim, nil
	}
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	return s.deps.Spool.Claim(ctx, spool.Claim{Queue: s.queue, Node: s.deps.Node, TTL: s.cfg.ClaimLife, Cause: s.cause})
}

func (s *Session) work() {
	defer s.guard()
	defer s.status.stopClock()
	hard := time.AfterFunc(s.cfg.SessionLimit+s.cfg.MessageLimit, func() { s.control.cancel(errTooLong) })
	defer hard.Stop()
	s.watch()
	defer s.dog.timer.Stop()
	if s.req.Aside != "" && s.box() == "" {
		s.status.note(func(n *notes) { n.failed, n.bad, n.words = true, true, s.req.Aside })
		return
	}
	if err := s.firstPass(); err != nil {
		s.broken(err)
		return
	}
	for p := s.plan.pending(); p != nil && !s.halted(); p = s.plan.pending() {
		s.pass(p)
	}
}

// errStuck ends a session that moves nothing.
var errStuck = errors.New(spool.FaultStuck)

var errTooLong = errors.New("the session ran longer than session_limit plus message_limit")

// broken is an error of our own rows.
func (s *Session) broken(err error) {
	s.deps.Log.Error("cannot read queue", "queue", s.queue, "error", err)
	s.status.note(func(n *notes) {
		n.failed, n.bad, n.words = true, true, smtpclient.Printable(spool.FaultQueue+": "+err.Error(), spool.MaxReplyTextBytes)
	})
}

// firstPass finds where the first message goes. Other routes are found on the
// way: an account may have thousands of domains, and few of them have mail.
func (s *Session) firstPass() error {
	switch {
	case s.plan.exit != nil:
	case s.queue.IsOutbound():
		s.plan.passes = []*pass{{pending: true}}
		return nil
	default:
		r, err := newRoutes(s.deps.Directory, s.queue.Login())
		if err != nil {
			return err
		}
		s.plan.routes = r
		s.policy.serverState.others = r.beside
		if s.req.ATRN != nil {
			r.turned = s.req.ATRN
			s.plan.passes = []*pass{{route: turnedRoute, pending: true}}
			return nil
		}
	}
	head, more, err := s.page(0)
	if err != nil || len(head) == 0 {
		return err
	}
	s.plan.head = &headPage{head, more}
	if s.plan.exit != nil {
		s.plan.found(s.plan.outboundPass(&head[0]), head[0].ID)
		return nil
	}
	for _, to := range head[0].To {
		if err := s.plan.discover(to.Address.Domain(), head[0].ID); err != nil {
			return err
		}
	}
	return nil
}

// pass pushes what one route has.
func (s *Session) pass(p *pass) {
	if s.plan.exit != nil {
		s.client.Sources = p.exit.Sources()
	}
	f := newFeed(s, p)
	s.plan.feed = f
	defer f.cancel()
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(f.out)
		defer s.guard()
		f.run()
	})
	s.lanes(f)
	f.cancel()
	wg.Wait()
	s.resolve(true)
	for j := range f.out { // was read ahead, and its turn did not come
		f.back(j)
	}
	p.pending, p.cut = false, !f.finished
}

// outcome is what Finish is to say.
func (s *Session) outcome(n *notes) spool.Outcome {
	switch {
	case n.lost && !n.failed: // also by a server that refuses all: the next session begins with other mail
		return spool.OutcomeLost
	case n.failed || s.policy.serverState.refuses():
		return spool.OutcomeFailed
	case n.answered == 0:
		return spool.OutcomeNothingSent
	}
	return spool.OutcomeDone
}

func (s *Session) finish(end *Result) {
	n := s.status.snapshot()
	if n.left != 0 {
		n.seen = min(n.seen, n.left-1)
	}
	for _, p := range s.plan.passes {
		if p.pending || p.cut {
			n.seen = min(n.seen, p.after)
		}
	}
	outcome := s.outcome(&n)
	end.Idle = outcome == spool.OutcomeNothingSent
	end.Met = s.feedback.met(&n)
	f := spool.Finish{Queue: s.queue, Session: s.id, Outcome: outcome, Began: s.began, Reason: n.words, Remote: n.remote,
		Banner: n.banner, Sent: n.sent, Damaged: n.damaged, EarliestRetry: n.earliest, LastSeenID: max(n.seen, 1), Cause: s.cause}
	if f.Sent > 0 && s.policy.strays() {
		f.Sent = 0
	}
	if s.req.ATRN != nil {
		s.req.ATRN.leaves(&f)
	}
	s.deps.Metrics.sessions.WithLabelValues(outcome.String(), s.cause.String()).Inc()
	done, err := s.clerk.finish(f)
	if err != nil {
		end.Claimed = true
		s.deps.Log.Error("cannot record end of delivery session; the queue is retried when its claim expires",
			"queue", s.queue, "error", err)
	}
	end.Next = done.Next
	s.deps.MailLog.SessionEnded(string(s.queue), s.cause.String(), n.remote, outcome.String(), n.sent, n.words, time.Since(s.start), done.Next.Std())
}
