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
// The planner (plan.go) says which queue is next, and the pusher (push.go, due.go) is the loop
// around it. It starts a session.Session for each queue that is due (start.go).
//
// In a cluster the leader plans for all nodes (lead.go), and they push (serve.go). Claims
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
	scanPage   = 1000            // due rows that are read at once
	scanFresh  = 10_000          // new ones after which a scan is long enough
	recordWait = 8 * time.Second // after StopTimeout, for the last results; node.stop_timeout leaves room for it
	scanEvery  = time.Minute     // between two scans when nothing calls for one
	claimAgain = 5 * time.Second // after a claim that was not committed
	lowWater   = 500             // waiting queues below which more rows are read
	wakeBound  = 200_000         // hints that are kept between two turns of the loop
)

// Self is who this node is.
type Self struct {
	Node string // name in the cluster
	smtpclient.Identity
}

// Deps are what a Pusher works with.
type Deps struct {
	Host      host.Host
	Self      Self
	Spool     Spool
	Mailboxes session.Mailboxes
	Rows      Rows
	Directory session.Directory
	Settings  func() spool.Settings
	Now       func() mail.Time                    // what times in rows are compared with; nil: the system's clock
	Stands    func() mail.Time                    // the time of the last entry that was applied here; nil: Now
	Arrivals  func() Arrivals                     // of new mail; nil: there is none that pushes could slow down
	Remote    Remote                              // the other nodes; nil: this one is alone
	Touch     func(since time.Time) session.Touch // the worst that lasted beyond a moment; nil: this node is alone
	Learner   session.Learner                     // nil: nobody wants to know
	Saw       func(relay.Evidence)                // hears whose mail a server has refused as spam; it must not wait. Nil: nobody wants to know
	Blocked   func(session.Blocked)               // hears that a receiver does not like an address of ours; likewise
	Stops     func(*spool.Message) bool           // reports mail that a rule suspends, and that has no hold yet; likewise
	Exits     Exits                               // of mail to the world; nil: it leaves as pushes do
	Fences    smtpclient.RouteGuardFunc           // restrict the routes that customers set
	Guide     smtpclient.PolicyResolver           // how mail travels to the world; nil: encrypted where that works
	Board     *smtptrace.Registry                 // nil: nobody looks on
	Log       *slog.Logger
	MailLog   *metric.MailLog
	Metrics   *metric.Registry
}

// Exits says, for one session, from where mail to a domain in the world leaves: it depends on whose
// it is. nil: all of it leaves as pushes do.
type Exits func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP

// Pusher is the part of a node that pushes mail.
type Pusher struct {
	Deps
	metrics    *metrics
	chance     *smtpclient.LockedRand
	turns      turns
	limiter    *rate.Limiter
	wakes      *wakes
	lobby      *lobby
	complaints *complaints
	paused     atomic.Bool
	crowded    atomic.Bool // queues that are due wait for a place
	conf       atomic.Pointer[setup]
	wanted     atomic.Uint64                 // the term that Lead asked for
	door       atomic.Pointer[chan struct{}] // closed when Run ends; nil: it has not begun
	given      chan *given
	questions  chan *question
	visits     chan *turned

	// What follows belongs to the loop. Waiting is counted on the monotonic
	// clock, and only what is compared with rows by Deps.Now: that may leap.
	plan     *plan
	pace     pace
	waits    bool // queues that were due waited for a place, since the pace's last decision
	sessions map[spool.QueueName]*localSession
	term     uint64
	others   elsewhere
	brake    brake
	sights   sights
	seen     chan sight
	calls    context.Context // of this term
	leave    context.CancelFunc
	news     chan news
	ends     chan session.Result
	starts   chan spool.QueueName // whose claims were answered
	scanAt   time.Time
	more     bool // the last scan left due rows behind
	wg       sync.WaitGroup
	reports  context.Context // of what sessions record
}

// setup is a Config with what is made of it.
type setup struct {
	Config
	session session.Config
	sources *smtpclient.Sources
	own     []netip.Prefix
	replies *providers.Table
}

// New makes a Pusher. cfg must have passed Check.
func New(cfg Config, d Deps) *Pusher {
	if d.Now == nil {
		d.Now = func() mail.Time { return mail.At(time.Now()) }
	}
	if d.Stands == nil {
		d.Stands = d.Now
	}
	p := &Pusher{Deps: d, metrics: newMetrics(d.Metrics), chance: smtpclient.NewLockedRand(d.Host.Rand("delivery")),
		limiter: rate.NewLimiter(rate.Inf, session.LimitBurst), wakes: newWakes(wakeBound),
		sessions: map[spool.QueueName]*localSession{}, ends: make(chan session.Result, 64),
		starts: make(chan spool.QueueName, 64), given: make(chan *given), questions: make(chan *question), visits: make(chan *turned),
		news: make(chan news, newsBuffer), others: newElsewhere(), brake: brake{}, sights: newSights(), seen: make(chan sight, sightsMost)}
	p.lobby, p.complaints = &lobby{changed: p.wakes.poke}, newComplaints()
	if d.Remote == nil {
		p.Lead(true)
		p.term = p.wanted.Load()
	}
	p.SetConfig(cfg)
	p.plan = newPlan(cfg.limits(), nil)
	p.pace = newPace(time.Now(), cfg.Sessions)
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
	own, _ := smtpclient.ParseNetworks(cfg.OwnNetworks) // Check has refused what is none
	replies, _ := providers.New(cfg.Replies)
	p.conf.Store(&setup{cfg, cfg.forSession(), src, own, replies})
	p.lobby.set(cfg.Connecting)
	p.wakes.poke()
}

// Sources gives the addresses that pushes leave from; none: the system chooses.
func (p *Pusher) Sources() []netip.Addr { return p.conf.Load().sources.All() }

// Smarthost reports whether all mail to the world goes to one server.
func (p *Pusher) Smarthost() bool { return p.conf.Load().Smarthost != "" }

// Wake says that a queue is due, or has new mail. It never blocks.
func (p *Pusher) Wake(queue spool.QueueName, cause spool.Cause) { p.wakes.add(queue, cause) }

// Stop asks the session at work on a queue, if there is one, to end after the
// messages in flight; the queue spool.ScopeAll means every session. It never
// blocks.
func (p *Pusher) Stop(queue spool.QueueName) { p.wakes.addStop(queue) }

// Pause stops or resumes the beginning of sessions, for a spool that cannot record
// what they do. Sessions at work end after the messages in flight.
func (p *Pusher) Pause(on bool) {
	if p.paused.Swap(on) != on {
		p.wakes.poke()
	}
}

// Run pushes until ctx ends, and then lets the messages in flight end for at most
// Config.StopTimeout.
func (p *Pusher) Run(ctx context.Context) error {
	hard, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var forget context.CancelFunc
	p.reports, forget = context.WithCancel(context.WithoutCancel(ctx))
	defer forget()
	p.inherit(ctx)
	if p.Remote != nil {
		p.term = noTerm
	}
	p.calls, p.leave = context.WithCancel(hard)
	door := make(chan struct{})
	p.door.Store(&door)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		p.turn(hard)
		timer.Reset(time.Until(p.nextTurn()))
		select {
		case <-ctx.Done():
		case <-p.wakes.ready:
		case <-timer.C:
		case e := <-p.ends:
			p.ended(e)
		case q := <-p.starts:
			p.begun(q)
		case n := <-p.news:
			p.told(n)
		case s := <-p.seen:
			p.saw(s)
		case g := <-p.given:
			p.take(hard, g)
		case q := <-p.questions:
			p.idle(q)
		case t := <-p.visits:
			p.receive(hard, t)
		}
	}
	close(door)
	p.shutdown(cancel, forget)
	return nil
}

// begun hears that a session of this node knows the answer to its claim.
func (p *Pusher) begun(q spool.QueueName) {
	p.plan.Started(q)
	if s := p.sessions[q]; s != nil && !s.begun {
		s.begun = true
		for _, g := range s.given {
			close(g.begun)
		}
	}
}

// ended takes the end of a session of this node.
func (p *Pusher) ended(e session.Result) {
	if s := p.sessions[e.Queue]; s != nil {
		for _, g := range s.given {
			g.ended <- Report{Retry: e.Retry, Next: e.Next, Cause: e.Cause, Claimed: e.Claimed, Idle: e.Idle, Met: e.Met}
		}
	}
	delete(p.sessions, e.Queue)
	if leads(p.term) {
		p.over(e)
	}
}

// over takes the end of a session, wherever it ran. What was added while it ran is
// looked up in the row: the session may have seen to it.
func (p *Pusher) over(e session.Result) {
	now := p.Now()
	for _, q := range p.plan.Met(e.Queue, now, e.Met) {
		p.add(now, item{Queue: q, Cause: spool.CauseTimer, At: now})
	}
	again := p.plan.Done(e.Queue)
	p.brake.ended(e.Queue, e.Idle, now)
	if e.Retry {
		at, _ := p.site(e.Queue)
		p.plan.Add(now, item{Queue: e.Queue, Cause: moreUrgent(again, e.Cause), At: now.Add(claimAgain), Site: at})
		return
	}
	if e.Next != 0 {
		p.scanAt = earlier(p.scanAt, p.moment(e.Next))
	}
	if e.Claimed && p.watchClaim(e.Queue, now) {
		return
	}
	if again == spool.CauseNone {
		return
	}
	row, ok, err := p.Rows.Queue(e.Queue)
	if err == nil && ok && row.Next != 0 && row.Next <= now {
		p.add(now, item{Queue: e.Queue, Cause: moreUrgent(row.Cause, again), At: row.Next})
	}
}

// shutdown ends all sessions, in peace or at once. What was sent must still be recorded, or it
// is sent again after the start.
func (p *Pusher) shutdown(cancel, forget context.CancelFunc) {
	for _, s := range p.sessions {
		s.Halt()
	}
	patience := p.conf.Load().StopTimeout
	grace := time.AfterFunc(patience, cancel)
	defer grace.Stop()
	last := time.AfterFunc(patience+recordWait, forget)
	defer last.Stop()
	for len(p.sessions) > 0 {
		select {
		case e := <-p.ends:
			p.ended(e)
		case <-p.starts:
		}
	}
	if p.leave != nil {
		p.leave()
		p.leave = nil
	}
	p.wg.Wait()
}

// Advice is what the sender of a message can do about a refusal by a server in the world; empty:
// nothing is known.
func (p *Pusher) Advice(host string, said mail.Reply) string {
	return p.conf.Load().replies.Match(host, said).Advice
}
