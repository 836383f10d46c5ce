package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// A queue whose session leaves everything as it was must not be due again at
// once: the next session would do the same, and the next, as fast as the disk is.
func TestADamagedMessageDoesNotMakeAQueueDueWithoutEnd(t *testing.T) {
	for _, name := range []QueueName{jansen, outboundQueue} {
		for _, alone := range []bool{true, false} {
			fx := newFixture(t)
			fx.limits["jansen"] = 1 << 20
			s := &scenario{fixture: fx}
			seen := mail.ID(1) // as of a session that saw nothing
			if !alone {
				seen = s.EnqueueTo(name)
			}
			bad := s.EnqueueTo(name)
			s.mustApply(func(txn *Txn) error { return txn.Tx.Set(messageKey(name, bad), []byte("damaged")) })
			s.StartSession(name, CauseNew)
			s.EndSession(name, OutcomeDone, func(f *Finish) { f.LastSeenID, f.EarliestRetry = seen, s.now.Add(5*time.Minute) })
			if q := s.queue(name); q.Next != s.now.Add(5*time.Minute) || s.hasDueEffect(name) {
				t.Errorf("%s, the damaged one alone %v: next attempt in %s", name, alone, q.Next.Sub(s.now))
			}
			s.close()
		}
	}
}

// Machine time never goes back. A node whose clock was set back is behind it for
// as long as it was ahead.
func TestAClockThatIsBehindDoesNotMakeAQueueDueWithoutEnd(t *testing.T) {
	const behind = 24 * time.Hour
	for what, end := range map[string]struct {
		outcome Outcome
		retry   time.Duration // by the node's clock, of a message that was deferred
		next    time.Duration
	}{
		"no answer":              {OutcomeFailed, 0, 20 * time.Minute},
		"the line broke":         {OutcomeLost, 5 * time.Minute, 20 * time.Minute},
		"a message was deferred": {OutcomeDone, 5 * time.Minute, 5 * time.Minute},
		"nothing was sent":       {OutcomeNothingSent, 0, 20 * time.Minute},
	} {
		s := newScenario(t)
		id := s.Enqueue("jansen")
		s.StartSession(jansen, CauseTimer)
		s.EndSession(jansen, end.outcome, func(f *Finish) {
			clock := s.now.Add(-behind)
			f.Began, f.LastSeenID = clock, id
			if end.retry != 0 {
				f.EarliestRetry = clock.Add(end.retry)
			}
		})
		if q := s.queue(jansen); q.Next != s.now.Add(end.next) {
			t.Errorf("%s: next attempt in %s, want %s", what, q.Next.Sub(s.now), end.next)
		}
		if s.hasDueEffect(jansen) {
			t.Errorf("%s: the queue is to be tried at once", what)
		}
	}
}

// A clock that was behind when the session began and was put right before it ended
// does not put mail to the world off by as much as it was behind.
func TestClockCorrectionDoesNotDelayRetry(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.StartSession(outboundQueue, CauseTimer)
	s.EndSession(outboundQueue, OutcomeDone, func(f *Finish) {
		f.Began, f.LastSeenID, f.EarliestRetry = s.now.Add(-24*time.Hour), id, s.now.Add(5*time.Minute)
	})
	if q := s.queue(outboundQueue); q.Next != s.now.Add(5*time.Minute) {
		t.Errorf("next attempt in %s", q.Next.Sub(s.now))
	}
}

// Nor does one that caught up by a part: nobody knows by how much it is behind at the end.
func TestPartialClockCorrectionIsCappedAtMaxBackoff(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.StartSession(outboundQueue, CauseTimer)
	s.EndSession(outboundQueue, OutcomeDone, func(f *Finish) {
		f.Began, f.LastSeenID, f.EarliestRetry = s.now.Add(-15*time.Hour), id, s.now.Add(-3*time.Hour)
	})
	if q := s.queue(outboundQueue); q.Next != s.now.Add(s.settings.OutboundRetryMax) {
		t.Errorf("next attempt in %s", q.Next.Sub(s.now))
	}
}

// The clocks of two nodes differ by moments, and a message waits for the longest interval as the
// session's has it. Older builds take that as it is said: so must this one, for replicas agree.
func TestRetryTimeFollowsSession(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.StartSession(outboundQueue, CauseTimer)
	late := s.now.Add(s.settings.OutboundRetryMax + 30*time.Millisecond)
	s.EndSession(outboundQueue, OutcomeDone, func(f *Finish) { f.LastSeenID, f.EarliestRetry = id, late })
	if q := s.queue(outboundQueue); q.Next != late {
		t.Errorf("next attempt in %s", q.Next.Sub(s.now))
	}
}

// One damaged row of a queue must not keep everything else from its end.
func TestDamagedQueueDoesNotBlockExpiry(t *testing.T) {
	fx := newFixture(t)
	defer fx.close()
	s := &scenario{fixture: fx}
	const other = QueueName("out/other.example")
	stuck := s.EnqueueTo(outboundQueue)
	s.EnqueueTo(other)
	s.mustApply(func(txn *Txn) error { return txn.Tx.Set(queueKey(outboundQueue), []byte("damaged")) })
	s.Advance(s.settings.OutboundLifetime)
	for range 2 {
		mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 1}.Apply(txn) })
	}
	if n := s.queue(other).Messages; n != 0 {
		t.Errorf("%d messages of another queue are still there", n)
	}
	if _, ok, err := s.reader().Message(outboundQueue, stuck); !ok || err != nil {
		t.Errorf("the message of the damaged queue is gone: %v", err)
	}
}

// What an operator holds, or a server that is not trusted has sent, waits for a decision however long
// that takes. Its sender may be forged: he must not get it back by the thousand.
func TestHeldOutboundMailDoesNotExpire(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	act := func(a Action) {
		mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
			return Act{Action: a, Items: []Item{{outboundQueue, id}}, By: "op"}.Apply(txn)
		})
	}
	expire := func() ExpireResult {
		return mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 10, SkipHeld: true}.Apply(txn) })
	}
	act(ActHold)
	for range 3 {
		s.Advance(s.settings.OutboundLifetime)
		if got := expire(); got.Messages != 0 || got.More {
			t.Fatalf("held mail was given up: %+v", got)
		}
	}
	act(ActRelease)
	s.WantNext(outboundQueue, 0, CauseOperator)
	s.AttemptUnreachable(outboundQueue)
	if expire(); s.queue(outboundQueue).Messages != 1 {
		t.Error("it was given up before it was tried for a day")
	}
	s.Advance(24 * time.Hour)
	if expire(); s.queue(outboundQueue).Messages != 0 || len(s.pendingDSNs()) != 1 {
		t.Error("it is still there a day after its release")
	}
}

// A server that puts all mail off at first must have the time to take it, whenever the release comes:
// shortly before the end of the message's life, or before it is looked at again.
func TestMailThatIsReleasedIsTriedForADayAtLeast(t *testing.T) {
	for _, held := range []time.Duration{time.Hour, 5*24*time.Hour - time.Minute, 6*24*time.Hour - time.Minute} {
		s := newScenario(t)
		id := s.EnqueueTo(outboundQueue)
		expire := func() ExpireResult {
			return mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 10, SkipHeld: true}.Apply(txn) })
		}
		s.mustApply(func(txn *Txn) error {
			_, err := Act{Action: ActHold, Items: []Item{{outboundQueue, id}}, By: "op"}.Apply(txn)
			return err
		})
		arrived := s.now
		for s.now < arrived.Add(held) {
			s.Advance(min(time.Hour, arrived.Add(held).Sub(s.now)))
			expire()
		}
		mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
			return Release{Action: ActRelease, Items: []Item{{outboundQueue, id}}, By: "op"}.Apply(txn)
		})
		s.AttemptUnreachable(outboundQueue)
		end := max(arrived.Add(s.settings.OutboundLifetime), s.now.Add(24*time.Hour))
		s.Advance(end.Sub(s.now) - time.Minute)
		if expire(); s.queue(outboundQueue).Messages != 1 {
			t.Errorf("held for %s, it was given up before it was tried for a day", held)
		}
		s.Advance(time.Minute)
		if expire(); s.queue(outboundQueue).Messages != 0 || len(s.pendingDSNs()) != 1 {
			t.Errorf("held for %s, it has no end", held)
		}
	}
}
