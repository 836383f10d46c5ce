package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// settleAs queues a message for one recipient and settles it under a protocol version.
func (s *story) settleAs(protocol int, rr RecipientResult) mail.ID {
	s.Helper()
	id := s.mailFor(rr.Address)
	s.Start(jansen, CauseNew)
	make1(s.bench, func(m *Moves) (Settled, error) {
		m.Protocol = protocol
		return Settle{Queue: jansen, Session: s.session, Results: []Result{{ID: id, To: []RecipientResult{rr}}}}.Apply(m)
	})
	s.End(jansen, OutcomeDone)
	return id
}

func (s *story) wantAcceptance(to mail.Address, want Acceptance) {
	s.Helper()
	if got, err := s.reader().Acceptance(jansen, to, s.now); err != nil || got != want {
		s.Errorf("%s: got %+v, %v; want %+v", to, got, err, want)
	}
}

func (s *story) unknownSince(id mail.ID) mail.Time {
	s.Helper()
	m, ok, err := s.reader().Message(jansen, id)
	if err != nil || !ok {
		s.Fatalf("message %s is not queued: %v", id, err)
	}
	return m.To[0].UnknownSince
}

func TestAcceptedRecipientsAreRemembered(t *testing.T) {
	s := newStory(t)
	s.settleAs(13, RecipientResult{Address: "old@a.example", Fate: Sent})
	s.wantAcceptance("old@a.example", Acceptance{})

	s.settleAs(14, RecipientResult{Address: "anna@a.example", Fate: Sent})
	anna := Acceptance{Last: "anna@a.example", LastAt: s.now}
	s.Wait(time.Hour)
	s.settleAs(14, RecipientResult{Address: "postmaster@a.example", Fate: Sent})
	s.settleAs(14, RecipientResult{Address: "bob@a.example", Fate: Failed})
	s.wantAcceptance("bob@a.example", anna)
	s.wantAcceptance("anna@b.example", Acceptance{})
	s.wantAcceptance("Anna+tag@a.example", Acceptance{Known: true, Last: anna.Last, LastAt: anna.LastAt})

	s.Wait(AcceptedLife + acceptedRefresh)
	s.wantAcceptance("anna@a.example", anna)
	s.must(func(m *Moves) error { return m.Forget(jansen) })
	s.wantAcceptance("anna@a.example", Acceptance{})
}

func TestTheStartOfAGracePeriodIsStored(t *testing.T) {
	s := newStory(t)
	unknown := RecipientResult{Address: "anna@a.example", Fate: Deferred, StartsGrace: true}
	if at := s.unknownSince(s.settleAs(13, unknown)); at != 0 {
		t.Errorf("protocol version 13 stored %v", at)
	}
	bounced, queued := s.settleAs(14, unknown), s.settleAs(14, unknown)
	if at := s.unknownSince(queued); at != s.now {
		t.Errorf("stored %v, want %v", at, s.now)
	}
	s.refuse(bounced, unknown.Address)
	if s.requeue(bounced); s.unknownSince(bounced) != 0 {
		t.Error("a requeued message keeps its expired grace period")
	}
	removed := s.settleAs(14, unknown)
	make1(s.bench, func(m *Moves) (Acted, error) {
		m.Keeps = true
		return Act{Action: ActRemove, Items: []Item{{Queue: jansen, ID: removed}}, By: "op"}.Apply(m)
	})
	if s.requeue(removed); s.unknownSince(removed) != 0 {
		t.Error("a removed and requeued message keeps its grace period")
	}
	s.must(func(m *Moves) error { _, _, err := FormerCopies(m, Item{}, 10); return err })
	if s.unknownSince(queued) != 0 {
		t.Error("a downgrade leaves a field that older builds cannot decode")
	}
}

func TestResultsForOlderMembersStartNoGracePeriod(t *testing.T) {
	results := []Result{{To: []RecipientResult{{Fate: Deferred, StartsGrace: true}}}}
	older := Finish{Results: WithoutGrace(results), Tried: 1}
	if got := (Settle{Results: results}).Since(); got != 14 || older.Since() != 10 {
		t.Errorf("protocol versions %d and %d, want 14 and 10", got, older.Since())
	}
}
