package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// The routes of jansen.
const (
	officeRoute = 1
	cloudRoute  = 2
)

func (s *scenario) route(id uint64) RouteState {
	s.Helper()
	split, err := s.reader().Split(jansen)
	if err != nil {
		s.Fatalf("%v", err)
	}
	return split.Route(id)
}

func (s *scenario) wantRoute(id uint64, in time.Duration, cause Cause) {
	s.Helper()
	if r := s.route(id); r.Next != s.now.Add(in) || r.Cause != cause {
		s.Errorf("route %d is next tried in %v for %q, want in %v for %q", id, r.Next.Sub(s.now), r.Cause, in, cause)
	}
}

// failure returns a failed attempt that begins now. Only cloudRoute has ever accepted mail, and so has fast retries.
func (s *scenario) failure(id uint64, cause Cause) Attempt {
	a := Attempt{Route: id, Due: s.route(id).Next, Cause: cause, Began: s.now, Outcome: OutcomeFailed}
	if id == cloudRoute {
		a.LastSuccess = 1
	}
	return a
}

// endRoutes ends a session that has seen all mail.
func (s *scenario) endRoutes(attempts ...Attempt) {
	s.Helper()
	s.EndSession(jansen, OutcomeFailed, func(f *Finish) {
		f.Attempts = attempts
		f.LastSeenID = mail.NewID(s.index, 0)
	})
}

func (s *scenario) failBothRoutes() {
	s.Helper()
	s.StartSession(jansen, CauseTimer)
	s.endRoutes(s.failure(officeRoute, CauseTimer), s.failure(cloudRoute, CauseTimer))
}

func TestARouteIsScheduledWhileItsSessionContinues(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.StartSession(jansen, CauseNew)
	office := s.failure(officeRoute, CauseNew)
	for _, session := range []uint64{s.session, s.session + 1} { // the second does not hold the claim
		mustResult(s.fixture, Settle{Queue: jansen, Session: session, Attempts: []Attempt{s.failure(cloudRoute, CauseNew)}}.Apply)
		s.wantRoute(cloudRoute, 5*time.Second, CauseFastRetry)
		s.WantNext(jansen, 5*time.Minute, CauseTimer) // the claim's expiry
	}
	s.Advance(time.Second)
	s.endRoutes(office)
	s.wantRoute(officeRoute, 20*time.Minute-time.Second, CauseTimer)
	s.WantNext(jansen, 4*time.Second, CauseFastRetry)
}

func TestATriggerRepeatsOnlyTheAttemptsThatBeganBeforeIt(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.failBothRoutes()
	s.Advance(20 * time.Minute)
	s.StartSession(jansen, CauseTimer)
	office := s.failure(officeRoute, CauseTimer)
	s.Advance(time.Second)
	mustResult(s.fixture, Trigger{Queue: jansen, Cause: CauseOperator}.Apply)
	s.endRoutes(office, s.failure(cloudRoute, CauseOperator))
	s.wantRoute(officeRoute, 0, CauseOperator)
	s.wantRoute(cloudRoute, 10*time.Second, CauseFastRetry)
	s.WantNext(jansen, 0, CauseOperator)
}

func TestNewMailForASplitQueueDoesNotWaitForItsFailingRoutes(t *testing.T) {
	s := newScenario(t)
	s.goOffline()
	s.Enqueue("jansen")
	s.failBothRoutes()
	s.Enqueue("jansen")
	s.WantNext(jansen, 0, CauseNew)
	s.wantRoute(officeRoute, 20*time.Minute, CauseTimer)
}

func TestMailExpiresOnlyAfterARegularAttemptOnEveryRoute(t *testing.T) {
	s := newScenario(t)
	s.setLifetimes("a.example", Lifetimes{MaxAge: 48 * time.Hour})
	s.enqueueFor("x@a.example")
	s.offlineFor(47*time.Hour+30*time.Minute, 1)
	s.Advance(29 * time.Minute)
	s.failBothRoutes()
	for i, step := range []struct {
		route  uint64
		cause  Cause
		queued int64
	}{{officeRoute, CauseTimer, 1}, {cloudRoute, CauseFastRetry, 1}, {officeRoute, CauseTimer, 1}, {cloudRoute, CauseTimer, 0}} {
		s.Advance(2 * time.Minute)
		s.StartSession(jansen, step.cause)
		s.endRoutes(s.failure(step.route, step.cause))
		s.enforceLifetimes()
		if got := s.queue(jansen).Messages; got != step.queued {
			t.Fatalf("%d messages are queued after step %d, want %d", got, i, step.queued)
		}
	}
}

func TestASplitQueueKeepsItsScheduleAtFinalization(t *testing.T) {
	for name, protocolAtEnd := range map[string]int{"between sessions": routesProtocol, "during a session": 0} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			s.protocol = routesProtocol
			last := s.Enqueue("jansen")
			s.comeOnline()
			s.StartSession(jansen, CauseLogin)
			s.protocol = protocolAtEnd
			s.EndSession(jansen, OutcomeFailed, func(f *Finish) {
				f.Routes = []RouteState{{ID: officeRoute, Failing: true}, {ID: cloudRoute}}
				f.LastSeenID = last
			})
			s.protocol = 0
			s.comeOnline() // debounced
			s.WantNext(jansen, 5*time.Second, CauseFastRetry)
			s.Enqueue("jansen")
			s.WantNext(jansen, 0, CauseNew)
			s.failBothRoutes()
			s.wantRoute(officeRoute, 5*time.Second, CauseFastRetry)
		})
	}
}

func TestSilenceNeedsItsProtocolVersion(t *testing.T) {
	for wentSilent, want := range map[bool]int{false: 0, true: SilenceVersion} {
		p := Progress{Concurrency: &Concurrency{RefusedAbove: 4, WentSilent: wentSilent}}
		if got := (Finish{Progress: p}).MinProtocol(); got != want {
			t.Errorf("Finish with %+v needs version %d, want %d", p.Concurrency, got, want)
		}
		if got := (Settle{Attempts: []Attempt{{Progress: p}}}).MinProtocol(); got != want {
			t.Errorf("Settle with %+v needs version %d, want %d", p.Concurrency, got, want)
		}
	}
}
