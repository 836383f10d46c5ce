package spool

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/mail"
)

func (s *scenario) requestDelivery(q QueueName, c Cause) RequestResult {
	s.Helper()
	return mustResult(s.fixture, func(txn *Txn) (RequestResult, error) { return RequestDelivery{Queue: q, Cause: c}.Apply(txn) })
}

// A request that is repeated too soon waits until the minute is over, and no longer (guarantees B7 and B19).
func TestDeliveryRequestsStartOneAttemptPerMinute(t *testing.T) {
	s := newScenario(t)
	if got := s.requestDelivery(jansen, CauseETRN); got.Denial != Empty {
		t.Errorf("request for an empty queue: %+v", got)
	}
	s.Enqueue("jansen")
	s.AttemptOffline("jansen")
	s.Advance(5 * time.Minute)
	if got := s.requestDelivery(jansen, CauseETRN); got.Coalesced || got.Messages != 1 {
		t.Errorf("first request: %+v", got)
	}
	s.WantNext(jansen, 0, CauseETRN)

	s.StartSession(jansen, CauseETRN)
	s.offlineSince = s.now // no fast retries
	s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Cause = CauseETRN })
	s.WantNext(jansen, 20*time.Minute, CauseTimer)
	s.Advance(20 * time.Second) // the customer's server is now up
	for range 3 {
		if got := s.requestDelivery(jansen, CauseWakeup); !got.Coalesced {
			t.Errorf("repeated request within a minute: %+v", got)
		}
		s.WantNext(jansen, 40*time.Second, CauseWakeup)
	}
	s.Advance(40 * time.Second)
	if s.AttemptOnline("jansen") != 1 {
		t.Error("the message was not handed over")
	}
}

func TestDeliveryRequestDoesNotDelayLogin(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.requestDelivery(jansen, CauseETRN)
	s.StartSession(jansen, CauseETRN)
	s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Cause = CauseETRN })
	s.requestDelivery(jansen, CauseETRN)
	s.Login("jansen")
	s.WantNext(jansen, 0, CauseLogin)
}

// A running session yields the queue to the customer's ATRN connection (guarantee B20).
func TestACustomersOwnConnectionTakesTheQueueOver(t *testing.T) {
	s := newScenario(t)
	takeOver := func(reservedUntil mail.Time) ClaimResult {
		return mustResult(s.fixture, func(txn *Txn) (ClaimResult, error) {
			return TakeOver{Queue: jansen, Node: "n2", TTL: 5 * time.Minute, ReservedUntil: reservedUntil}.Apply(txn)
		})
	}
	stopRequested := func() bool {
		all := s.effects
		s.effects = nil
		return slices.ContainsFunc(all, func(e Effect) bool { return e.Kind == EffectStop && e.Queue == jansen })
	}
	s.Enqueue("jansen")
	s.StartSession(jansen, CauseLogin)
	stopRequested()
	first := takeOver(0)
	if first.Denial != AlreadyClaimed || !stopRequested() {
		t.Fatalf("takeover during a session = %+v, want AlreadyClaimed and a stop request", first)
	}
	s.Advance(time.Second)
	s.EndSession(jansen, OutcomeNothingSent)
	if d := s.StartSession(jansen, CauseNew); d != Held {
		t.Errorf("another session began in between: %d", d)
	}
	if got := takeOver(0); got.Denial != Held {
		t.Errorf("takeover by a client that was not waiting: %+v", got)
	}
	got := takeOver(first.Until)
	if got.Denial != Granted || got.Cause != CauseATRN {
		t.Fatalf("takeover by the waiting client: %+v", got)
	}
	if again := takeOver(0); again.Denial != AlreadyClaimed || stopRequested() {
		t.Errorf("second takeover = %+v, want AlreadyClaimed and no stop request", again)
	}
}

// The queue is rescheduled if the ATRN client has disconnected by the time the queue is free.
func TestAbandonedTakeOverReschedulesQueue(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.StartSession(jansen, CauseNew)
	mustResult(s.fixture, func(txn *Txn) (ClaimResult, error) {
		return TakeOver{Queue: jansen, Node: "n2", TTL: 5 * time.Minute}.Apply(txn)
	})
	s.EndSession(jansen, OutcomeNothingSent)
	s.WantNext(jansen, 10*time.Second, CauseTimer)
}
