// Package delivery schedules queues and delivers their messages by SMTP, fairly and within the limits of
// each destination.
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
//	plan            decides what a delivery attempt does next
//	session         delivers the messages of one queue by SMTP
//
// Scheduler is the scheduler (scheduler.go, loop.go). Its loop takes due queues from an Agenda (agenda.go) and starts a
// session.Session for each (local_session.go). Housekeeper runs the periodic sweeps and expiry (housekeeping.go).
//
// In a cluster, the leader schedules for all nodes (leader.go) and assigns sessions to followers through a Remote
// (follower.go). It chooses each node by its load and results (node_choice.go, node_health.go), and releases claims that
// no longer have a session (orphans.go).
package delivery

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/lru"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

const (
	maxAddedPerScan    = 10_000          // a scan stops after adding this many queues
	finalReportTimeout = 8 * time.Second // for the last results after StopTimeout; node.stop_timeout allows for it
	scanInterval       = time.Minute     // maximum time between full scans of the schedule
	claimRetryDelay    = 5 * time.Second // retry delay after a claim could not be committed
	lowWater           = 500             // an incomplete scan resumes when fewer queues are waiting
	maxWakeups         = 200_000         // wakeups buffered between iterations of the loop
	maxEvents          = 512             // reports of sessions, lookups and RPCs buffered between iterations
)

// Self identifies this node in the cluster and in SMTP.
type Self struct {
	Node string // name in the cluster
	smtpclient.Identity
}

// Deps are the dependencies of a Scheduler.
type Deps struct {
	session.Services
	Host         host.Host
	Self         Self
	Spool        Spool
	State        State
	Settings     func() spool.Settings
	EnqueueStats func() EnqueueStats       // input for the pacer
	CheckLag     func() error              // fails while this node cannot commit commands promptly
	Remote       Remote                    // the other nodes; nil on a single node
	SourceIPs    SourceIPFunc              // for outbound mail
	RouteGuards  smtpclient.RouteGuardFunc // restrict the routes that customers set
	Lines        smtpclient.Lines          // locates customers with dynamic addresses
	TLSPolicies  smtpclient.PolicyResolver // for outbound mail; nil for opportunistic TLS only
	Metrics      *metric.Registry
}

// SourceIPFunc is called once per outbound session with the recipient domain. It returns a function that chooses
// the source IP for each sender, or nil to use Config.SourceAddresses for all mail.
type SourceIPFunc func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP

// Scheduler schedules and runs the SMTP delivery sessions of a node, both to customers' servers and to remote domains.
type Scheduler struct {
	Deps
	metrics        *metrics
	rng            *smtpclient.LockedRand
	sourceRotation atomic.Uint64 // counts the SMTP clients, to rotate them through the source IPs
	buffers        smtpclient.BufferPool
	limiter        *rate.Limiter
	wakeups        *wakeupQueue
	dialWaiters    *dialWaiters
	serverConns    session.ServerConns
	smarthostTimes session.SmarthostTimes
	connSlots      *connSlots
	complaints     *complaintLimiter
	storeWaiters   *lru.Cache[spool.QueueName, bool] // their last session here deferred mail because of the object store
	paused         atomic.Bool
	backlog        atomic.Bool // due queues are waiting for a slot
	conf           atomic.Pointer[parsedConfig]
	requestedTerm  atomic.Uint64                 // the term set by SetLeader; see isLeaderTerm
	stopped        atomic.Pointer[chan struct{}] // closed when the loop ends; nil before it starts
	calls          chan func(context.Context)    // see call
	atrnClaims     sync.Map                      // its keys are the *atrnRequest that may hold a claim, even before they have a session

	// Only the scheduler loop uses the following fields. Delays are measured on the monotonic clock. Deps.Now can
	// jump, so it is used only for comparisons with stored times.
	agenda      *Agenda
	pacer       pacer
	sessions    map[spool.QueueName]*localSession
	term        uint64
	remotes     remoteSessions
	health      nodeHealth
	idleBackoff idleBackoff
	mxCache     mxCache
	termCtx     context.Context // canceled when the term ends
	cancelTerm  context.CancelFunc
	events      chan func() // reports of other goroutines, which the loop calls
	scan        scanState
	wg          sync.WaitGroup
	reportCtx   context.Context // for the sessions' spool commands; outlives their connections
}

// parsedConfig is a Config together with the values derived from it.
type parsedConfig struct {
	Config
	smarthostRules session.SmarthostRules
	sources        *smtpclient.Sources
	ownNetworks    []netip.Prefix
	replyRules     *providers.Table
}

// New returns a Scheduler. cfg must have passed Check.
func New(cfg Config, d Deps) *Scheduler {
	p := &Scheduler{Deps: d, metrics: newMetrics(d.Metrics), rng: smtpclient.NewLockedRand(d.Host.Rand("delivery")),
		limiter: rate.NewLimiter(rate.Inf, session.BandwidthBurst), wakeups: newWakeupQueue(maxWakeups),
		sessions: map[spool.QueueName]*localSession{}, calls: make(chan func(context.Context)),
		events: make(chan func(), maxEvents), remotes: newRemoteSessions(), idleBackoff: idleBackoff{}, mxCache: newMXCache(),
		storeWaiters: lru.New[spool.QueueName, bool](maxStoreWaiters)}
	p.complaints = newComplaintLimiter()
	p.dialWaiters = &dialWaiters{conf: &p.conf, onChange: p.wakeups.signal}
	p.connSlots = &connSlots{conf: &p.conf, byNetwork: map[netip.Prefix]int{}, dialing: p.dialWaiters, bandwidth: p.limiter, onChange: p.wakeups.signal}
	if d.Remote == nil {
		p.SetLeader(true)
		p.term = p.requestedTerm.Load()
	}
	p.SetConfig(cfg)
	p.agenda = NewAgenda(cfg.limits(), nil)
	p.pacer = newPacer(time.Now(), cfg.Sessions)
	return p
}

// SetConfig changes the settings. Running sessions keep their old settings.
func (sch *Scheduler) SetConfig(cfg Config) {
	limit := rate.Inf
	if cfg.Bandwidth > 0 {
		limit = rate.Limit(cfg.Bandwidth)
	}
	sch.limiter.SetLimit(limit)
	src, _ := smtpclient.ParseSources(cfg.SourceAddresses) // these are validated by Check
	ownNetworks, _ := smtpclient.ParseOwnNetworks(cfg.OwnNetworks)
	replyRules, _ := providers.New(cfg.ReplyRules)
	smarthosts, _ := cfg.smarthosts()
	sch.conf.Store(&parsedConfig{cfg, smarthosts, src, ownNetworks, replyRules})
	sch.wakeups.signal()
}

// BindIPs returns the local addresses of deliveries. If there are none, the system chooses.
func (sch *Scheduler) BindIPs() []netip.Addr { return sch.conf.Load().sources.All() }

// Sources returns the source IPs that other servers see, if they are known. Config.PublicAddresses replaces the
// private addresses among BindIPs.
func (sch *Scheduler) Sources() []netip.Addr {
	conf := sch.conf.Load()
	addrs := smtpclient.NewSources(conf.PublicAddresses).All()
	for _, a := range conf.sources.All() {
		if len(conf.PublicAddresses) == 0 || smtpclient.IsAllowedAddr(a, nil) && !slices.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// RelaysAll reports whether all outbound mail is sent through smarthosts.
func (sch *Scheduler) RelaysAll() bool { return sch.conf.Load().RelaysAll() }

// Wake notifies the scheduler that a queue is due or has new mail. It never blocks.
func (sch *Scheduler) Wake(queue spool.QueueName, cause spool.Cause) {
	sch.wakeups.add(wakeup{queue: queue, cause: cause, abortsStalled: cause.Properties().Request})
}

// AbortStalled makes the session of a queue, if there is one, give up a connection that makes no progress. It never
// blocks.
func (sch *Scheduler) AbortStalled(queue spool.QueueName) {
	sch.wakeups.add(wakeup{queue: queue, abortsStalled: true})
}

// Recall notifies the session of a queue, if there is one, of a spool.Recall. It never blocks.
func (sch *Scheduler) Recall(queue spool.QueueName) {
	sch.wakeups.add(wakeup{queue: queue, recalls: true})
}

// Stop asks the session of a queue, if there is one, to end after the messages in flight. The name spool.ScopeAll
// stops every session. Stop never blocks.
func (sch *Scheduler) Stop(queue spool.QueueName) { sch.wakeups.add(wakeup{queue: queue, stops: true}) }

// Pause stops or resumes starting sessions. It is used while the spool cannot record delivery results. Running
// sessions end after the messages in flight. A paused leader also assigns no sessions to other nodes.
func (sch *Scheduler) Pause(on bool) {
	if sch.paused.Swap(on) != on {
		sch.wakeups.signal()
	}
}

// IsPaused reports whether Pause is in effect.
func (sch *Scheduler) IsPaused() bool { return sch.paused.Load() }

// Run runs the scheduler loop until ctx is done. It then waits up to Config.StopTimeout for the messages in flight.
func (sch *Scheduler) Run(ctx context.Context) error {
	connCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var cancelReports context.CancelFunc
	sch.reportCtx, cancelReports = context.WithCancel(context.WithoutCancel(ctx))
	defer cancelReports()
	sch.recoverClaims(ctx)
	if sch.Remote != nil {
		sch.term = noTerm
	}
	sch.termCtx, sch.cancelTerm = context.WithCancel(connCtx)
	stopped := make(chan struct{})
	sch.stopped.Store(&stopped)
	sch.wg.Go(func() { sch.retryStoreWaiters(ctx) })
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		sch.step(connCtx)
		timer.Reset(time.Until(sch.nextStepAt()))
		select {
		case <-ctx.Done():
		case <-sch.wakeups.ready:
		case <-timer.C:
		case handle := <-sch.events:
			handle()
		case handle := <-sch.calls:
			handle(connCtx)
		}
	}
	close(stopped)
	sch.shutdown(cancel, cancelReports)
	return nil
}

// handleStarted records that the claim of a local session was granted or denied, and notifies the waiting
// assignments.
func (sch *Scheduler) handleStarted(q spool.QueueName) {
	sch.agenda.MarkStarted(q)
	if s := sch.sessions[q]; s != nil && !s.started {
		s.started = true
		for _, req := range s.assignments {
			close(req.started)
		}
	}
}

// finishLocal handles the end of a session on this node.
func (sch *Scheduler) finishLocal(res session.Result) {
	if s := sch.sessions[res.Queue]; s != nil {
		for _, req := range s.assignments {
			req.report <- res
		}
	}
	delete(sch.sessions, res.Queue)
	if isLeaderTerm(sch.term) {
		sch.finishSession(sch.Self.Node, res)
	}
}

// finishSession updates the agenda after a session has ended on any node. If the queue was triggered during the
// session, it checks the queue record before rescheduling, because the session may have handled that mail.
func (sch *Scheduler) finishSession(node string, res session.Result) {
	now := sch.Now()
	sch.recordReach(node, &res, now)
	isAlternative := func(n nodeLoad) bool { return n.name != node && n.takes(serviceOf(res.Reach.Missed)) }
	hasAlternative := slices.ContainsFunc(sch.remotes.nodes, isAlternative)
	if res.Feedback.Status == session.DestUnreachable && hasAlternative && !sch.agenda.ConfirmUnreachable(res.Queue, node) {
		res.Feedback = session.DestFeedback{}
	}
	for _, q := range sch.agenda.ApplyFeedback(res.Queue, now, res.Feedback) {
		sch.schedule(now, AgendaItem{Queue: q, Cause: spool.CauseTimer, At: now})
	}
	sch.idleBackoff.record(res.Queue, res.Idle, now)
	if res.Retry {
		sch.reschedule(sch.itemFor(res.Queue, res.Cause), claimRetryDelay)
		return
	}
	pendingCause := sch.agenda.Done(res.Queue)
	if res.Next != 0 {
		sch.expectDue(res.Next)
	}
	if res.StillClaimed && sch.watchClaim(res.Queue) {
		return
	}
	if sch.failedOnSickNode(node, &res) {
		sch.retryEarly(res.Queue, now)
	}
	if pendingCause == spool.CauseNone {
		return
	}
	row, ok, err := sch.State.Queue(res.Queue)
	if err == nil && ok && row.Next != 0 && row.Next <= now {
		sch.schedule(now, AgendaItem{Queue: res.Queue, Cause: spool.MoreUrgent(row.Cause, pendingCause), At: row.Next})
	}
}

// shutdown halts all sessions and aborts them after StopTimeout. It allows extra time to record their results,
// because unrecorded deliveries are repeated after the restart.
func (sch *Scheduler) shutdown(cancel, cancelReports context.CancelFunc) {
	sch.haltSessions()
	sch.cancelTerm()
	timeout := sch.conf.Load().StopTimeout
	connTimer := time.AfterFunc(timeout, cancel)
	defer connTimer.Stop()
	reportTimer := time.AfterFunc(timeout+finalReportTimeout, cancelReports)
	defer reportTimer.Stop()
	for len(sch.sessions) > 0 {
		handle := <-sch.events
		handle()
	}
	sch.wg.Wait()
}

// Advice returns advice for the sender about a remote server's rejection, or "" if no provider rule has any.
func (sch *Scheduler) Advice(host string, reply mail.Reply) string {
	return sch.conf.Load().replyRules.Match(host, reply).Advice
}
