package etrn_test

import (
	"errors"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// wantETRN sends Alice's ETRN and checks the number of waiting messages.
func (f *fixture) wantETRN(want int64) {
	f.t.Helper()
	if got, err := f.service.ETRN(f.t.Context(), "alice", "example.org"); got != want || err != nil {
		f.t.Errorf("Start = %d, %v; want %d", got, err, want)
	}
}

func TestETRNCoversAllDomainsOfTheAccount(t *testing.T) {
	f := newFixture(t)
	bobQueue := spool.AccountQueue("bob")
	f.enqueue(aliceQueue, "info@example.org")
	f.enqueue(aliceQueue, "info@myexample.org")
	f.enqueue(bobQueue, "info@example.net")
	f.failDelivery(aliceQueue)
	f.failDelivery(bobQueue)

	f.wantETRN(2)

	f.wantNextAttempt(aliceQueue, 0, spool.CauseETRN)
	f.wantNextAttempt(bobQueue, spool.DefaultSettings().Retry, spool.CauseTimer)
	f.wantRequests(map[string]int{"etrn started": 1})
}

func TestETRNWithEmptyQueue(t *testing.T) {
	f := newFixture(t)
	f.wantETRN(0)
	f.wantRequests(map[string]int{"etrn nothing": 1})
}

func TestETRNDuringDelivery(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.startDelivery(aliceQueue)
	f.wantETRN(1)
	f.wantRequests(map[string]int{"etrn at_work": 1})
}

func TestETRNWithHeldQueue(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	apply(f, func(txn *spool.Txn) (any, error) {
		return nil, spool.HoldQueue{Queue: aliceQueue, By: "operator"}.Apply(txn)
	})
	_, err := f.service.ETRN(t.Context(), "alice", "example.org")
	wantKind(t, "Start", err, mail.Conflict)
	f.wantRequests(map[string]int{"etrn held": 1})
	f.wantErrorLogged(false)
}

func TestETRNReturnsCommitError(t *testing.T) {
	f := newFixture(t)
	f.requestErr = mail.Fail(mail.Unavailable, "no leader")
	if _, err := f.service.ETRN(t.Context(), "alice", "example.org"); !errors.Is(err, f.requestErr) {
		t.Errorf("error = %v, want %v", err, f.requestErr)
	}
	f.wantRequests(map[string]int{"etrn failed": 1})
	f.wantErrorLogged(true)
}

func TestRequestsAreDebouncedToOneAttemptPerMinute(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.wantETRN(1)
	f.failDelivery(aliceQueue)

	f.advance(2 * time.Second)
	f.wantETRN(1)
	f.wantETRN(1)
	f.service.Wake(t.Context(), "alice", "alice")
	f.wantNextAttempt(aliceQueue, 3*time.Second, spool.CauseFastRetry) // serves the repeated requests

	f.advance(time.Minute)
	f.wantETRN(1)
	f.wantNextAttempt(aliceQueue, 0, spool.CauseETRN)
	f.wantRequests(map[string]int{"etrn started": 2, "etrn joined": 2, "wakeup joined": 1})
}

func TestWakeOnlyTriggersFailingQueue(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.service.Wake(t.Context(), "alice", "alice")
	f.wantNextAttempt(aliceQueue, 0, spool.CauseNew)
	f.wantRequests(nil)

	f.failDelivery(aliceQueue)
	f.service.Wake(t.Context(), "alice", "alice")
	f.wantNextAttempt(aliceQueue, 0, spool.CauseWakeup)
	f.wantRequests(map[string]int{"wakeup started": 1})
}

func TestWakeByAnotherCustomerIsRateLimited(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.failDelivery(aliceQueue)
	for range 12 {
		f.service.Wake(t.Context(), "bob", "alice")
	}
	f.wantNextAttempt(aliceQueue, 0, spool.CauseWakeup)
	f.wantRequests(map[string]int{"wakeup started": 10, "wakeup limited": 2})

	f.service.Wake(t.Context(), "carol", "alice")
	f.advance(time.Minute)
	f.service.Wake(t.Context(), "bob", "alice")
	f.service.Wake(t.Context(), "bob", "alice")
	f.wantRequests(map[string]int{"wakeup started": 12, "wakeup limited": 3})
}

func TestWakeByAnotherCustomerLeavesRunningSessionAlone(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.failDelivery(aliceQueue)
	f.startDelivery(aliceQueue)
	f.service.Wake(t.Context(), "bob", "alice")
	f.wantRequests(nil)
	f.service.Wake(t.Context(), "alice", "alice")
	f.wantRequests(map[string]int{"wakeup at_work": 1})
}
