package spool

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// mailFor brings one message for several recipients of jansen.
func (s *story) mailFor(to ...mail.Address) mail.ID {
	s.Helper()
	t := Target{Queue: jansen}
	for _, a := range to {
		t.To = append(t.To, mail.Recipient{Address: a})
	}
	return make1(s.bench, func(m *Moves) (Enqueued, error) {
		return m.Enqueue(Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 10, Targets: []Target{t}}, make([]byte, 10))
	}).ID
}

// refuse makes an attempt in which the server refuses some recipients of a message.
func (s *story) refuse(id mail.ID, to ...mail.Address) {
	s.Helper()
	s.Start(jansen, CauseNew)
	r := Result{ID: id, Remote: "mail.jansen.example"}
	for _, a := range to {
		r.To = append(r.To, RecipientResult{Address: a, Fate: Failed, Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user"}})
	}
	make1(s.bench, func(m *Moves) (Settled, error) {
		return Return{Queue: jansen, Session: s.session, Results: []Result{r}}.Apply(m)
	})
	s.End(jansen, OutcomeDone)
}

func (s *story) requeue(id mail.ID) Acted {
	s.Helper()
	return make1(s.bench, func(m *Moves) (Acted, error) {
		return Act{Action: ActRequeue, Items: []Item{{jansen, id}}, By: "op"}.Apply(m)
	})
}

func (s *story) owed() []Owed {
	s.Helper()
	o, err := s.reader().Owed(OwedKey{}, 100)
	if err != nil {
		s.Fatalf("owed: %v", err)
	}
	return o
}

func (s *story) trash() (out []Removed) {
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

func TestReturnedMailThatComesBackInTimeIsNotBounced(t *testing.T) {
	s := newStory(t)
	id := s.mailFor("anna@x.example", "piet@x.example")
	s.refuse(id, "anna@x.example", "piet@x.example")
	if r := s.trash(); len(r) != 1 || r[0].Reason != "550 5.1.1 no such user" || r[0].By != "mail.jansen.example" || len(s.owed()) != 1 {
		t.Fatalf("%+v, owed %+v", r, s.owed())
	}
	if got := s.requeue(id); got.Done != 1 || len(s.owed()) != 0 || len(s.trash()) != 0 {
		t.Fatalf("%+v; owed %+v", got, s.owed())
	}
	s.WantNext(jansen, 0, CauseOperator)
	s.refuse(id, "anna@x.example") // in earnest
	if o := s.owed(); len(o) != 1 || len(o[0].To) != 1 {
		t.Fatalf("the sender was never told, and is not: %+v", o)
	}
	if s.Online("jansen") != 1 {
		t.Fatal("the rest was not delivered")
	}
}

func TestNobodyIsToldTwiceThatTheSameMailFailed(t *testing.T) {
	s := newStory(t)
	id := s.mailFor("anna@x.example")
	s.refuse(id, "anna@x.example")
	s.must(func(m *Moves) error { return Waive{Key: s.owed()[0].Key}.Apply(m) }) // or a notification was queued
	s.requeue(id)
	s.refuse(id, "anna@x.example")
	if o := s.owed(); len(o) != 0 || len(s.trash()) != 1 {
		t.Fatalf("owed again: %+v", o)
	}
	if s.requeue(id); s.Online("jansen") != 1 {
		t.Fatal("it was not delivered in the end")
	}
}

func TestAPartThatWasReturnedComesBackToTheRest(t *testing.T) {
	s := newStory(t)
	id := s.mailFor("anna@x.example", "piet@x.example", "jan@x.example")
	s.refuse(id, "anna@x.example")
	s.refuse(id, "piet@x.example")
	if r := s.trash(); len(r) != 1 || len(r[0].Message.To) != 2 {
		t.Fatalf("%+v", r)
	}
	s.requeue(id)
	if m, _, err := s.reader().Message(jansen, id); err != nil || len(m.To) != 3 {
		t.Fatalf("%+v, %v", m, err)
	}
	if len(s.owed()) != 0 {
		t.Fatalf("owed: %+v", s.owed())
	}
}

// Builds before this one put removed mail by its ID. It is found, comes back and ends.
func TestTheTrashOfOlderBuildsIsTheSameTrash(t *testing.T) {
	s := newStory(t)
	var ids []mail.ID
	for i := range 6 {
		id := s.mailFor("anna@x.example")
		ids = append(ids, id)
		a := Act{Action: ActRemove, Items: []Item{{jansen, id}}, By: "op"}
		if i%2 == 0 {
			make1(s.bench, func(m *Moves) (Acted, error) { return a.Apply(m) })
		} else {
			make1(s.bench, func(m *Moves) (Acted, error) { return TakeOut(a).Apply(m) })
		}
	}
	paged := func(next func(last Removed) (Removed, bool)) (got []mail.ID) {
		for r, ok := next(Removed{}); ok && len(got) < 10; r, ok = next(r) {
			got = append(got, r.Message.ID)
		}
		return got
	}
	var err error
	all := paged(func(last Removed) (Removed, bool) {
		for r := range s.reader().Trash(last.item(), &err) {
			return r, true
		}
		return Removed{}, false
	})
	of := paged(func(last Removed) (Removed, bool) {
		for r := range s.reader().TrashOf(jansen, last.Message.ID, &err) {
			return r, true
		}
		return Removed{}, false
	})
	slices.Sort(all)
	if err != nil || !slices.Equal(all, ids) || !slices.Equal(of, ids) {
		t.Fatalf("%v and %v instead of %v, %v", all, of, ids, err)
	}
	for _, id := range ids[:4] {
		if r, err := s.reader().RemovedByID(id); len(r) != 1 || err != nil {
			t.Fatalf("%v, %v", r, err)
		}
		if got := s.requeue(id); got.Done != 1 {
			t.Fatalf("%s does not come back: %+v", id, got)
		}
	}
	s.Wait(s.set.TrashLife + time.Second)
	if got := make1(s.bench, func(m *Moves) (Expired, error) { return Expire{Limit: 100}.Apply(m) }); got.Trash != 2 || len(s.trash()) != 0 {
		t.Fatalf("%+v", got)
	}
}

// Whatever happens to a message, its rows, room and body are in order (bench.check).
func TestRandomReturnsLeaveTheRowsInOrder(t *testing.T) {
	tier.NoRace(t)
	rapid.Check(t, func(t *rapid.T) {
		b := newBench(t)
		defer b.close()
		b.limits["jansen"] = 50
		s := &story{bench: b}
		people := []mail.Address{"a@x.example", "b@x.example", "c@x.example"}
		var ids []mail.ID
		for range rapid.IntRange(1, 25).Draw(t, "steps") {
			s.Wait(time.Duration(rapid.IntRange(0, 30).Draw(t, "hours")) * time.Hour)
			if len(ids) == 0 || rapid.IntRange(0, 5).Draw(t, "new") == 0 {
				ids = append(ids, s.mailFor(people...))
				continue
			}
			id := rapid.SampledFrom(ids).Draw(t, "id")
			switch what := rapid.IntRange(0, 6).Draw(t, "what"); what {
			case 0, 1:
				s.refuse(id, rapid.SampledFrom(people).Draw(t, "who"))
			case 2, 3, 4:
				a := Act{Action: []Action{ActRequeue, ActPurge, ActRequeue}[what-2], Items: []Item{{jansen, id}}, By: "op"}
				make1(b, func(m *Moves) (Acted, error) { return a.Apply(m) })
			case 5:
				a := TakeOut{Action: rapid.SampledFrom([]Action{ActRemove, ActBounce}).Draw(t, "act"), Items: []Item{{jansen, id}}, By: "op"}
				make1(b, func(m *Moves) (Acted, error) { return a.Apply(m) })
			case 6:
				make1(b, func(m *Moves) (Expired, error) { return Expire{Limit: 100}.Apply(m) })
			}
			b.check()
		}
	})
}
