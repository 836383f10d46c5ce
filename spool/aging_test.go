package spool

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

const agedQueue QueueName = "account/jansen"

func (s *story) setAges(d mail.Domain, a Ages) {
	s.Helper()
	s.must(func(m *Moves) error {
		_, _, err := SetAges{Domain: d, Ages: a}.Apply(m, agedQueue, 1)
		return err
	})
}

// ageTurn does what the leader does.
func (s *story) ageTurn() {
	s.Helper()
	var c Age
	var err error
	for m := range s.reader().Aging(s.now, &err) {
		it := Item{Queue: m.Queue, ID: m.ID}
		c.Look, c.Tell, c.Return = append(c.Look, m.Queue), append(c.Tell, it), append(c.Return, it) // the command must know better
	}
	if err != nil {
		s.Fatalf("%v", err)
	}
	if c.Len() > 0 {
		make1(s.bench, func(m *Moves) (Aged, error) { return c.Apply(m, func(*DomainAges) (bool, error) { return true, nil }) })
	}
}

// offlineFor lets time pass in which jansen's server is tried, as far as that is allowed, and not reached.
func (s *story) offlineFor(d time.Duration, waits int64) {
	s.Helper()
	for end := s.now.Add(d); s.now < end; s.Wait(30 * time.Minute) {
		if s.Start(agedQueue, CauseNone) == Granted {
			s.End(agedQueue, OutcomeFailed)
		}
		s.ageTurn()
	}
	if n := s.queue(agedQueue).Messages; n != waits {
		s.Fatalf("%d messages wait after %s; it must be %d", n, d, waits)
	}
}

func TestOnlyTheRecipientsOfADomainWithAgesAreToldOfAndReturned(t *testing.T) {
	s := newStory(t)
	s.setAges("a.example", Ages{DelayAfter: 4 * time.Hour, MaxAge: 48 * time.Hour})
	id, sent := s.mailFor("x@a.example", "y@b.example"), s.now
	if s.offlineFor(4*time.Hour, 1); len(s.owed()) != 0 {
		t.Fatalf("too early: %+v", s.owed())
	}
	s.offlineFor(44*time.Hour, 1)
	owed := s.owed()
	if len(owed) != 1 || len(owed[0].To) != 1 || owed[0].To[0].Action != NotifyDelayed || owed[0].To[0].Until != sent.Add(48*time.Hour) ||
		owed[0].To[0].Reply.Text != "the recipient's mail server is unreachable" {
		t.Fatalf("after two days the sender is owed %+v", owed)
	}
	s.offlineFor(30*time.Minute, 1)
	if owed = s.owed(); len(owed) != 2 || len(owed[1].To) != 1 || owed[1].To[0].Address != "x@a.example" ||
		!strings.HasPrefix(owed[1].To[0].Reply.String(), "451 4.4.7 mail for a.example expires after 2d") {
		t.Fatalf("then he is owed %+v", owed)
	}
	if msg, _, _ := s.reader().Message(agedQueue, id); len(msg.To) != 1 || msg.To[0].Address != "y@b.example" {
		t.Errorf("it still waits for %+v", msg.To)
	}
	if back := s.requeue(id); back.Done != 1 {
		t.Errorf("it cannot be brought back: %+v", back)
	}
}

func TestOldMailHasADayOfAttemptsAfterWhateverKeptItFromThem(t *testing.T) {
	tier.NoRace(t)
	const week = 7 * 24 * time.Hour
	do := func(s *story, move func(*Moves) error) {
		make1(s.bench, func(m *Moves) (bool, error) { return true, move(m) })
	}
	for name, pause := range map[string]func(*story, mail.ID){
		"no node runs, or the clock leaps": func(s *story, _ mail.ID) { s.Wait(week) },
		"nobody tries it": func(s *story, _ mail.ID) {
			for range 100 {
				s.Wait(30 * time.Minute)
				s.ageTurn()
			}
		},
		"attempts fail by a fault of ours": func(s *story, _ mail.ID) {
			for range 100 {
				s.Start(agedQueue, CauseNone)
				s.End(agedQueue, OutcomeFailed, func(f *Finish) { f.Words = FaultQueue + ": input/output error" })
				s.ageTurn()
				s.Wait(30 * time.Minute)
			}
		},
		"its queue is held": func(s *story, _ mail.ID) {
			do(s, func(m *Moves) error {
				return HoldQueue{Queue: agedQueue, By: "op", Until: s.now.Add(week)}.Apply(m)
			})
			s.offlineFor(week, 1)
		},
		"delivery is suspended": func(s *story, _ mail.ID) {
			do(s, func(m *Moves) error { return Suspend{Scope: ScopeAll, By: "op", Until: s.now.Add(week)}.Apply(m) })
			s.offlineFor(week, 1)
		},
		"it is held": func(s *story, id mail.ID) {
			act := func(a Action) Act { return Act{Action: a, Items: []Item{{Queue: agedQueue, ID: id}}, By: "op"} }
			do(s, func(m *Moves) error { _, err := act(ActHold).Apply(m); return err })
			s.offlineFor(week, 1)
			do(s, func(m *Moves) error {
				m.Resumed = (*Moves).SpareAged
				_, err := Release(act(ActRelease)).Apply(m)
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStory(t)
			s.setAges("example.com", Ages{MaxAge: 24 * time.Hour})
			s.MailTo(MailboxQueue("jansen"))
			id := s.Mail("jansen")
			s.offlineFor(20*time.Hour, 1)
			pause(s, id)
			s.offlineFor(23*time.Hour, 1)
			s.offlineFor(2*time.Hour, 0)
			if s.queue(MailboxQueue("jansen")).Messages != 1 {
				t.Error("mail has left the mailbox")
			}
		})
	}
}

// nearlyOld is a queue with one message, which the next failed attempt returns.
func nearlyOld(t *testing.T) (*story, mail.ID) {
	s := newStory(t)
	s.setAges("a.example", Ages{MaxAge: 24 * time.Hour})
	id := s.mailFor("x@a.example")
	s.offlineFor(24*time.Hour, 1)
	return s, id
}

// One route is dead. The other's server is back, and the session ends before it has got everything.
func TestOldMailStaysWhileItsQueueDrains(t *testing.T) {
	s, _ := nearlyOld(t)
	s.Start(agedQueue, CauseNone)
	s.End(agedQueue, OutcomeFailed, func(f *Finish) { f.Sent = 500 })
	s.ageTurn()
	s.offlineFor(time.Hour, 1)
	s.offlineFor(time.Hour, 0)
}

func TestASessionThatIsNeverHeardOfAgainReturnsNothing(t *testing.T) {
	s, _ := nearlyOld(t)
	s.Start(agedQueue, CauseNone)
	s.Wait(10 * time.Minute)
	if s.ageTurn(); s.queue(agedQueue).Messages != 1 {
		t.Error("it has gone back")
	}
}

func TestMailThatWeCannotReadIsNeitherReturnedNorToldOf(t *testing.T) {
	s, id := nearlyOld(t)
	s.setAges("a.example", Ages{DelayAfter: time.Hour, MaxAge: 24 * time.Hour})
	s.Start(agedQueue, CauseNone)
	s.End(agedQueue, OutcomeDone, func(f *Finish) {
		f.Results = []Result{{ID: id, To: []RecipientResult{{Address: "x@a.example", Fate: Deferred,
			Reply: mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: FaultBody + ": /var/spool/7: input/output error"}}}}}
	})
	if s.ageTurn(); s.queue(agedQueue).Messages != 1 || len(s.owed()) != 0 {
		t.Errorf("its sender is owed %+v", s.owed())
	}
}
