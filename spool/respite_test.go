package spool

import (
	"testing"
	"time"
)

// elapse does what the passing of time asks for, as the leader does every now and then.
func (s *story) elapse() {
	s.Helper()
	for make1(s.bench, func(m *Moves) (Expired, error) { return Elapse{Limit: 10}.Apply(m) }).More {
	}
}

// stops are the ways to keep a whole queue from being tried.
var stops = map[string]struct{ begin, end func(*Moves, Hold) error }{
	"its queue is held": {
		func(m *Moves, h Hold) error { return HoldQueue{Queue: world, Until: h.Until, Ends: true}.Apply(m) },
		func(m *Moves, _ Hold) error { return HoldQueue{Queue: world, Release: true, Ends: true}.Apply(m) }},
	"all delivery is suspended": {
		func(m *Moves, h Hold) error { return Suspend{Scope: ScopeAll, Until: h.Until, Ends: true}.Apply(m) },
		func(m *Moves, _ Hold) error { return Suspend{Scope: ScopeAll, Resume: true, Ends: true}.Apply(m) }},
	"delivery to its domain is suspended": {
		func(m *Moves, h Hold) error {
			return Suspend{Scope: Scope(world), Until: h.Until, Ends: true}.Apply(m)
		},
		func(m *Moves, _ Hold) error { return Suspend{Scope: Scope(world), Resume: true, Ends: true}.Apply(m) }},
	"its queue is held, by an older build": {
		func(m *Moves, h Hold) error { return HoldQueue{Queue: world, Until: h.Until}.Apply(m) },
		func(m *Moves, _ Hold) error { return HoldQueue{Queue: world, Release: true, Ends: true}.Apply(m) }},
	"all delivery is suspended, by an older build": {
		func(m *Moves, h Hold) error { return Suspend{Scope: ScopeAll, Until: h.Until}.Apply(m) },
		func(m *Moves, _ Hold) error { return Suspend{Scope: ScopeAll, Resume: true, Ends: true}.Apply(m) }},
}

// Mail that nobody may try does not go back, and afterwards the other side has a day to take it: whether somebody ends
// the hold or it is over, whether its mail is looked at meanwhile or the server is off.
func TestMailOfAQueueThatIsHeldHasNoEnd(t *testing.T) {
	for what, stop := range stops {
		for _, held := range []time.Duration{time.Hour, 5*24*time.Hour - time.Minute, 6*24*time.Hour - time.Minute, 20 * 24 * time.Hour} {
			for _, timed := range []bool{false, true} {
				for _, looked := range []bool{false, true} {
					s := newStory(t)
					s.MailTo(world)
					arrived, over := s.now, s.now.Add(held)
					s.must(func(m *Moves) error {
						if timed {
							return stop.begin(m, Hold{Until: over})
						}
						return stop.begin(m, Hold{})
					})
					for s.now < over {
						s.Wait(min(7*time.Hour, over.Sub(s.now)))
						if looked {
							s.elapse()
						}
					}
					if !timed {
						s.must(func(m *Moves) error { return stop.end(m, Hold{}) })
					}
					if s.elapse(); s.queue(world).Messages != 1 {
						t.Errorf("%s for %s (timed: %v, looked at: %v): it goes back before anybody has tried it", what, held, timed, looked)
						continue
					}
					s.Unreachable(world)
					end := max(arrived.Add(s.set.OutLife), s.now.Add(24*time.Hour))
					s.Wait(end.Sub(s.now) - time.Minute)
					if s.elapse(); s.queue(world).Messages != 1 {
						t.Errorf("%s for %s (timed: %v, looked at: %v): it goes back before it was tried for a day", what, held, timed, looked)
					}
					s.Wait(time.Minute)
					if s.elapse(); s.queue(world).Messages != 0 || len(s.owed()) != 1 {
						t.Errorf("%s for %s (timed: %v, looked at: %v): it has no end", what, held, timed, looked)
					}
				}
			}
		}
	}
}

// Long after the release the server comes up again, or has found the time: no attempt was made, and so nothing goes back.
func TestMailGoesBackOnlyAfterAnAttemptSinceItsRelease(t *testing.T) {
	for what, stop := range stops {
		s := newStory(t)
		s.MailTo(world)
		s.Unreachable(world)
		s.Wait(time.Hour)
		s.must(func(m *Moves) error { return stop.begin(m, Hold{}) })
		s.Wait(10 * 24 * time.Hour)
		s.must(func(m *Moves) error { return stop.end(m, Hold{}) })
		for range 5 {
			s.Wait(25 * time.Hour)
			if s.elapse(); s.queue(world).Messages != 1 {
				t.Fatalf("%s: it went back, and nobody had tried it", what)
			}
		}
		s.Wait(24*time.Hour - time.Minute)
		s.Unreachable(world)
		s.Wait(24*time.Hour - time.Minute)
		if s.elapse(); s.queue(world).Messages != 1 {
			t.Errorf("%s: it went back before it was tried for a day", what)
		}
		s.Wait(time.Minute)
		if s.elapse(); s.queue(world).Messages != 0 {
			t.Errorf("%s: it has no end", what)
		}
	}
}

// What came after the hold has the life that is set, however short.
func TestMailThatCameAfterAHoldIsNotKeptForIt(t *testing.T) {
	for what, stop := range stops {
		s := newStory(t)
		s.set.OutLife = time.Hour
		s.must(func(m *Moves) error { return stop.begin(m, Hold{}) })
		s.Wait(time.Minute)
		s.must(func(m *Moves) error { return stop.end(m, Hold{}) })
		s.Wait(time.Minute)
		s.MailTo(world)
		s.Unreachable(world)
		s.Wait(time.Hour)
		if s.elapse(); s.queue(world).Messages != 0 {
			t.Errorf("%s before it came, and it is kept", what)
		}
	}
}

// When a hold ended is of no use for ever.
func TestEndsOfHoldsAreForgotten(t *testing.T) {
	s := newStory(t)
	for _, stop := range stops {
		s.must(func(m *Moves) error { return stop.begin(m, Hold{}) })
		s.must(func(m *Moves) error { return stop.end(m, Hold{}) })
	}
	count := func() (n int) {
		var err error
		lower, upper := prefixRange([]byte(endPrefix))
		for range s.db.Scan(lower, upper, &err) {
			n++
		}
		return n
	}
	if s.elapse(); count() != 2 {
		t.Errorf("of all delivery and one queue, %d ends are kept", count())
	}
	s.Wait(endKept)
	if s.elapse(); count() != 0 {
		t.Errorf("%d ends are kept for ever", count())
	}
}

// Whoever holds a queue again, for a shorter time, wants its mail to go when that is over: also if it is by then, for the
// machine's time was ahead of his clock. Older builds leave the next attempt where the longer hold ended.
func TestAShorterHoldTakesThePlaceOfALongerOne(t *testing.T) {
	for _, name := range []QueueName{jansen, world} {
		for _, tried := range []bool{false, true} {
			for _, of := range []struct {
				ends bool
				hold time.Duration
				next time.Duration
			}{{true, time.Hour, time.Hour}, {true, 0, 0}, {true, -time.Minute, 0}, {false, time.Hour, time.Hour}, {false, -time.Minute, 23 * time.Hour}} {
				s := newStory(t)
				s.MailTo(name)
				if tried {
					s.Unreachable(name)
				}
				s.must(func(m *Moves) error {
					return HoldQueue{Queue: name, Until: s.now.Add(24 * time.Hour), Ends: of.ends}.Apply(m)
				})
				s.Wait(time.Hour)
				s.must(func(m *Moves) error {
					return HoldQueue{Queue: name, Until: s.now.Add(of.hold), Ends: of.ends}.Apply(m)
				})
				s.WantNext(name, of.next, CauseOperator)
				if s.dueEffect(name) != (of.next == 0) {
					t.Errorf("%s, held for %s instead: an attempt is asked for: %v", name, of.hold, of.next != 0)
				}
				if !of.ends && of.next > of.hold { // the invariants of newStory are those of this build
					s.must(func(m *Moves) error { return HoldQueue{Queue: name, Release: true}.Apply(m) })
				}
			}
		}
	}
}
