package transfer

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// The destination may still be in its rollback window, and must not treat all routes as failing.
func TestTheRetryStateOfRoutesDoesNotMove(t *testing.T) {
	t.Parallel()
	const to = "info@jansen.example"
	a, b := newFixture(t), newFixture(t)
	a.putAccount(directory.Account{Login: login})
	queued := a.receive("queued", target(accountQueue, to))
	removed := a.receive("removed", target(accountQueue, to))
	claim, err := a.node.Claim(t.Context(), spool.Claim{Queue: accountQueue, Node: "n1", TTL: time.Hour})
	a.must(err)
	now := a.node.Now()
	deferred := []spool.RecipientResult{{Address: to, Status: spool.Deferred, Reply: mail.Reply{Code: 451}, Deferral: spool.Deferral{At: now}}}
	a.ok(a.node.Finish(t.Context(), spool.Finish{Queue: accountQueue, Session: claim.Session, Outcome: spool.OutcomeLost, Began: now,
		Results:  []spool.Result{{ID: queued, To: deferred}, {ID: removed, To: deferred}},
		Attempts: []spool.Attempt{{Route: 1, Began: now, Outcome: spool.OutcomeLost}}}))
	a.ok(a.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: accountQueue, ID: removed}}, By: "test"}))

	check := func(f *fixture, hasState bool) {
		t.Helper()
		q, _, err := f.node.Spool().Queue(accountQueue)
		f.must(err)
		if q.Failing != hasState || (q.RetryAt != 0) != hasState {
			t.Errorf("the queue is %+v", q)
		}
		messages := f.messages(accountQueue)
		for e := range f.node.Spool().QueueTrash(accountQueue, 0, &err) {
			messages = append(messages, e.Message)
		}
		f.must(err)
		for i := range 2 {
			if r := messages[i].To[0]; r.LastReply.Code != 451 || (r.Deferral.At != 0) != hasState {
				t.Errorf("the recipient of message %d is %+v", i, r)
			}
		}
	}
	check(a, true)
	begin(a, b, "move").complete()
	check(b, false)
	if due, err := b.node.Spool().Due(b.node.Now(), 10); err != nil || len(due) != 1 {
		t.Errorf("the due queues are %v: %v", due, err)
	}
}

// The destination may run a release that cannot decode them.
func TestCausesDoNotMove(t *testing.T) {
	t.Parallel()
	const to = "info@jansen.example"
	a, b := newFixture(t), newFixture(t)
	a.putAccount(directory.Account{Login: login})
	var results []spool.Result
	for _, status := range []spool.DeliveryStatus{spool.Deferred, spool.Failed} {
		r := spool.RecipientResult{Address: to, Status: status, Reply: mail.Reply{Code: 550}, Fault: fault.Other}
		results = append(results, spool.Result{ID: a.receive(fmt.Sprint(status), target(accountQueue, to)), To: []spool.RecipientResult{r}})
	}
	claim, err := a.node.Claim(t.Context(), spool.Claim{Queue: accountQueue, Node: "n1", TTL: time.Hour})
	a.must(err)
	info := fault.Info{Cause: fault.PinMismatch}
	a.ok(a.node.Finish(t.Context(), spool.Finish{Queue: accountQueue, Session: claim.Session, Outcome: spool.OutcomeFailed,
		Began: a.node.Now(), Results: results, Fault: info}))
	a.must(a.node.SetProblem(t.Context(), spool.SetProblem{Queue: accountQueue, Rejection: &spool.Rejection{Info: info}}))
	a.ok(command.Propose(t.Context(), a.node, relay.RecordAbuse{Rejections: []relay.RejectionCount{
		{Client: relay.Client{Login: login}, Count: 1, StoredCause: relay.RejectedOpenCase}}}))

	check := func(f *fixture, want int) {
		t.Helper()
		q, _, err := f.node.Spool().Queue(accountQueue)
		f.must(err)
		p, _, err := f.node.Spool().Problem(accountQueue)
		f.must(err)
		rejections, err := f.node.Relay().Rejections(login)
		f.must(err)
		causes := []uint8{uint8(q.LastFault.Cause), uint8(p.Rejection.Info.Cause), uint8(rejections[0].StoredCause),
			uint8(f.messages(accountQueue)[0].To[0].LastFault)}
		for e := range f.node.Spool().QueueTrash(accountQueue, 0, &err) {
			causes = append(causes, uint8(e.DSN), uint8(e.Message.To[0].LastFault))
		}
		if len(causes)-bytes.Count(causes, []byte{0}) != want {
			t.Errorf("the causes are %v, of which %d must be set", causes, want)
		}
	}
	check(a, 6)
	begin(a, b, "move").complete()
	check(b, 0)
}

// Message IDs change with a move, and the destination may run a release that cannot decode the position.
func TestTheQueuePositionDoesNotMove(t *testing.T) {
	t.Parallel()
	a, b := newFixture(t), newFixture(t)
	a.putAccount(directory.Account{Login: login})
	a.receive("queued", target(accountQueue, "info@jansen.example"))
	claim, err := a.node.Claim(t.Context(), spool.Claim{Queue: accountQueue, Node: "n1", TTL: time.Hour})
	a.must(err)
	now := a.node.Now()
	// The destination gives the message a higher ID than 1, so storing it does not clear the position.
	a.ok(a.node.Finish(t.Context(), spool.Finish{Queue: accountQueue, Session: claim.Session, Outcome: spool.OutcomeDone, Began: now,
		LastSeenID: 1, EarliestRetry: now.Add(time.Hour)}))

	check := func(f *fixture, hasPosition bool) {
		t.Helper()
		q, _, err := f.node.Spool().Queue(accountQueue)
		f.must(err)
		if (q.LastSeenID != 0) != hasPosition || (q.EarliestRetry != 0) != hasPosition {
			t.Errorf("the queue is %+v", q)
		}
	}
	check(a, true)
	begin(a, b, "move").complete()
	check(b, false)
}
