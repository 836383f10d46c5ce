package spool

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

// late gives what has waited for four hours, and tells the senders.
func (s *story) late() (found []mail.ID, told int) {
	s.Helper()
	var c Overdue
	var err error
	for m := range s.reader().Overdue(s.now, 4*time.Hour, &err) {
		found = append(found, m.ID)
		c.Tell = append(c.Tell, Item{Queue: m.Queue, ID: m.ID})
	}
	if err != nil {
		s.Fatalf("%v", err)
	}
	if len(c.Tell) > 0 {
		told = make1(s.bench, func(m *Moves) (int, error) { return c.Apply(m) })
	}
	return found, told
}

// R14: who writes to a server that does not answer hears of it after some hours, and once.
func TestASenderHearsOnceThatHisMailIsLate(t *testing.T) {
	s := newStory(t)
	id := s.MailTo(world)
	s.Mail("jansen") // customers' mail may wait
	s.Unreachable(world)
	s.Wait(3 * time.Hour)
	young := s.MailTo(world)
	s.Wait(50 * time.Minute)
	if found, _ := s.late(); len(found) != 0 {
		t.Errorf("after less than four hours %v are late", found)
	}
	s.Wait(10 * time.Minute)
	s.Unreachable(world)
	if found, told := s.late(); !slices.Equal(found, []mail.ID{id}) || told != 1 {
		t.Fatalf("%v are late, the senders of %d are told", found, told)
	}
	owed := s.owed()
	if len(owed) != 1 || len(owed[0].To) != 1 {
		t.Fatalf("owed is %+v", owed)
	}
	to, sent := owed[0].To[0], s.now.Add(-4*time.Hour)
	if to.Action != NotifyDelayed || to.Reply.Text != "words" || to.Last != s.now || to.Until != sent.Add(s.set.OutLife) {
		t.Errorf("he hears %+v", to)
	}
	if found, _ := s.late(); len(found) != 0 {
		t.Errorf("%v are late once more", found)
	}
	if n := s.queue(world).Messages; n != 2 {
		t.Errorf("%d messages wait; both must", n)
	}
	s.Wait(3 * time.Hour)
	if found, _ := s.late(); !slices.Equal(found, []mail.ID{young}) {
		t.Errorf("%v are late; it is the turn of %v", found, young)
	}
}

// Who does not want to hear of it, who cannot, and whose mail is held by somebody here.
func TestNewsOfADelayGoesOnlyToWhoWantsIt(t *testing.T) {
	s := newStory(t)
	send := func(from mail.Address, by *Sender, wants ...mail.Notify) mail.ID {
		e := Enqueue{Envelope: mail.Envelope{From: from}, Size: 4, Targets: []Target{{Queue: world}}}
		for i, n := range wants {
			e.Targets[0].To = append(e.Targets[0].To, mail.Recipient{Address: mail.Address(strings.Repeat("r", i+1) + "@example.org"), Notify: n})
		}
		return make1(s.bench, func(m *Moves) (Enqueued, error) {
			return m.Arrive(Arrive{Enqueue: e, Copies: []Copy{{Sender: by}}}, []byte("text"))
		}).ID
	}
	send("", nil, 0)
	send("els@example.net", nil, mail.NotifyNever)
	send("els@example.net", nil, mail.NotifyFailure)
	send("els@example.net", &Sender{Login: "jansen", Passed: true}, 0)
	held := send("els@example.net", nil, 0)
	make1(s.bench, func(m *Moves) (Acted, error) {
		return Act{Action: ActHold, Items: []Item{{Queue: world, ID: held}}, By: "op"}.Apply(m)
	})
	one := send("els@example.net", &Sender{Login: "jansen"}, mail.NotifyFailure, mail.NotifyDelay, 0)
	s.Wait(5 * time.Hour)
	found, told := s.late()
	if !slices.Equal(found, []mail.ID{one}) || told != 1 {
		t.Fatalf("%v are late, the senders of %d are told; want %v", found, told, one)
	}
	if to := s.owed()[0].To; len(to) != 2 || to[0].Address != "rr@example.org" || to[1].Address != "rrr@example.org" {
		t.Errorf("he hears of %+v", to)
	}
}

// What has left between the look and the command is not spoken of.
func TestNewsOfADelayComesTooLateForMailThatHasLeft(t *testing.T) {
	s := newStory(t)
	id := s.MailTo(world)
	s.Start(world, CauseTimer)
	_, last := s.Send(world)
	s.End(world, OutcomeDone, func(f *Finish) { f.Sent, f.SeenTo = 1, last })
	for _, c := range []Overdue{{Tell: []Item{{Queue: world, ID: id}}}, {Quiet: []Item{{Queue: world, ID: id}}}} {
		if n := make1(s.bench, func(m *Moves) (int, error) { return c.Apply(m) }); n != 0 || len(s.owed()) != 0 {
			t.Errorf("%d are told", n)
		}
	}
}

// The release before knows no such news: it would send it as a failure.
func TestNewsOfADelayIsForgottenOnTheWayBack(t *testing.T) {
	s := newStory(t)
	s.MailTo(world)
	s.Wait(5 * time.Hour)
	s.late()
	s.Wait(s.set.OutLife)
	make1(s.bench, func(m *Moves) (Expired, error) { return Expire{Limit: 10}.Apply(m) })
	if n := make1(s.bench, func(m *Moves) (int, error) { return ForgetOverdue(m, 100) }); n != 1 {
		t.Errorf("%d are forgotten", n)
	}
	if owed := s.owed(); len(owed) != 1 || owed[0].To[0].Action != NotifyFailed {
		t.Errorf("owed is %+v", owed)
	}
}

// Nobody's news hangs on a damaged row, in his queue or in the one before.
func TestADamagedMessageHidesNoOtherThatIsLate(t *testing.T) {
	b := newBench(t)
	defer b.close()
	s := &story{bench: b}
	const other = QueueName("out/other.example")
	broken, late := s.MailTo(world), []mail.ID{s.MailTo(world), s.MailTo(other)}
	s.must(func(m *Moves) error { return m.Tx.Set(messageKey(world, broken), []byte("damaged")) })
	s.Wait(5 * time.Hour)
	if found, told := s.late(); !slices.Equal(found, late) || told != 2 {
		t.Errorf("%v are late, and the senders of %d are told; want %v", found, told, late)
	}
}
