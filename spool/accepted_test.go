package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// settleAs queues a message for one recipient and settles it under a protocol version.
func (s *scenario) settleAs(protocol int, rr RecipientResult) mail.ID {
	s.Helper()
	id := s.enqueueFor(rr.Address)
	s.StartSession(jansen, CauseNew)
	mustResult(s.fixture, func(txn *Txn) (SettleResult, error) {
		txn.Protocol = protocol
		return Settle{Queue: jansen, Session: s.session, Results: []Result{{ID: id, To: []RecipientResult{rr}}}}.Apply(txn)
	})
	s.EndSession(jansen, OutcomeDone)
	return id
}

func (s *scenario) wantAcceptance(to mail.Address, want Acceptance) {
	s.Helper()
	if got, err := s.reader().Acceptance(jansen, to, s.now); err != nil || got != want {
		s.Errorf("%s: got %+v, %v; want %+v", to, got, err, want)
	}
}

func (s *scenario) unknownSince(id mail.ID) mail.Time {
	s.Helper()
	m, ok, err := s.reader().Message(jansen, id)
	if err != nil || !ok {
		s.Fatalf("message %s is not queued: %v", id, err)
	}
	return m.To[0].UnknownSince
}

func TestAcceptedRecipientsAreRemembered(t *testing.T) {
	s := newScenario(t)
	s.settleAs(13, RecipientResult{Address: "old@a.example", Status: Sent})
	s.wantAcceptance("old@a.example", Acceptance{})

	s.settleAs(14, RecipientResult{Address: "anna@a.example", Status: Sent})
	anna := Acceptance{Last: "anna@a.example", LastAt: s.now}
	s.Advance(time.Hour)
	s.settleAs(14, RecipientResult{Address: "postmaster@a.example", Status: Sent})
	s.settleAs(14, RecipientResult{Address: "bob@a.example", Status: Failed})
	s.wantAcceptance("bob@a.example", anna)
	s.wantAcceptance("anna@b.example", Acceptance{})
	s.wantAcceptance("Anna+tag@a.example", Acceptance{Known: true, Last: anna.Last, LastAt: anna.LastAt})

	s.Advance(AcceptedTTL + acceptedRefresh)
	s.wantAcceptance("anna@a.example", anna)
	s.mustApply(func(txn *Txn) error { return txn.DeleteQueue(jansen) })
	s.wantAcceptance("anna@a.example", Acceptance{})
}

func TestTheStartOfAGracePeriodIsStored(t *testing.T) {
	s := newScenario(t)
	unknown := RecipientResult{Address: "anna@a.example", Status: Deferred, StartsGrace: true}
	if at := s.unknownSince(s.settleAs(13, unknown)); at != 0 {
		t.Errorf("protocol version 13 stored %v", at)
	}
	bounced, queued := s.settleAs(14, unknown), s.settleAs(14, unknown)
	if at := s.unknownSince(queued); at != s.now {
		t.Errorf("stored %v, want %v", at, s.now)
	}
	s.rejectRecipients(bounced, unknown.Address)
	if s.requeue(bounced); s.unknownSince(bounced) != 0 {
		t.Error("a requeued message keeps its expired grace period")
	}
	removed := s.settleAs(14, unknown)
	mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
		txn.TrashBounced = true
		return Act{Action: ActRemove, Items: []Item{{Queue: jansen, ID: removed}}, By: "op"}.Apply(txn)
	})
	if s.requeue(removed); s.unknownSince(removed) != 0 {
		t.Error("a removed and requeued message keeps its grace period")
	}
}
