package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// If a session changes nothing, its queue must not be due again immediately. Every following session would do the
// same, in a busy loop.
func TestADamagedMessageDoesNotMakeAQueueDueWithoutEnd(t *testing.T) {
	for _, name := range []QueueName{jansen, outboundQueue} {
		for _, alone := range []bool{true, false} {
			fx := newFixture(t)
			fx.limits["jansen"] = 1 << 20
			s := &scenario{fixture: fx}
			seen := mail.ID(1) // as reported by a session that read no message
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

// Cluster time never goes backward, so a node whose fast clock was set back lags behind it by the amount of the
// correction.
func TestAClockThatIsBehindDoesNotMakeAQueueDueWithoutEnd(t *testing.T) {
	const behind = 24 * time.Hour
	for what, end := range map[string]struct {
		outcome Outcome
		retry   time.Duration // retry delay of a deferred message, by the node's clock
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

// If a slow clock is corrected during a session, the outbound retry is not delayed by the initial skew.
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

// If a slow clock catches up only partly, the remaining skew is unknown, so the delay is capped at
// OutboundRetryMax.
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

// With a small clock difference between nodes, a session can report a retry time just beyond the maximum backoff.
// Older builds use that time unchanged, so this build must too, or the replicas would diverge.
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

// One damaged queue record must not keep mail in other queues from expiring.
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

// Mail that is held by an operator, or because an untrusted server sent it, waits indefinitely for a decision. Its
// sender may be forged and must not receive thousands of bounces.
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

// Released mail needs time to reach a server that defers every first attempt, even if it is released just before
// its original or postponed expiry.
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
