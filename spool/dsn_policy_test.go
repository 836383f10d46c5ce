package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// enqueueCopies stores ef for member@x.example in each of the queues.
func (s *scenario) enqueueCopies(ef EnqueueFiltered, queues ...QueueName) mail.ID {
	s.Helper()
	ef.Enqueue = Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 10}
	for _, q := range queues {
		ef.Enqueue.Targets = append(ef.Enqueue.Targets, Target{Queue: q, To: []mail.Recipient{{Address: "member@x.example"}}})
	}
	return mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) { return txn.EnqueueFiltered(ef, make([]byte, 10)) }).ID
}

func TestRejectedForgeryIsKeptWithoutABounce(t *testing.T) {
	const marked = "X-Bsmtpd-Filter: verdict=tag; sender=forged; junk=on;\r\n"
	for _, c := range []struct {
		headers        string
		protocol, dsns int
	}{{marked, 24, 0}, {marked, 23, 1}, {"X-Bsmtpd-Filter: verdict=tag;\r\n" + marked, 24, 1}} {
		s := newScenario(t)
		s.protocol = c.protocol
		id := s.enqueueCopies(EnqueueFiltered{Copies: []Copy{{PrependHeaders: c.headers}}}, jansen)
		s.rejectRecipients(id, "member@x.example")
		if dsns := s.pendingDSNs(); len(dsns) != c.dsns {
			t.Errorf("%+v: pending DSNs %+v", c, dsns)
		}
		if got := s.requeue(id); got.Done != 1 {
			t.Errorf("%+v: requeue = %+v", c, got)
		}
		if msg, _, _ := s.reader().Message(jansen, id); !msg.To[0].Notify.OnFailure() {
			t.Errorf("%+v: the requeued message can never bounce", c)
		}
	}
}

func TestRejectedForgeryExpiresWithoutABounce(t *testing.T) {
	for code, want := range map[int]int{550: 0, 450: 1} {
		s := newScenario(t)
		s.protocol = DSNPolicyVersion
		s.setLifetimes("x.example", Lifetimes{DelayAfter: 4 * time.Hour, MaxAge: 24 * time.Hour})
		id := s.enqueueCopies(EnqueueFiltered{Copies: []Copy{{PrependHeaders: "X-Bsmtpd-Filter: verdict=tag; sender=forged;\r\n"}}}, jansen)
		msg, _, _ := s.reader().Message(jansen, id)
		msg.To[0].LastReply = mail.Reply{Code: code, Text: "SPF failed"}
		s.mustApply(func(txn *Txn) error { return txn.putMessage(&msg) })
		s.offlineFor(36*time.Hour, 0)
		if dsns := s.pendingDSNs(); len(dsns) != want || s.requeue(id).Done != 1 {
			t.Errorf("after a %d reply, want %d DSNs and a recoverable message, got %+v", code, want, dsns)
		}
	}
}

func TestOnlyStoredMailIsConfirmed(t *testing.T) {
	s := newScenario(t)
	s.limits = map[mail.Login]int64{"full": 1, "held": 100, "anna": 100, "piet": 100}
	queues := []QueueName{"mailbox/full", "mailbox/held", "mailbox/anna", "mailbox/piet"}
	id := s.enqueueCopies(EnqueueFiltered{Authenticated: true, Copies: []Copy{{}, {Hold: &Hold{By: "rule 1"}}, {}, {}}}, queues...)
	s.mustApply(func(txn *Txn) error {
		return txn.ConfirmDelivery(id, []Confirmation{
			{mail.Recipient{Address: "absent@x.example"}, queues[:2]}, {mail.Recipient{Address: "team@x.example"}, queues}})
	})
	dsns := s.pendingDSNs()
	if len(dsns) != 2 || !dsns[0].Authenticated || len(dsns[1].To) != 1 || dsns[1].To[0].Address != "team@x.example" {
		t.Fatalf("want a bounce and a confirmation for the team, got %+v", dsns)
	}
}
