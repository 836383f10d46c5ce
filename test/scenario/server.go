package scenario

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// Clock selects how time passes for a Server.
type Clock int

const (
	// Running uses package time, and is meant for testing/synctest.
	Running Clock = iota
	// Stopped makes the results independent of the client's speed. Rate limits, greylisting and deferrals never end,
	// error replies are not delayed, and a late start ends after stoppedStartRefusals.
	Stopped
)

const stoppedStartRefusals = 3

// A real ban can last days, but most runs would then end before it.
const (
	banTime   = time.Hour
	banWindow = 10 * time.Minute // fail2ban's default
)

// StoppedRunTime is the length of a measured run with a Stopped clock. It ends before the second call, and before
// Postfix's first retry.
const StoppedRunTime = 4 * time.Minute

// Server is the SMTP server of a scenario.
type Server struct {
	scenario *Scenario
	clock    Clock
	started  time.Time
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu        sync.Mutex // guards the fields below, and the sessions' transactions
	sessions  []*session
	events    Log
	firstSeen map[Copy]time.Duration // for greylisting
	wasReset  map[string]bool        // by message ID
	listener  net.Listener           // nil while the line is down
	calls     int
	drops     int
	callBytes int           // message data in the current call
	slept     time.Duration // see Event.Slept
	sleeping  int           // connections

	bannedUntil time.Duration
	rejectedAt  []time.Duration // the rejections of recipients in the last banWindow
	deliveries  int
	relapsedAt  time.Duration // the time of the delivery that began Scenario.Relapse
	relapses    int           // its rejections
}

// Serve serves the scenario on l until Close is called. The first call, outages and rate windows start now.
func (s *Scenario) Serve(l net.Listener, clock Clock) *Server {
	ctx, cancel := context.WithCancel(context.Background())
	srv := &Server{scenario: s, clock: clock, started: time.Now(), ctx: ctx, cancel: cancel,
		firstSeen: map[Copy]time.Duration{}, wasReset: map[string]bool{}}
	srv.StartCall(func() net.Listener { return l })
	return srv
}

// StartCall starts the next of Scenario.Calls. It calls listen if the line has dropped.
func (s *Server) StartCall(listen func() net.Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	s.callBytes = 0
	if s.listener != nil {
		return
	}
	l, drops := listen(), s.drops
	s.listener = l
	s.wg.Go(func() {
		<-s.ctx.Done()
		l.Close()
	})
	s.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(s.ctx, func() { conn.Close() })
			s.wg.Go(s.newSession(conn, drops).run)
		}
	})
}

// Close closes the listener and all connections, and waits for the sessions to end.
func (s *Server) Close() {
	s.cancel()
	s.wg.Wait()
}

// Log returns the events and the number of connections so far.
func (s *Server) Log() (events Log, connections int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.events), len(s.sessions)
}

func (s *Server) now() time.Duration {
	if s.clock == Stopped {
		return 0
	}
	return time.Since(s.started)
}

// Connections returns the connections so far.
func (s *Server) Connections() (all []Connection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.sessions {
		all = append(all, Connection{c.opened, c.beside, c.isExcess, c.isRefused})
	}
	return all
}

// admit counts c as open until release is called, unless it exceeds Scenario.Connections.
func (s *Server) admit(c *session) {
	if s.clock == Running { // the client may just have closed a connection, or be opening several
		time.Sleep(time.Microsecond)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Since(s.started)
	recent := 0
	for _, o := range s.sessions {
		if o.isOpen {
			c.beside++
		}
		if o.opened > max(0, now-time.Second) && !o.isTooSoon {
			recent++
		}
	}
	c.opened = now
	c.isTooSoon = s.scenario.ConnRate.Max > 0 && recent >= s.scenario.ConnRate.Max
	if limit := s.scenario.BanConnections; limit > 0 && c.beside >= limit {
		s.bannedUntil = now + banTime
	}
	c.isExcess = s.scenario.Connections.Max > 0 && c.beside >= s.scenario.Connections.Max
	c.isOpen = !c.isExcess && !c.isTooSoon
}

func (s *Server) release(c *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.isOpen, c.isClosed = false, true
}

// sleep delays a reply, if the clock is running.
func (s *Server) sleep(d time.Duration) {
	if s.clock == Running {
		s.mu.Lock()
		s.sleeping++
		s.mu.Unlock()
		time.Sleep(d)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sleeping--
		s.slept += d
	}
}

// record logs an event of c's transaction. The caller must hold s.mu.
func (s *Server) record(c *session, e Event) {
	e.Time = time.Since(s.started).Truncate(time.Millisecond)
	e.Slept = s.slept
	if s.sleeping > 0 {
		e.Scanning = s.scenario.ScanTime
	}
	e.Connection = c.number
	isOther := func(o *session) bool { return o != c && !o.isClosed && !o.isExcess } // even if it still awaits admit
	hasOthers := c.beside > 0 || slices.ContainsFunc(s.sessions, isOther)
	e.Untested = hasOthers && c.delivered == 0
	e.Began = c.began
	e.ID = c.message.ID
	s.events = append(s.events, e)
	s.count(e)
}

// count begins and ends the failures that depend on earlier events. The caller must hold s.mu.
func (s *Server) count(e Event) {
	sc := s.scenario
	if e.Delivered {
		s.deliveries++
		if s.deliveries == sc.Relapse.After {
			s.relapsedAt = e.Time
		}
	}
	if e.Cause == Breakdown && s.isRelapsed() {
		s.relapses++
	}
	if e.At == Rcpt && e.isRejection() && sc.BanRejections > 0 {
		s.rejectedAt = slices.DeleteFunc(append(s.rejectedAt, e.Time), func(t time.Duration) bool { return t <= e.Time-banWindow })
		if len(s.rejectedAt) >= sc.BanRejections {
			s.bannedUntil = e.Time + banTime
		}
	}
}

func (s *Server) isRelapsed() bool {
	r := s.scenario.Relapse
	isSpent := r.Messages > 0 && s.relapses >= r.Messages
	return s.deliveries >= r.After && s.now() < s.relapsedAt+r.For && !isSpent
}

// receive counts n bytes of c's message data, and reports whether the connection survives them.
func (s *Server) receive(c *session, n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.bytes += n
	c.received += n
	s.callBytes += n
	calls := s.scenario.Calls
	switch {
	case s.calls <= calls.Drops && s.callBytes > calls.Bytes:
		if s.listener != nil {
			s.listener.Close()
			s.listener = nil
			s.drops++
		}
		c.cutBy = LineDrop
	case c.message.Always.At == Body && c.received > c.message.bodyBytes()/2:
		c.cutBy = BadMessage
	}
	return c.cutBy == ""
}

// endTransfer logs the message data that c has received since the last call.
func (s *Server) endTransfer(c *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.received == 0 {
		return
	}
	e := Event{Users: c.users, Bytes: c.received, Cause: c.cutBy, At: Body}
	if len(c.users) == 0 {
		e.Users = c.named
	}
	if c.cutBy != "" {
		e.Reply = Reset
	}
	s.record(c, e)
	c.received = 0
	c.transfers++
}

// decide advances c's transaction by a step that concerns the given users. It returns the refusal, or "" to accept.
func (s *Server) decide(c *session, step Step, users ...string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if step == Mail {
		c.began = len(s.events)
	}
	all := users
	if s.scenario.LMTP && step == EndOfData { // the reply is for the first user, unless it ends the session
		users = users[:1]
	}
	reply, cause := s.refusal(c, step, users)
	if cause == TooManyConns && step == Greeting { // it concerns no mail
		return s.scenario.Wording.apply(reply)
	}
	resetDue := c.message.ResetAt == step && !s.wasReset[c.message.ID]
	if resetDue && reply == "" {
		s.wasReset[c.message.ID] = true
		reply, cause = Reset, SingleReset
	}
	reply = s.scenario.Wording.apply(reply)
	if endsSession(reply) {
		users = all
	}
	isKept := reply == "" || reply == Reset
	delivered := step == EndOfData && isKept
	if delivered || step == Rcpt || reply != "" {
		s.record(c, Event{Users: users, Delivered: delivered, Cause: cause, Refusal: Refusal{step, reply}})
	}
	if step == EndOfData {
		c.reservedClient = false
		c.reservedUser = false
	}
	if reply == "" && step != EndOfData {
		c.reservedClient = c.reservedClient || step == s.scenario.ClientRate.At
		if step == Rcpt && users[0] == LimitedUser {
			c.reservedUser = true
		}
	}
	return reply
}

func (s *Server) refusal(c *session, step Step, users []string) (string, Cause) {
	sc := s.scenario
	starting := s.now() < sc.LateStart.For
	if s.clock == Stopped {
		starting = s.events.Errors() < stoppedStartRefusals
	}
	clientUsage, userUsage := s.rateUsage(c)
	for _, rule := range []struct {
		Refusal
		cause   Cause
		applies bool
	}{
		{Refusal{step, Reset}, LineDrop, c.drops < s.drops},
		{Refusal{step, Reset}, Banned, s.now() < s.bannedUntil},
		{sc.ConnRate.Refusal, ConnRate, c.isTooSoon},
		{sc.Connections.Refusal, TooManyConns, c.isExcess},
		{sc.LateStart.Refusal, LateStart, starting},
		{sc.Breakdown.Refusal, Breakdown, s.now() < sc.Breakdown.For},
		{sc.Relapse.Refusal, Breakdown, s.isRelapsed()},
		{sc.ConnMessages.Refusal, ConnLimit, c.delivered >= sc.ConnMessages.Max},
		{sc.ConnBytes.Refusal, ConnLimit, c.bytes > sc.ConnBytes.Max && c.transfers > 1},
		{sc.ClientRate.Refusal, ClientRate, clientUsage >= sc.ClientRate.Max},
		{Refusal{Rcpt, unknownUser}, NoSuchUser, slices.Contains(users, UnknownUser)},
		{Refusal{Rcpt, unknownUser}, NoSuchUser, slices.Contains(users, FormerUser) && sc.HasFormerUser},
		{sc.SPF.Refusal, SPF, c.message.From == StrictSender && s.now() < sc.SPF.For},
		{sc.UserDeferral.Refusal, UserDeferral, slices.Contains(users, DeferredUser) && s.now() < sc.UserDeferral.For},
		{sc.UserRate.Refusal, UserRate, slices.Contains(users, LimitedUser) && userUsage >= sc.UserRate.Max},
		{sc.SenderDeferral.Refusal, SenderDeferral, c.message.From == LimitedSender && s.now() < sc.SenderDeferral.For},
		{c.message.Always, BadMessage, true},
	} {
		if rule.At == step && rule.applies {
			if rule.cause == TooManyConns {
				c.isRefused = true
			}
			return rule.Reply, rule.cause
		}
	}
	if step == sc.Greylisting.At && c.message.NewSender && s.greylisted(c.message.ID, users) {
		return sc.Greylisting.Reply, Greylisting
	}
	return "", ""
}

// rateUsage counts the messages of the current window, in all and for LimitedUser. It includes the open transactions of
// other sessions than c, so that parallel connections cannot exceed a limit.
func (s *Server) rateUsage(c *session) (client, user int) {
	window := s.now().Truncate(RatePeriod)
	for _, e := range slices.Backward(s.events) {
		if e.Time < window {
			break
		}
		if e.Delivered {
			client++
			if slices.Contains(e.Users, LimitedUser) {
				user++
			}
		}
	}
	for _, other := range s.sessions {
		if other != c && other.reservedClient {
			client++
		}
		if other != c && other.reservedUser {
			user++
		}
	}
	return client, user
}

func (s *Server) greylisted(id string, users []string) (listed bool) {
	for _, user := range users {
		c := Copy{id, user}
		if _, ok := s.firstSeen[c]; !ok {
			s.firstSeen[c] = s.now()
		}
		listed = listed || s.now() < s.firstSeen[c]+s.scenario.Greylisting.For
	}
	return listed
}
