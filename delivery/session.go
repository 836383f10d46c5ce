package delivery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
)

// session pushes one queue: it claims the queue, goes through its routes one
// after the other, and reports. For each route a feeder reads the messages in
// order of arrival and hands them to one lane (or several), which sends them.
type session struct {
	client
	boxes    Mailboxes
	rows     Rows
	spool    Spool
	dir      Directory
	settings spool.Settings
	now      func() mail.Time
	log      *slog.Logger
	mailLog  *metric.MailLog
	metrics  *metrics
	board    *smtptrace.Board

	// Of the loop.
	item  item
	begun bool     // the answer to the claim is known
	given []*given // who waits for the end

	queue spool.QueueName
	cause spool.Cause
	row   spool.ClaimResult
	began mail.Time
	start time.Time
	id    uint64
	clerk *clerk

	ctx    context.Context // ends connections at once
	cancel context.CancelCauseFunc
	first  sync.Once     // for the first connection
	stop   chan struct{} // closed: begin nothing new
	once   sync.Once

	dialling context.Context // ends the search for a server, when stop is closed
	hangUp   context.CancelFunc

	wake    chan struct{}             // new mail
	crowded *atomic.Bool              // others wait for the place; nil: nobody does
	touch   func(time.Time) Touch     // see Deps
	stands  func() mail.Time          // likewise
	started func()                    // is told that the claim was answered; nil: nobody is
	learner Learner                   // see Deps
	stops   func(*spool.Message) bool // likewise

	turned *turned                             // the customer's own connection; nil: the session makes one
	routes *routes                             // of an account queue
	exit   func(*spool.Sender) smtpclient.Exit // of a queue to the world; nil: all leaves as pushes do
	passes []*pass
	head   *headPage
	feed   *feed // of the pass at work

	dog     watchdog
	lobby   *lobby
	ours    bool // the domain of an out queue is a customer's now
	replies *providers.Table
	saw     func(relay.Evidence)       // see Deps
	blocked func(Blocked)              // likewise
	peer    atomic.Pointer[netip.Addr] // remote IP of the latest connection

	complaints  *complaints
	rush        context.CancelFunc // the search for a server, see smtpclient.Client.Rushed
	serverState serverState

	mu    sync.Mutex // guards what follows
	notes notes
	soft  *time.Timer // SessionLimit; nil: there was no connection yet
}

// notes are what the session will say about itself.
type notes struct {
	sent     int // recipients
	answered int
	failed   bool // a route could not be used
	lost     bool // a connection broke
	remote   string
	banner   string
	words    string
	bad      bool      // words tell of a failure
	damaged  bool      // rows do not decode
	met      Met       // what the servers in the world said
	earliest mail.Time // least RetryAt of what stays
	seen     mail.ID   // greatest
	left     mail.ID   // least that was begun or handed out without an answer; 0: none
}

// ended says how a session went, for the pusher.
type ended struct {
	queue   spool.QueueName
	retry   bool      // the claim could not be asked for
	next    mail.Time // when the queue is next due
	cause   spool.Cause
	idle    bool // nothing was learned
	met     Met
	claimed bool // the queue has a claim that is not this session's, or not any more
}

// halt lets the session end after the messages in flight.
func (s *session) halt() { s.once.Do(func() { close(s.stop); s.hangUp() }) }

func (s *session) halted() bool {
	select {
	case <-s.stop:
		return true
	default:
		return s.ctx.Err() != nil || s.clerk != nil && !s.clerk.holds()
	}
}

// poke tells of new mail.
func (s *session) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// guard ends the session, and only that, when one of its goroutines panics.
func (s *session) guard() {
	if r := recover(); r != nil {
		s.panicked(r)
	}
}

func (s *session) panicked(r any) {
	s.metrics.panics.Inc()
	s.log.Error("panic in delivery session", "queue", s.queue, "panic", r, "stack", string(debug.Stack()))
	s.note(func(n *notes) { n.failed, n.words, n.bad = true, spool.FaultBug, true })
	s.cancel(&panicked{r})
}

func (s *session) note(f func(*notes)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.notes)
}

// run is the whole session. reports is the context of its commands, which outlive
// its connections.
func (s *session) run(reports context.Context) ended {
	end := ended{queue: s.queue, cause: s.cause}
	defer s.cancel(nil)
	if s.touch != nil {
		s.touch(time.Now()) // it looks: a time without a leader that is over does not count
	}
	res, err := s.claim(reports)
	if err != nil {
		s.metrics.claims.WithLabelValues("failed").Inc()
		s.log.Warn("cannot claim queue", "queue", s.queue, "error", err)
		end.retry = true
		return end
	}
	if s.started != nil {
		s.started()
	}
	s.metrics.claims.WithLabelValues(denialName(res.Denial)).Inc()
	if res.Denial != spool.Granted {
		end.claimed = res.Denial == spool.Taken
		return end
	}
	s.cause, s.id, s.row = res.Cause, res.Session, res
	s.serverState.read(s.rows, s.queue)
	s.clerk = &clerk{spool: s.spool, ctx: reports, queue: s.queue, node: s.self.Node, session: s.id, cause: s.cause, tried: res.Tried, cfg: s.cfg, stands: s.stands,
		touch: s.touch, began: s.start, metrics: s.metrics, in: make(chan spool.Result, reportBacklog), done: make(chan struct{}), abort: func(err error) { s.cancel(err) }}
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
func (s *session) claim(ctx context.Context) (spool.ClaimResult, error) {
	s.start, s.began = time.Now(), s.now()
	if t := s.turned; t != nil {
		s.start = t.asked
		return t.claim, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return s.spool.Claim(ctx, spool.Claim{Queue: s.queue, Node: s.self.Node, Life: s.cfg.ClaimLife, Cause: s.cause})
}

func (s *session) work() {
	defer s.guard()
	defer s.stopClock()
	hard := time.AfterFunc(s.cfg.SessionLimit+s.cfg.MessageLimit, func() { s.cancel(errTooLong) })
	defer hard.Stop()
	s.watch()
	defer s.dog.timer.Stop()
	if s.item.Aside != "" && s.box() == "" {
		s.note(func(n *notes) { n.failed, n.bad, n.words = true, true, s.item.Aside })
		return
	}
	if err := s.firstPass(); err != nil {
		s.broken(err)
		return
	}
	for p := s.pending(); p != nil && !s.halted(); p = s.pending() {
		s.pass(p)
	}
}

// startClock lets the session's time begin with its first connection. The search
// for a server has bounds of its own; a session that ended amid it would have
// learned nothing and be followed by the next at once, for ever.
func (s *session) startClock() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.soft == nil {
		s.soft = time.AfterFunc(s.cfg.SessionLimit, s.halt)
	}
}

func (s *session) stopClock() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.soft != nil {
		s.soft.Stop()
	}
}

// errStuck ends a session that moves nothing.
var errStuck = errors.New(spool.FaultStuck)

var errTooLong = errors.New("the session ran longer than session_limit plus message_limit")

// broken is an error of our own rows.
func (s *session) broken(err error) {
	s.log.Error("cannot read queue", "queue", s.queue, "error", err)
	s.note(func(n *notes) {
		n.failed, n.bad, n.words = true, true, smtpclient.Printable(spool.FaultQueue+": "+err.Error(), spool.MaxWordsBytes)
	})
}

// pass is one route of the session, or one exit, and how far it has come.
type pass struct {
	route   accountRoute    // of an account queue
	exit    smtpclient.Exit // of a queue to the world, if session.exit is there
	after   mail.ID         // all messages up to here were handed out
	pending bool
	failed  bool
	cut     bool // the session ended before it had handed out everything

	requireTLS bool // carries the REQUIRETLS messages of an outbound queue
}

// sameWay reports whether two passes carry the same messages.
func (p *pass) sameWay(o *pass) bool {
	return p.route == o.route && p.exit == o.exit && p.requireTLS == o.requireTLS
}

// firstPass finds where the first message goes. Other routes are found on the
// way: an account may have thousands of domains, and few of them have mail.
func (s *session) firstPass() error {
	switch {
	case s.exit != nil:
	case s.queue.IsOut():
		s.passes = []*pass{{pending: true}}
		return nil
	default:
		r, err := newRoutes(s.dir, s.queue.Login())
		if err != nil {
			return err
		}
		s.routes = r
		s.serverState.others = r.beside
		if s.turned != nil {
			r.turned = s.turned
			s.passes = []*pass{{route: turnedRoute, pending: true}}
			return nil
		}
	}
	head, more, err := s.page(0)
	if err != nil || len(head) == 0 {
		return err
	}
	s.head = &headPage{head, more}
	if s.exit != nil {
		s.found(s.outboundPass(&head[0]), head[0].ID)
		return nil
	}
	for _, to := range head[0].To {
		if err := s.discover(to.Address.Domain(), head[0].ID); err != nil {
			return err
		}
	}
	return nil
}

// headPage is the first page of a queue, for its first pass.
type headPage struct {
	messages []spool.Message
	more     bool
}

// hardError is err unless it is about a single damaged row, which is passed over:
// the others must go out. A row that does not decode is set aside in the end; one in
// a damaged file (kv.Damage) may be whole on another node.
func (s *session) hardError(err error) error {
	if mail.KindOf(err) != mail.Broken {
		return err
	}
	var file interface{ Damaged() }
	if !errors.As(err, &file) {
		s.note(func(n *notes) { n.damaged = true })
	}
	return nil
}

// discover notes that a message has a recipient in a domain.
func (s *session) discover(d mail.Domain, id mail.ID) error {
	if s.turned != nil {
		return nil
	}
	route, err := s.routes.of(d)
	if err == nil {
		s.found(pass{route: route}, id)
	}
	return err
}

// found notes that a message goes a way.
func (s *session) found(way pass, id mail.ID) {
	waiting := 0
	for _, p := range s.passes {
		if p.pending {
			waiting++
		}
		if p.sameWay(&way) {
			if !p.pending && !p.failed && id > p.after {
				p.pending, p.after = true, id-1
			}
			return
		}
	}
	// One that finds no place is found again: routes come in the order of their
	// first message, and each pass reads everything behind the first of its own.
	// So none starves behind others that are never reached.
	if waiting < maxRoutes && len(s.passes) < maxPasses {
		way.after, way.pending = id-1, true
		s.passes = append(s.passes, &way)
	}
}

func (s *session) pending() *pass {
	i := slices.IndexFunc(s.passes, func(p *pass) bool { return p.pending })
	if i < 0 {
		return nil
	}
	return s.passes[i]
}

// pass pushes what one route has.
func (s *session) pass(p *pass) {
	if s.exit != nil {
		s.Sources = p.exit.Sources()
	}
	f := newFeed(s, p)
	s.feed = f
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
func (s *session) outcome(n *notes) spool.Outcome {
	switch {
	case n.lost && !n.failed: // also by a server that refuses all: the next session begins with other mail
		return spool.OutcomeLost
	case n.failed || s.serverState.refuses():
		return spool.OutcomeFailed
	case n.answered == 0:
		return spool.OutcomeNothing
	}
	return spool.OutcomeDone
}

func (s *session) finish(end *ended) {
	s.mu.Lock()
	n := s.notes
	s.mu.Unlock()
	if n.left != 0 {
		n.seen = min(n.seen, n.left-1)
	}
	for _, p := range s.passes {
		if p.pending || p.cut {
			n.seen = min(n.seen, p.after)
		}
	}
	outcome := s.outcome(&n)
	end.idle = outcome == spool.OutcomeNothing
	end.met = s.met(&n)
	f := spool.Finish{Queue: s.queue, Session: s.id, Outcome: outcome, Began: s.began, Words: n.words, Remote: n.remote,
		Banner: n.banner, Sent: n.sent, Damaged: n.damaged, EarliestRetry: n.earliest, SeenTo: max(n.seen, 1), Cause: s.cause}
	if f.Sent > 0 && s.strays() {
		f.Sent = 0
	}
	if s.turned != nil {
		s.turned.leaves(&f)
	}
	s.metrics.sessions.WithLabelValues(outcome.String(), s.cause.String()).Inc()
	done, err := s.clerk.finish(f)
	if err != nil {
		end.claimed = true
		s.log.Error("cannot record end of delivery session; the queue is retried when its claim expires",
			"queue", s.queue, "error", err)
	}
	end.next = done.Next
	s.mailLog.Attempted(string(s.queue), s.cause.String(), n.remote, outcome.String(), n.sent, n.words, time.Since(s.start), done.Next.Std())
}
