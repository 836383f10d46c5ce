package spool

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// enqueueFor adds one message with the given recipients to the queue jansen.
func (s *scenario) enqueueFor(to ...mail.Address) mail.ID {
	s.Helper()
	t := Target{Queue: jansen}
	for _, a := range to {
		t.To = append(t.To, mail.Recipient{Address: a})
	}
	return mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) {
		return txn.Enqueue(Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 10, Targets: []Target{t}}, make([]byte, 10))
	}).ID
}

// rejectRecipients simulates an attempt in which the server permanently rejects some recipients of a message.
func (s *scenario) rejectRecipients(id mail.ID, to ...mail.Address) {
	s.Helper()
	s.StartSession(jansen, CauseNew)
	r := Result{ID: id, Remote: "mail.jansen.example"}
	for _, a := range to {
		r.To = append(r.To, RecipientResult{Address: a, Status: Failed, Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user"}})
	}
	mustResult(s.fixture, func(txn *Txn) (SettleResult, error) {
		return SettleWithTrash{Queue: jansen, Session: s.session, Results: []Result{r}}.Apply(txn)
	})
	s.EndSession(jansen, OutcomeDone)
}

func (s *scenario) requeue(id mail.ID) ActResult {
	s.Helper()
	return mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
		return Act{Action: ActRequeue, Items: []Item{{jansen, id}}, By: "op"}.Apply(txn)
	})
}

func (s *scenario) pendingDSNs() []PendingDSN {
	s.Helper()
	dsns, err := s.reader().PendingDSNs(DSNKey{}, 100)
	if err != nil {
		s.Fatalf("pending DSNs: %v", err)
	}
	return dsns
}

func (s *scenario) trash() (out []TrashEntry) {
	s.Helper()
	var err error
	for r := range s.reader().Trash(Item{}, &err) {
		out = append(out, r)
	}
	if err != nil {
		s.Fatalf("trash: %v", err)
	}
	return out
}

func TestRequeueCancelsPendingDSN(t *testing.T) {
	s := newScenario(t)
	id := s.enqueueFor("anna@x.example", "piet@x.example")
	s.rejectRecipients(id, "anna@x.example", "piet@x.example")
	if r := s.trash(); len(r) != 1 || r[0].Reason != "550 5.1.1 no such user" || r[0].By != "mail.jansen.example" || len(s.pendingDSNs()) != 1 {
		t.Fatalf("%+v, pending DSNs %+v", r, s.pendingDSNs())
	}
	if got := s.requeue(id); got.Done != 1 || len(s.pendingDSNs()) != 0 || len(s.trash()) != 0 {
		t.Fatalf("%+v; pending DSNs %+v", got, s.pendingDSNs())
	}
	s.WantNext(jansen, 0, CauseOperator)
	s.rejectRecipients(id, "anna@x.example") // this bounce is not canceled
	if dsns := s.pendingDSNs(); len(dsns) != 1 || len(dsns[0].To) != 1 {
		t.Fatalf("want one pending DSN for one recipient, since the first was canceled: %+v", dsns)
	}
	if s.AttemptOnline("jansen") != 1 {
		t.Fatal("the rest was not delivered")
	}
}

func TestFailureDSNIsSentOnce(t *testing.T) {
	s := newScenario(t)
	id := s.enqueueFor("anna@x.example")
	s.rejectRecipients(id, "anna@x.example")
	s.mustApply(func(txn *Txn) error { return DiscardDSN{Key: s.pendingDSNs()[0].Key}.Apply(txn) }) // has the same effect as sending the DSN
	s.requeue(id)
	s.rejectRecipients(id, "anna@x.example")
	if dsns := s.pendingDSNs(); len(dsns) != 0 || len(s.trash()) != 1 {
		t.Fatalf("duplicate pending DSNs: %+v", dsns)
	}
	if s.requeue(id); s.AttemptOnline("jansen") != 1 {
		t.Fatal("it was not delivered in the end")
	}
}

func TestRequeueMergesBouncedRecipients(t *testing.T) {
	s := newScenario(t)
	id := s.enqueueFor("anna@x.example", "piet@x.example", "jan@x.example")
	s.rejectRecipients(id, "anna@x.example")
	s.rejectRecipients(id, "piet@x.example")
	if r := s.trash(); len(r) != 1 || len(r[0].Message.To) != 2 {
		t.Fatalf("%+v", r)
	}
	s.requeue(id)
	if m, _, err := s.reader().Message(jansen, id); err != nil || len(m.To) != 3 {
		t.Fatalf("%+v, %v", m, err)
	}
	if len(s.pendingDSNs()) != 0 {
		t.Fatalf("pending DSNs: %+v", s.pendingDSNs())
	}
}

// Older builds key removed mail by its ID. Such entries can still be listed and requeued, and they expire.
func TestTheTrashOfOlderBuildsIsTheSameTrash(t *testing.T) {
	s := newScenario(t)
	var ids []mail.ID
	for i := range 6 {
		id := s.enqueueFor("anna@x.example")
		ids = append(ids, id)
		a := Act{Action: ActRemove, Items: []Item{{jansen, id}}, By: "op"}
		if i%2 == 0 {
			mustResult(s.fixture, func(txn *Txn) (ActResult, error) { return a.Apply(txn) })
		} else {
			mustResult(s.fixture, func(txn *Txn) (ActResult, error) { return ActWithTrash(a).Apply(txn) })
		}
	}
	paged := func(next func(last TrashEntry) (TrashEntry, bool)) (got []mail.ID) {
		for r, ok := next(TrashEntry{}); ok && len(got) < 10; r, ok = next(r) {
			got = append(got, r.Message.ID)
		}
		return got
	}
	var err error
	all := paged(func(last TrashEntry) (TrashEntry, bool) {
		for r := range s.reader().Trash(last.item(), &err) {
			return r, true
		}
		return TrashEntry{}, false
	})
	byQueue := paged(func(last TrashEntry) (TrashEntry, bool) {
		for r := range s.reader().QueueTrash(jansen, last.Message.ID, &err) {
			return r, true
		}
		return TrashEntry{}, false
	})
	slices.Sort(all)
	if err != nil || !slices.Equal(all, ids) || !slices.Equal(byQueue, ids) {
		t.Fatalf("%v and %v instead of %v, %v", all, byQueue, ids, err)
	}
	for _, id := range ids[:4] {
		if r, err := s.reader().TrashByID(id); len(r) != 1 || err != nil {
			t.Fatalf("%v, %v", r, err)
		}
		if got := s.requeue(id); got.Done != 1 {
			t.Fatalf("%s does not come back: %+v", id, got)
		}
	}
	s.Advance(s.settings.TrashRetention + time.Second)
	if got := mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 100}.Apply(txn) }); got.Trash != 2 || len(s.trash()) != 0 {
		t.Fatalf("%+v", got)
	}
}

// After any sequence of operations, the records, quota usage and bodies are consistent (fixture.checkInvariants).
func TestRandomBouncesKeepInvariants(t *testing.T) {
	tier.NoRace(t)
	rapid.Check(t, func(t *rapid.T) {
		fx := newFixture(t)
		defer fx.close()
		fx.limits["jansen"] = 50
		s := &scenario{fixture: fx}
		recipients := []mail.Address{"a@x.example", "b@x.example", "c@x.example"}
		var ids []mail.ID
		for range rapid.IntRange(1, 25).Draw(t, "steps") {
			s.Advance(time.Duration(rapid.IntRange(0, 30).Draw(t, "hours")) * time.Hour)
			if len(ids) == 0 || rapid.IntRange(0, 5).Draw(t, "new") == 0 {
				ids = append(ids, s.enqueueFor(recipients...))
				continue
			}
			id := rapid.SampledFrom(ids).Draw(t, "id")
			switch op := rapid.IntRange(0, 6).Draw(t, "what"); op {
			case 0, 1:
				s.rejectRecipients(id, rapid.SampledFrom(recipients).Draw(t, "who"))
			case 2, 3, 4:
				a := Act{Action: []Action{ActRequeue, ActPurge, ActRequeue}[op-2], Items: []Item{{jansen, id}}, By: "op"}
				mustResult(fx, func(txn *Txn) (ActResult, error) { return a.Apply(txn) })
			case 5:
				a := ActWithTrash{Action: rapid.SampledFrom([]Action{ActRemove, ActBounce}).Draw(t, "act"), Items: []Item{{jansen, id}}, By: "op"}
				mustResult(fx, func(txn *Txn) (ActResult, error) { return a.Apply(txn) })
			case 6:
				mustResult(fx, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 100}.Apply(txn) })
			}
			fx.checkInvariants()
		}
	})
}
