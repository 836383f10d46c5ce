package session

import (
	"context"
	"sync"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/plan"
	"bsmtpd/internal/stack"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxPosts is how many reports may wait for an attempt before its connections do.
const maxPosts = 64

// env is the part of an attempt that other goroutines may use. It does not change while they run.
type env struct {
	*Session
	control *control // that of the session, unless its routes can end separately
	client  smtpclient.Client

	path       path
	state      spool.RouteState // before the attempt
	cause      spool.Cause
	sharesSlot bool // another attempt stands for the session in the scheduler
	transit    transit

	wake   chan struct{} // signals new mail
	posts  chan func(*attempt)
	runCtx context.Context // it ends when the attempt takes no more posts
}

// attempt drives the plan for one route. While it runs, only its own goroutine uses it, so it needs no lock.
type attempt struct {
	env
	plan     *plan.Attempt
	times    *sharedTimes
	began    mail.Time
	progress progress

	head   *page   // the first page of the queue, if the routeSet has read it
	after  mail.ID // the plan has all messages up to this ID
	hasRun bool

	events     []plan.Event // for the plan, in order
	isStepping bool
	isRunning  bool
	isAtEnd    bool      // of the queue, at the last read
	planTime   mail.Time // see tick
	tickedAt   time.Time
	timer      <-chan time.Time // see plan.Wake
	goroutines sync.WaitGroup

	connections
	routesCheckedAt time.Time // see stopIfRerouted
}

func (s *Session) newAttempt(key routeKey, state spool.RouteState, cause spool.Cause) *attempt {
	a := &attempt{began: s.now(), tickedAt: time.Now(), routesCheckedAt: s.start}
	a.env = env{Session: s, control: s.control, client: s.smtp, path: path{&s.routing, key}, state: state, cause: cause, wake: make(chan struct{}, 1)}
	if s.routeSet.isSplit {
		a.control = s.control.forAttempt()
	}
	a.client.ConnContext = a.control.ctx
	if s.routing.sourceIP != nil && key.hop.IsDirect() {
		a.client.Sources = key.source.Sources()
	}
	setup := a.setup()
	if setup.Policy == plan.Smarthost {
		a.times = s.SmarthostTimes.of(key.hop.Route.String(), a.began)
	} else {
		a.times = &sharedTimes{Times: plan.NewTimes(state.Refusals.Times)}
	}
	setup.Times = a.times.Times
	a.plan = plan.New(a.began, setup)
	a.planTime = a.began
	return a
}

func (a *attempt) setup() plan.Setup {
	protocol, err := a.Protocol()
	s := plan.Setup{Policy: a.policy(), Settings: &a.Settings, Cause: a.cause, State: a.state,
		LastLogin: a.routeSet.lastLogin(a.cause), PrevAttempt: a.claimResult.PrevAttempt,
		DefersUnsent: a.queue.IsOutbound() && a.path.isSplit, IsFinalized: err == nil && protocol >= spool.RejectionVersion,
		MaxConnections: a.connectionLimit(), WindowMessages: a.cfg.WindowMessages, WindowBytes: int64(a.cfg.WindowBytes), Linger: a.cfg.Linger}
	if a.state.HasProblem {
		s.Problem = a.routeSet.problem.stored
	}
	if routes := a.path.routes; routes != nil {
		s.HasOwnRoute = a.path.route.Route != directory.RouteOf(routes.account, nil)
		s.CachesUsers = routes.account != nil && routes.account.Filtered
	}
	return s
}

func (e *env) policy() plan.Policy {
	switch {
	case e.path.isATRN():
		return plan.ATRN
	case e.queue.IsAccount() && e.path.route.inMailbox:
		return plan.Mailbox
	case e.queue.IsAccount():
		return plan.Customer
	case e.path.hop.IsDirect():
		return plan.MX
	}
	return plan.Smarthost
}

// connectionLimit returns the configured limit on the route's connections.
func (e *env) connectionLimit() int {
	limit := e.cfg.ConnectionsPerAccount
	if e.queue.IsOutbound() {
		limit = e.req.MaxConns
	}
	if ofRoute := int(e.path.route.MaxConnections); ofRoute > 0 {
		limit = min(limit, ofRoute)
	}
	return max(limit, 1)
}

// run delivers the route's messages after a.after. newest is the last one known, which may have left the queue. run can
// be called again for new mail.
func (a *attempt) run(newest mail.ID) {
	deadline := time.AfterFunc(a.cfg.SessionLimit+a.cfg.MessageLimit, func() { a.control.cancel(errTooLong) })
	defer deadline.Stop()
	defer a.goroutines.Wait()
	var cancel context.CancelFunc
	a.runCtx, cancel = context.WithCancel(context.Background())
	defer cancel()
	defer a.recoverPanic() // it aborts the connections, so it must precede the wait
	a.posts = make(chan func(*attempt), maxPosts)
	a.connections = connections{conns: map[plan.ConnID]*link{}}
	defer a.countAtServer(serverUse{})
	a.isRunning = true
	a.step(plan.NewMail{})
	for halted := a.control.halted(); a.isRunning; a.shareConnections() {
		select {
		case report := <-a.posts:
			if a.control.isHalted() { // the report must not lead to a new connection
				a.step(plan.Halt{})
			}
			report(a)
		case <-halted:
			halted = nil
			a.step(plan.Halt{})
		case <-a.wake:
			if yields := a.isAtEnd && a.routeSet.hasBacklog.Load(); !yields {
				a.step(plan.NewMail{})
			}
		case <-a.timer:
			a.step(plan.Timer{OthersWait: a.Backlog.Load() || a.routeSet.hasBacklog.Load()})
		}
	}
	if !a.plan.IsInterrupted {
		a.after = max(a.after, newest)
	}
}

// post has the attempt's goroutine call report. Other goroutines have no other access to the attempt.
func (e *env) post(report func(*attempt)) {
	select {
	case e.posts <- report:
	case <-e.runCtx.Done():
	}
}

// postEvent passes an event from another goroutine to the plan.
func (e *env) postEvent(event plan.Event) { e.post(func(a *attempt) { a.step(event) }) }

// spawn runs f in a goroutine that ends before run does.
func (a *attempt) spawn(f func()) {
	a.goroutines.Go(func() {
		stack.Grow()
		f()
	})
}

// step passes an event to the plan, and performs the actions. An event that results from one of them follows the last.
func (a *attempt) step(event plan.Event) {
	a.events = append(a.events, event)
	if a.isStepping {
		return
	}
	a.isStepping = true
	for i := 0; i < len(a.events); i++ {
		for _, action := range a.times.step(a.plan, a.tick(), a.events[i]) {
			a.perform(action)
		}
		a.events[i] = nil
	}
	a.events, a.isStepping = a.events[:0], false
}

func (a *attempt) perform(action plan.Action) {
	switch action := action.(type) {
	case plan.Read:
		a.read()
	case plan.Load:
		a.load(action)
	case plan.Dial:
		a.dial(action)
	case plan.GiveUp:
		a.giveUp()
	case plan.Send:
		a.send(action)
	case plan.Probe:
		a.conns[action.Conn].add(&job{to: []spool.Recipient{{Address: action.To}}, timeout: action.Timeout})
	case plan.Close:
		a.close(action)
	case plan.Record:
		a.record(&action)
	case plan.Cache:
		a.RecipientCache.RecordPush(a.queue.Login(), action.To, action.Reply)
	case plan.Wake:
		a.timer = time.After(action.After)
	case plan.End:
		a.isRunning, a.timer = false, nil
	}
}

// tick returns the time for the plan. It follows Session.now, but advances even if that stands still or steps back.
func (a *attempt) tick() mail.Time {
	now := time.Now()
	a.planTime = max(a.planTime.Add(now.Sub(a.tickedAt)), a.now())
	a.tickedAt = now
	return a.planTime
}

// sharedTimes guards the times of a route, which the attempts for one smarthost share.
type sharedTimes struct {
	mu sync.Mutex
	*plan.Times
}

func (t *sharedTimes) step(p *plan.Attempt, now mail.Time, e plan.Event) []plan.Action {
	t.mu.Lock()
	defer t.mu.Unlock()
	return p.Step(now, e)
}

// SmarthostTimes holds a node's times for each smarthost. They are not stored with a queue, because a smarthost serves the
// queues of all domains, and most of those have no other mail.
type SmarthostTimes struct {
	times sync.Map // of *sharedTimes, by route
}

func (s *SmarthostTimes) of(route string, now mail.Time) *sharedTimes {
	// The smarthost may be new, or may have recovered before this node started.
	t, _ := s.times.LoadOrStore(route, &sharedTimes{Times: plan.NewTimes(spool.RejectionTimes{RecoveredAt: now})})
	return t.(*sharedTimes)
}
