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

// Server is the SMTP server of a scenario.
type Server struct {
	scenario *Scenario
	clock    Clock
	started  time.Time
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	mu        sync.Mutex // guards the fields below, and the sessions' transactions
	sessions  []*session
	events    Log
	firstSeen map[Copy]time.Duration // for greylisting
	wasReset  map[string]bool        // by sender
}

// Serve serves the scenario on l until Close is called. Outages and rate windows start now.
func (s *Scenario) Serve(l net.Listener, clock Clock) *Server {
	ctx, cancel := context.WithCancel(context.Background())
	srv := &Server{scenario: s, clock: clock, started: time.Now(), cancel: cancel,
		firstSeen: map[Copy]time.Duration{}, wasReset: map[string]bool{}}
	srv.wg.Go(func() {
		<-ctx.Done()
		l.Close()
	})
	srv.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			context.AfterFunc(ctx, func() { conn.Close() })
			srv.wg.Go(srv.newSession(conn).run)
		}
	})
	return srv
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

// decide advances c's transaction by a step that concerns the given users. It returns the refusal, or "" to accept.
func (s *Server) decide(c *session, step Step, users ...string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	reply := s.refusal(c, step, users)
	delivered := step == EndOfData && reply == ""
	resetDue := c.message.ResetAt == step && !s.wasReset[c.message.From]
	if resetDue && reply == "" {
		s.wasReset[c.message.From] = true
		reply = Reset
	}
	if delivered || reply != "" {
		s.events = append(s.events, Event{s.now(), c.number, c.message.From, users, delivered, Refusal{step, reply}})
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

func (s *Server) refusal(c *session, step Step, users []string) string {
	sc := s.scenario
	starting := s.now() < sc.LateStart.For
	if s.clock == Stopped {
		starting = len(s.events) < stoppedStartRefusals
	}
	clientUsage, userUsage := s.rateUsage(c)
	for _, rule := range []struct {
		Refusal
		applies bool
	}{
		{sc.LateStart.Refusal, starting},
		{sc.ConnMessages.Refusal, c.delivered >= sc.ConnMessages.Max},
		{sc.ConnBytes.Refusal, c.bytes > sc.ConnBytes.Max},
		{sc.ClientRate.Refusal, clientUsage >= sc.ClientRate.Max},
		{Refusal{Rcpt, unknownUser}, slices.Contains(users, UnknownUser)},
		{sc.UserDeferral.Refusal, slices.Contains(users, DeferredUser) && s.now() < sc.UserDeferral.For},
		{sc.UserRate.Refusal, slices.Contains(users, LimitedUser) && userUsage >= sc.UserRate.Max},
		{Refusal{EndOfData, spam}, c.message.Spam},
	} {
		if rule.At == step && rule.applies {
			return rule.Reply
		}
	}
	if step == sc.Greylisting.At && c.message.NewSender && s.greylisted(c.message.From, users) {
		return sc.Greylisting.Reply
	}
	return ""
}

// rateUsage counts the messages of the current window, in all and for LimitedUser. It includes the open transactions of
// other sessions than c, so that parallel connections cannot exceed a limit.
func (s *Server) rateUsage(c *session) (client, user int) {
	window := s.now().Truncate(RatePeriod)
	for _, e := range s.events {
		if e.Delivered && e.Time >= window {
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

func (s *Server) greylisted(from string, users []string) (listed bool) {
	for _, user := range users {
		c := Copy{from, user}
		if _, ok := s.firstSeen[c]; !ok {
			s.firstSeen[c] = s.now()
		}
		listed = listed || s.now() < s.firstSeen[c]+s.scenario.Greylisting.For
	}
	return listed
}
