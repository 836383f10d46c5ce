// Package delivery schedules queues and delivers their messages by SMTP: in order, fairly, and
// within the limits of each destination.
//
// Code that sends mail, or generates mail to send, belongs in this folder:
//
//	bounce          delivery status notifications (DSNs)
//	dispatch        assigns the leader's delivery sessions to other nodes
//	forward         builds the envelopes of forwarded mail
//	ippool          chooses the source IP address of outbound mail
//	ippool/monitor  checks the DNS names and blocklist status of source addresses
//	mailgen         text layout and MIME encoding shared by bounce and notice
//	notice          all other generated mail, and the choice of its recipients
//	session         delivers the messages of one queue by SMTP
//
// The planner (plan.go) says which queue is next, and the pusher (pusher.go, schedule.go) is the loop
// around it. It starts a session.Session for each queue that is due (local_session.go).
//
// In a cluster the leader plans for all nodes (leader.go), and they push (follower.go). Claims
// that nobody has any more are ended (orphans.go).
package delivery

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

const (
	scanPageSize       = 1000            // due rows that are read at once
	maxAddedPerScan    = 10_000          // new ones after which a scan is long enough
	finalReportTimeout = 8 * time.Second // after StopTimeout, for the last results; node.stop_timeout leaves room for it
	scanInterval       = time.Minute     // between two scans when nothing calls for one
	claimRetryDelay    = 5 * time.Second // after a claim that was not committed
	lowWater           = 500             // waiting queues below which more rows are read
	maxWakeups         = 200_000         // hints that are kept between two turns of the loop
)

// Self is who this node is.
type Self struct {
	Node string // name in the cluster
	smtpclient.Identity
}

// Deps are what a Pusher works with.
type Deps struct {
	Host           host.Host
	Self           Self
	Spool          Spool
	Mailboxes      session.Mailboxes
	State          State
	Directory      session.Directory
	Settings       func() spool.Settings
	Now            func() mail.Time                            // what times in rows are compared with; nil: the system's clock
	AppliedTime    func() mail.Time                            // the time of the last entry that was applied here; nil: Now
	EnqueueStats   func() EnqueueStats                         // of new mail; nil: there is none that pushes could slow down
	Remote         Remote                                      // the other nodes; nil: this one is alone
	LeaderContact  func(since time.Time) session.LeaderContact // the worst that lasted beyond a moment; nil: this node is alone
	RecipientCache session.RecipientCache                      // nil: nobody wants to know
	RecordAbuse    func(relay.Evidence)                        // hears whose mail a server has refused as spam; it must not wait. Nil: nobody wants to know
	OnSourceBlock  func(session.SourceBlock)                   // hears that a receiver does not like an address of ours; likewise
	IsSuspended    func(*spool.Message) bool                   // reports mail that a rule suspends, and that has no hold yet; likewise
	SourceIPs      SourceIPFunc                                // of mail to the world; nil: it leaves as pushes do
	RouteGuards    smtpclient.RouteGuardFunc                   // restrict the routes that customers set
	TLSPolicies    smtpclient.PolicyResolver                   // how mail travels to the world; nil: encrypted where that works
	Traces         *smtptrace.Registry                         // nil: nobody looks on
	Log            *slog.Logger
	MailLog        *metric.MailLog
	Metrics        *metric.Registry
}

// SourceIPFunc says, for one session, from where mail to a domain in the world leaves: it depends on whose
// it is. nil: all of it leaves as pushes do.
type SourceIPFunc func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP

// Pusher is the part of a node that pushes mail.
type Pusher struct {
	Deps
	metrics        *metrics
	rng            *smtpclient.LockedRand
	sourceRotation rotation
	limiter        *rate.Limiter
	wakeups        *wakeupQueue
	dialWaiters    *dialWaiters
	complaints     *complaintLimiter
	paused         atomic.Bool
	backlog        atomic.Bool // queues that are due wait for a place
	conf           atomic.Pointer[parsedConfig]
	requestedTerm  atomic.Uint64                 // the term that Lead asked for
	stopped        atomic.Pointer[chan struct{}] // closed when Run ends; nil: it has not begun
	assignments    chan *assignmentRequest
	idleQueries    chan *idleQuery
	atrnRequests   chan *atrnRequest

	// What follows belongs to the loop. Waiting is counted on the monotonic
	// clock, and only what is compared with rows by Deps.Now: that may leap.
	plan         *plan
	pacer        pacer
	hadBacklog   bool // queues that were due waited for a place, since the pace's last decision
	sessions     map[spool.QueueName]*localSession
	term         uint64
	remotes      remoteSessions
	idleBackoff  idleBackoff
	mxCache      mxCache
	mxResults    chan mxResult
	termCtx      context.Context // of this term
	cancelTerm   context.CancelFunc
	remoteEvents chan remoteEvent
	results      chan session.Result
	started      chan spool.QueueName // whose claims were answered
	scanAt       time.Time
	moreDue      bool // the last scan left due rows behind
	wg           sync.WaitGroup
	reportCtx    context.Context // of what sessions record
}

// parsedConfig is a Config with what is made of it.
type parsedConfig struct {
	Config
	session     session.Config
	sources     *smtpclient.Sources
	ownNetworks []netip.Prefix
	replyRules  *providers.Table
}

// New makes a Pusher. cfg must have passed Check.
func New(cfg Config, d Deps) *Pusher {
	if d.Now == nil {
		d.Now = func() mail.Time { return mail.At(time.Now()) }
	}
	if d.AppliedTime == nil {
		d.AppliedTime = d.Now
	}
	p := &Pusher{Deps: d, metrics: newMetrics(d.Metrics), rng: smtpclient.NewLockedRand(d.Host.Rand("delivery")),
		limiter: rate.NewLimiter(rate.Inf, session.BandwidthBurst), wakeups: newWakeupQueue(maxWakeups),
		sessions: map[spool.QueueName]*localSession{}, results: make(chan session.Result, 64),
		started: make(chan spool.QueueName, 64), assignments: make(chan *assignmentRequest), idleQueries: make(chan *idleQuery), atrnRequests: make(chan *atrnRequest),
		remoteEvents: make(chan remoteEvent, remoteEventBuffer), remotes: newRemoteSessions(), idleBackoff: idleBackoff{}, mxCache: newMXCache(), mxResults: make(chan mxResult, maxMXLookups)}
	p.dialWaiters, p.complaints = &dialWaiters{onChange: p.wakeups.signal}, newComplaintLimiter()
	if d.Remote == nil {
		p.SetLeader(true)
		p.term = p.requestedTerm.Load()
	}
	p.SetConfig(cfg)
	p.plan = newPlan(cfg.limits(), nil)
	p.pacer = newPacer(time.Now(), cfg.Sessions)
	return p
}

// SetConfig changes the settings. Sessions at work keep theirs.
func (p *Pusher) SetConfig(cfg Config) {
	src, err := smtpclient.ParseSources(cfg.SourceAddresses)
	if err != nil {
		src = nil // Check has refused it
	}
	limit := rate.Inf
	if cfg.Bandwidth > 0 {
		limit = rate.Limit(cfg.Bandwidth)
	}
	p.limiter.SetLimit(limit)
	ownNetworks, _ := smtpclient.ParseNetworks(cfg.OwnNetworks) // Check has refused what is none
	replyRules, _ := providers.New(cfg.ReplyRules)
	p.conf.Store(&parsedConfig{cfg, cfg.sessionConfig(), src, ownNetworks, replyRules})
	p.dialWaiters.setLimit(cfg.MaxConnecting)
	p.wakeups.signal()
}

// Sources gives the addresses that pushes leave from; none: the system chooses.
func (p *Pusher) Sources() []netip.Addr { return p.conf.Load().sources.All() }

// HasSmarthost reports whether all mail to the world goes to one server.
func (p *Pusher) HasSmarthost() bool { return p.conf.Load().Smarthost != "" }

// Wake says that a queue is due, or has new mail. It never blocks.
func (p *Pusher) Wake(queue spool.QueueName, cause spool.Cause) { p.wakeups.add(queue, cause) }

// Stop asks the session at work on a queue, if there is one, to end after the
// messages in flight; the queue spool.ScopeAll means every session. It never
// blocks.
func (p *Pusher) Stop(queue spool.QueueName) { p.wakeups.addStop(queue) }

// Pause stops or resumes the beginning of sessions, for a spool that cannot record
// what they do. Sessions at work end after the messages in flight.
func (p *Pusher) Pause(on bool) {
	if p.paused.Swap(on) != on {
		p.wakeups.signal()
	}
}

// Run pushes until ctx ends, and then lets the messages in flight end for at most
// Config.StopTimeout.
func (p *Pusher) Run(ctx context.Context) error {
	connCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var cancelReports context.CancelFunc
	p.reportCtx, cancelReports = context.WithCancel(context.WithoutCancel(ctx))
	defer cancelReports()
	p.recoverClaims(ctx)
	if p.Remote != nil {
		p.term = noTerm
	}
	p.termCtx, p.cancelTerm = context.WithCancel(connCtx)
	stopped := make(chan struct{})
	p.stopped.Store(&stopped)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		p.step(connCtx)
		timer.Reset(time.Until(p.nextStepAt()))
		select {
		case <-ctx.Done():
		case <-p.wakeups.ready:
		case <-timer.C:
		case res := <-p.results:
			p.finishLocal(res)
		case q := <-p.started:
			p.handleStarted(q)
		case ev := <-p.remoteEvents:
			p.handleRemoteEvent(ev)
		case s := <-p.mxResults:
			p.handleMXResult(s)
		case req := <-p.assignments:
			p.handleAssignment(connCtx, req)
		case q := <-p.idleQueries:
			p.handleIdleQuery(q)
		case req := <-p.atrnRequests:
			p.handleATRN(connCtx, req)
		}
	}
	close(stopped)
	p.shutdown(cancel, cancelReports)
	return nil
}

// handleStarted hears that a session of this node knows the answer to its claim.
func (p *Pusher) handleStarted(q spool.QueueName) {
	p.plan.MarkStarted(q)
	if s := p.sessions[q]; s != nil && !s.started {
		s.started = true
		for _, req := range s.assignments {
			close(req.started)
		}
	}
}

// finishLocal takes the end of a session of this node.
func (p *Pusher) finishLocal(res session.Result) {
	if s := p.sessions[res.Queue]; s != nil {
		for _, req := range s.assignments {
			req.report <- Report{Retry: res.Retry, Next: res.Next, Cause: res.Cause, ClaimedByOther: res.ClaimedByOther, Idle: res.Idle, Feedback: res.Feedback}
		}
	}
	delete(p.sessions, res.Queue)
	if isLeaderTerm(p.term) {
		p.finishSession(res)
	}
}

// finishSession takes the end of a session, wherever it ran. What was added while it ran is
// looked up in the row: the session may have seen to it.
func (p *Pusher) finishSession(res session.Result) {
	now := p.Now()
	for _, q := range p.plan.ApplyFeedback(res.Queue, now, res.Feedback) {
		p.schedule(now, planItem{Queue: q, Cause: spool.CauseTimer, At: now})
	}
	pendingCause := p.plan.Done(res.Queue)
	p.idleBackoff.record(res.Queue, res.Idle, now)
	if res.Retry {
		dest, _ := p.destination(res.Queue)
		p.plan.Add(now, planItem{Queue: res.Queue, Cause: moreUrgent(pendingCause, res.Cause), At: now.Add(claimRetryDelay), Dest: dest})
		return
	}
	if res.Next != 0 {
		p.scanAt = earlier(p.scanAt, p.systemTime(res.Next))
	}
	if res.ClaimedByOther && p.watchClaim(res.Queue, now) {
		return
	}
	if pendingCause == spool.CauseNone {
		return
	}
	row, ok, err := p.State.Queue(res.Queue)
	if err == nil && ok && row.Next != 0 && row.Next <= now {
		p.schedule(now, planItem{Queue: res.Queue, Cause: moreUrgent(row.Cause, pendingCause), At: row.Next})
	}
}

// shutdown ends all sessions, in peace or at once. What was sent must still be recorded, or it
// is sent again after the start.
func (p *Pusher) shutdown(cancel, cancelReports context.CancelFunc) {
	for _, s := range p.sessions {
		s.Halt()
	}
	timeout := p.conf.Load().StopTimeout
	connTimer := time.AfterFunc(timeout, cancel)
	defer connTimer.Stop()
	reportTimer := time.AfterFunc(timeout+finalReportTimeout, cancelReports)
	defer reportTimer.Stop()
	for len(p.sessions) > 0 {
		select {
		case res := <-p.results:
			p.finishLocal(res)
		case <-p.started:
		}
	}
	if p.cancelTerm != nil {
		p.cancelTerm()
		p.cancelTerm = nil
	}
	p.wg.Wait()
}

// Advice is what the sender of a message can do about a refusal by a server in the world; empty:
// nothing is known.
func (p *Pusher) Advice(host string, reply mail.Reply) string {
	return p.conf.Load().replyRules.Match(host, reply).Advice
}
