package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// expireWithGrace applies ExpireWithGrace until nothing is left, as the leader does periodically.
func (s *scenario) expireWithGrace() {
	s.Helper()
	for mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return ExpireWithGrace{Limit: 10}.Apply(txn) }).More {
	}
}

// stopMethods are the ways to stop and restart delivery of a whole queue.
var stopMethods = map[string]struct{ begin, end func(*Txn, Hold) error }{
	"its queue is held": {
		func(txn *Txn, h Hold) error {
			return HoldQueue{Queue: outboundQueue, Until: h.Until, RecordEnd: true}.Apply(txn)
		},
		func(txn *Txn, _ Hold) error {
			return HoldQueue{Queue: outboundQueue, Release: true, RecordEnd: true}.Apply(txn)
		}},
	"all delivery is suspended": {
		func(txn *Txn, h Hold) error {
			return Suspend{Scope: ScopeAll, Until: h.Until, RecordEnd: true}.Apply(txn)
		},
		func(txn *Txn, _ Hold) error {
			return Suspend{Scope: ScopeAll, Resume: true, RecordEnd: true}.Apply(txn)
		}},
	"delivery to its domain is suspended": {
		func(txn *Txn, h Hold) error {
			return Suspend{Scope: SuspensionScope(outboundQueue), Until: h.Until, RecordEnd: true}.Apply(txn)
		},
		func(txn *Txn, _ Hold) error {
			return Suspend{Scope: SuspensionScope(outboundQueue), Resume: true, RecordEnd: true}.Apply(txn)
		}},
	"its queue is held, by an older build": {
		func(txn *Txn, h Hold) error { return HoldQueue{Queue: outboundQueue, Until: h.Until}.Apply(txn) },
		func(txn *Txn, _ Hold) error {
			return HoldQueue{Queue: outboundQueue, Release: true, RecordEnd: true}.Apply(txn)
		}},
	"all delivery is suspended, by an older build": {
		func(txn *Txn, h Hold) error { return Suspend{Scope: ScopeAll, Until: h.Until}.Apply(txn) },
		func(txn *Txn, _ Hold) error {
			return Suspend{Scope: ScopeAll, Resume: true, RecordEnd: true}.Apply(txn)
		}},
}

// Mail in a stopped queue does not expire, and is retried for a day afterward. This holds whether the hold is
// released or times out, and whether expiry runs during the hold or the server is down.
func TestMailInHeldQueueDoesNotExpire(t *testing.T) {
	for name, stop := range stopMethods {
		for _, held := range []time.Duration{time.Hour, 5*24*time.Hour - time.Minute, 6*24*time.Hour - time.Minute, 20 * 24 * time.Hour} {
			for _, timed := range []bool{false, true} {
				for _, polled := range []bool{false, true} {
					s := newScenario(t)
					s.EnqueueTo(outboundQueue)
					arrived, holdEnd := s.now, s.now.Add(held)
					s.mustApply(func(txn *Txn) error {
						if timed {
							return stop.begin(txn, Hold{Until: holdEnd})
						}
						return stop.begin(txn, Hold{})
					})
					for s.now < holdEnd {
						s.Advance(min(7*time.Hour, holdEnd.Sub(s.now)))
						if polled {
							s.expireWithGrace()
						}
					}
					if !timed {
						s.mustApply(func(txn *Txn) error { return stop.end(txn, Hold{}) })
					}
					if s.expireWithGrace(); s.queue(outboundQueue).Messages != 1 {
						t.Errorf("%s for %s (timed: %v, polled: %v): bounced without a delivery attempt", name, held, timed, polled)
						continue
					}
					s.AttemptUnreachable(outboundQueue)
					end := max(arrived.Add(s.settings.OutboundLifetime), s.now.Add(24*time.Hour))
					s.Advance(end.Sub(s.now) - time.Minute)
					if s.expireWithGrace(); s.queue(outboundQueue).Messages != 1 {
						t.Errorf("%s for %s (timed: %v, polled: %v): bounced before a day of retries", name, held, timed, polled)
					}
					s.Advance(time.Minute)
					if s.expireWithGrace(); s.queue(outboundQueue).Messages != 0 || len(s.pendingDSNs()) != 1 {
						t.Errorf("%s for %s (timed: %v, polled: %v): did not expire", name, held, timed, polled)
					}
				}
			}
		}
	}
}

// If the server is down or busy for a long time after the release, no attempt is made, so nothing bounces.
func TestReleasedMailBouncesOnlyAfterAnAttempt(t *testing.T) {
	for name, stop := range stopMethods {
		s := newScenario(t)
		s.EnqueueTo(outboundQueue)
		s.AttemptUnreachable(outboundQueue)
		s.Advance(time.Hour)
		s.mustApply(func(txn *Txn) error { return stop.begin(txn, Hold{}) })
		s.Advance(10 * 24 * time.Hour)
		s.mustApply(func(txn *Txn) error { return stop.end(txn, Hold{}) })
		for range 5 {
			s.Advance(25 * time.Hour)
			if s.expireWithGrace(); s.queue(outboundQueue).Messages != 1 {
				t.Fatalf("%s: bounced without a delivery attempt", name)
			}
		}
		s.Advance(24*time.Hour - time.Minute)
		s.AttemptUnreachable(outboundQueue)
		s.Advance(24*time.Hour - time.Minute)
		if s.expireWithGrace(); s.queue(outboundQueue).Messages != 1 {
			t.Errorf("%s: the message bounced before it was tried for a day", name)
		}
		s.Advance(time.Minute)
		if s.expireWithGrace(); s.queue(outboundQueue).Messages != 0 {
			t.Errorf("%s: it has no end", name)
		}
	}
}

// Mail that arrives after the hold has ended gets the configured lifetime, however short.
func TestMailThatCameAfterAHoldIsNotKeptForIt(t *testing.T) {
	for name, stop := range stopMethods {
		s := newScenario(t)
		s.settings.OutboundLifetime = time.Hour
		s.mustApply(func(txn *Txn) error { return stop.begin(txn, Hold{}) })
		s.Advance(time.Minute)
		s.mustApply(func(txn *Txn) error { return stop.end(txn, Hold{}) })
		s.Advance(time.Minute)
		s.EnqueueTo(outboundQueue)
		s.AttemptUnreachable(outboundQueue)
		s.Advance(time.Hour)
		if s.expireWithGrace(); s.queue(outboundQueue).Messages != 0 {
			t.Errorf("%s before it came, and it is kept", name)
		}
	}
}

// The end times of holds are deleted after holdEndRetention.
func TestHoldEndsArePruned(t *testing.T) {
	s := newScenario(t)
	for _, stop := range stopMethods {
		s.mustApply(func(txn *Txn) error { return stop.begin(txn, Hold{}) })
		s.mustApply(func(txn *Txn) error { return stop.end(txn, Hold{}) })
	}
	count := func() (n int) {
		var err error
		lower, upper := prefixRange([]byte(holdEndPrefix))
		for range s.db.Scan(lower, upper, &err) {
			n++
		}
		return n
	}
	if s.expireWithGrace(); count() != 2 {
		t.Errorf("of all delivery and one queue, %d ends are kept", count())
	}
	s.Advance(holdEndRetention)
	if s.expireWithGrace(); count() != 0 {
		t.Errorf("%d ends are kept for ever", count())
	}
}

// When a hold is replaced by a shorter one, delivery resumes at the earlier time. This includes a new hold that has
// already expired because cluster time is ahead of the operator's clock. In that case the commands of older builds
// leave the next attempt at the end of the longer hold.
func TestAShorterHoldTakesThePlaceOfALongerOne(t *testing.T) {
	for _, name := range []QueueName{jansen, outboundQueue} {
		for _, attempted := range []bool{false, true} {
			for _, tc := range []struct {
				recordEnd bool
				hold      time.Duration
				next      time.Duration
			}{{true, time.Hour, time.Hour}, {true, 0, 0}, {true, -time.Minute, 0}, {false, time.Hour, time.Hour}, {false, -time.Minute, 23 * time.Hour}} {
				s := newScenario(t)
				s.EnqueueTo(name)
				if attempted {
					s.AttemptUnreachable(name)
				}
				s.mustApply(func(txn *Txn) error {
					return HoldQueue{Queue: name, Until: s.now.Add(24 * time.Hour), RecordEnd: tc.recordEnd}.Apply(txn)
				})
				s.Advance(time.Hour)
				s.mustApply(func(txn *Txn) error {
					return HoldQueue{Queue: name, Until: s.now.Add(tc.hold), RecordEnd: tc.recordEnd}.Apply(txn)
				})
				s.WantNext(name, tc.next, CauseOperator)
				if s.hasDueEffect(name) != (tc.next == 0) {
					t.Errorf("%s, held for %s instead: an attempt is asked for: %v", name, tc.hold, tc.next != 0)
				}
				if !tc.recordEnd && tc.next > tc.hold { // the legacy behavior would violate the invariants that newScenario checks
					s.mustApply(func(txn *Txn) error { return HoldQueue{Queue: name, Release: true}.Apply(txn) })
				}
			}
		}
	}
}

func TestEndOfAnAccountsHoldIsRemembered(t *testing.T) {
	queue := AccountQueue("jansen")
	for name, stop := range map[string]func(txn *Txn, until mail.Time) error{
		"hold": func(txn *Txn, until mail.Time) error {
			return HoldQueue{Queue: queue, Until: until, RecordEnd: true}.Apply(txn)
		},
		"suspension": func(txn *Txn, until mail.Time) error {
			return Suspend{Scope: SuspensionScope(queue), Until: until, RecordEnd: true}.Apply(txn)
		},
	} {
		s := newScenario(t)
		want := func(at mail.Time) {
			t.Helper()
			s.mustApply(func(txn *Txn) error {
				got, err := Reader{R: txn.Tx}.LastStopped("jansen", s.now)
				if got != at {
					t.Errorf("%s: last stopped at %d, want %d", name, got, at)
				}
				return err
			})
		}
		s.Enqueue("jansen")
		want(0)
		end := s.now.Add(time.Hour)
		s.mustApply(func(txn *Txn) error { return stop(txn, end) })
		want(s.now)
		s.Advance(2 * time.Hour)
		s.expireWithGrace()       // deletes an expired suspension
		s.AttemptOnline("jansen") // deletes an expired hold
		want(end)
	}
}
