package etrn_test

import (
	"errors"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// wantStart sends Alice's ETRN and checks the number of waiting messages.
func (f *fixture) wantStart(want int64) {
	f.t.Helper()
	if got, err := f.service.Start(f.t.Context(), "alice", "example.org"); got != want || err != nil {
		f.t.Errorf("Start = %d, %v; want %d", got, err, want)
	}
}

func TestStartCoversAllDomainsOfTheAccount(t *testing.T) {
	f := newFixture(t)
	bobQueue := spool.AccountQueue("bob")
	f.enqueue(aliceQueue, "info@example.org")
	f.enqueue(aliceQueue, "info@myexample.org")
	f.enqueue(bobQueue, "info@example.net")
	f.failDelivery(aliceQueue)
	f.failDelivery(bobQueue)

	f.wantStart(2)

	f.wantNextAttempt(aliceQueue, 0, spool.CauseETRN)
	f.wantNextAttempt(bobQueue, spool.DefaultSettings().Retry, spool.CauseTimer)
	f.wantRequests(map[string]int{"etrn started": 1})
}

func TestStartWithEmptyQueue(t *testing.T) {
	f := newFixture(t)
	f.wantStart(0)
	f.wantRequests(map[string]int{"etrn nothing": 1})
}

func TestStartDuringDelivery(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.startDelivery(aliceQueue)
	f.wantStart(1)
	f.wantRequests(map[string]int{"etrn at_work": 1})
}

func TestStartWithHeldQueue(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	apply(f, func(m *spool.Txn) (any, error) {
		return nil, spool.HoldQueue{Queue: aliceQueue, By: "operator"}.Apply(m)
	})
	_, err := f.service.Start(t.Context(), "alice", "example.org")
	wantKind(t, "Start", err, mail.Conflict)
	f.wantRequests(map[string]int{"etrn held": 1})
	f.wantErrorLogged(false)
}

func TestStartReturnsCommitError(t *testing.T) {
	f := newFixture(t)
	f.askErr = mail.Fail(mail.Unavailable, "no leader")
	if _, err := f.service.Start(t.Context(), "alice", "example.org"); !errors.Is(err, f.askErr) {
		t.Errorf("error = %v, want %v", err, f.askErr)
	}
	f.wantRequests(map[string]int{"etrn failed": 1})
	f.wantErrorLogged(true)
}

func TestRequestsAreDebouncedToOneAttemptPerMinute(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.wantStart(1)
	f.failDelivery(aliceQueue)

	f.advance(20 * time.Second)
	f.wantStart(1)
	f.wantStart(1)
	f.service.Wake(t.Context(), "alice")
	f.wantNextAttempt(aliceQueue, 40*time.Second, spool.CauseETRN)

	f.advance(40 * time.Second)
	f.failDelivery(aliceQueue)
	f.advance(time.Minute)
	f.wantStart(1)
	f.wantNextAttempt(aliceQueue, 0, spool.CauseETRN)
	f.wantRequests(map[string]int{"etrn started": 2, "etrn joined": 2, "wakeup joined": 1})
}

func TestWakeOnlyTriggersFailingQueue(t *testing.T) {
	f := newFixture(t)
	f.enqueue(aliceQueue, "info@example.org")
	f.service.Wake(t.Context(), "alice")
	f.wantNextAttempt(aliceQueue, 0, spool.CauseNew)
	f.wantRequests(nil)

	f.failDelivery(aliceQueue)
	f.service.Wake(t.Context(), "alice")
	f.wantNextAttempt(aliceQueue, 0, spool.CauseWakeup)
	f.wantRequests(map[string]int{"wakeup started": 1})
}
