package spool

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

const agedQueue QueueName = "account/jansen"

func (s *scenario) setLifetimes(d mail.Domain, a Lifetimes) {
	s.Helper()
	s.mustApply(func(txn *Txn) error {
		_, _, err := SetLifetimes{Domain: d, Lifetimes: a}.Apply(txn, agedQueue, 1)
		return err
	})
}

// enforceLifetimes scans for aging messages and applies EnforceLifetimes, as the leader does.
func (s *scenario) enforceLifetimes() {
	s.Helper()
	var c EnforceLifetimes
	var err error
	for m := range s.reader().AgingMessages(s.now, &err) {
		it := Item{Queue: m.Queue, ID: m.ID}
		// the command must skip the items that do not qualify
		c.Check, c.Warn, c.Bounce = append(c.Check, m.Queue), append(c.Warn, it), append(c.Bounce, it)
	}
	if err != nil {
		s.Fatalf("%v", err)
	}
	if c.Len() > 0 {
		mustResult(s.fixture, func(m *Txn) (EnforceResult, error) {
			return c.Apply(m, func(*DomainLifetimes) (bool, error) { return true, nil })
		})
	}
}

// offlineFor advances the clock by d while every permitted attempt on agedQueue fails. It then checks the number of
// queued messages.
func (s *scenario) offlineFor(d time.Duration, wantQueued int64) {
	s.Helper()
	for end := s.now.Add(d); s.now < end; s.Advance(30 * time.Minute) {
		if s.StartSession(agedQueue, CauseNone) == Granted {
			s.EndSession(agedQueue, OutcomeFailed)
		}
		s.enforceLifetimes()
	}
	if n := s.queue(agedQueue).Messages; n != wantQueued {
		s.Fatalf("%d messages wait after %s; it must be %d", n, d, wantQueued)
	}
}

func TestLifetimesApplyOnlyToTheirDomain(t *testing.T) {
	s := newScenario(t)
	s.setLifetimes("a.example", Lifetimes{DelayAfter: 4 * time.Hour, MaxAge: 48 * time.Hour})
	id, sent := s.enqueueFor("x@a.example", "y@b.example"), s.now
	if s.offlineFor(4*time.Hour, 1); len(s.pendingDSNs()) != 0 {
		t.Fatalf("too early: %+v", s.pendingDSNs())
	}
	s.offlineFor(44*time.Hour, 1)
	dsns := s.pendingDSNs()
	if len(dsns) != 1 || len(dsns[0].To) != 1 || dsns[0].To[0].Action != NotifyDelayed || dsns[0].To[0].RetryUntil != sent.Add(48*time.Hour) ||
		dsns[0].To[0].Reply.Text != "the recipient's mail server is unreachable" {
		t.Fatalf("pending DSNs after two days: %+v", dsns)
	}
	s.offlineFor(30*time.Minute, 1)
	if dsns = s.pendingDSNs(); len(dsns) != 2 || len(dsns[1].To) != 1 || dsns[1].To[0].Address != "x@a.example" ||
		!strings.HasPrefix(dsns[1].To[0].Reply.String(), "451 4.4.7 mail for a.example expires after 2d") {
		t.Fatalf("pending DSNs afterward: %+v", dsns)
	}
	if msg, _, _ := s.reader().Message(agedQueue, id); len(msg.To) != 1 || msg.To[0].Address != "y@b.example" {
		t.Errorf("it still waits for %+v", msg.To)
	}
	if res := s.requeue(id); res.Done != 1 {
		t.Errorf("it cannot be brought back: %+v", res)
	}
}

func TestOldMailGetsGraceAfterInterruption(t *testing.T) {
	tier.NoRace(t)
	const week = 7 * 24 * time.Hour
	do := func(s *scenario, apply func(*Txn) error) {
		mustResult(s.fixture, func(txn *Txn) (bool, error) { return true, apply(txn) })
	}
	for name, pause := range map[string]func(*scenario, mail.ID){
		"no node runs, or the clock leaps": func(s *scenario, _ mail.ID) { s.Advance(week) },
		"never attempted": func(s *scenario, _ mail.ID) {
			for range 100 {
				s.Advance(30 * time.Minute)
				s.enforceLifetimes()
			}
		},
		"attempts fail by a fault of ours": func(s *scenario, _ mail.ID) {
			for range 100 {
				s.StartSession(agedQueue, CauseNone)
				s.EndSession(agedQueue, OutcomeFailed, func(f *Finish) { f.Reason = "the queue cannot be read: input/output error" })
				s.enforceLifetimes()
				s.Advance(30 * time.Minute)
			}
		},
		"its queue is held": func(s *scenario, _ mail.ID) {
			do(s, func(txn *Txn) error {
				return HoldQueue{Queue: agedQueue, By: "op", Until: s.now.Add(week)}.Apply(txn)
			})
			s.offlineFor(week, 1)
		},
		"delivery is suspended": func(s *scenario, _ mail.ID) {
			do(s, func(txn *Txn) error { return Suspend{Scope: ScopeAll, By: "op", Until: s.now.Add(week)}.Apply(txn) })
			s.offlineFor(week, 1)
		},
		"it is held": func(s *scenario, id mail.ID) {
			act := func(a Action) Act { return Act{Action: a, Items: []Item{{Queue: agedQueue, ID: id}}, By: "op"} }
			do(s, func(txn *Txn) error { _, err := act(ActHold).Apply(txn); return err })
			s.offlineFor(week, 1)
			do(s, func(txn *Txn) error {
				txn.OnResume = (*Txn).ExtendGrace
				_, err := Release(act(ActRelease)).Apply(txn)
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			s.setLifetimes("example.com", Lifetimes{MaxAge: 24 * time.Hour})
			s.EnqueueTo(MailboxQueue("jansen"))
			id := s.Enqueue("jansen")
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

// newNearlyExpired returns a scenario with one queued message, which bounces after the next failed attempt.
func newNearlyExpired(t *testing.T) (*scenario, mail.ID) {
	s := newScenario(t)
	s.setLifetimes("a.example", Lifetimes{MaxAge: 24 * time.Hour})
	id := s.enqueueFor("x@a.example")
	s.offlineFor(24*time.Hour, 1)
	return s, id
}

// One route is down. The other route's server is back up, but the session ends before it has delivered everything.
func TestOldMailStaysWhileItsQueueDrains(t *testing.T) {
	s, _ := newNearlyExpired(t)
	s.StartSession(agedQueue, CauseNone)
	s.EndSession(agedQueue, OutcomeFailed, func(f *Finish) { f.Sent = 500 })
	s.enforceLifetimes()
	s.offlineFor(expiryGrace, 1)
	s.offlineFor(time.Hour, 0)
}

func TestExpiredClaimBouncesNothing(t *testing.T) {
	s, _ := newNearlyExpired(t)
	s.StartSession(agedQueue, CauseNone)
	s.Advance(10 * time.Minute)
	if s.enforceLifetimes(); s.queue(agedQueue).Messages != 1 {
		t.Error("the message has bounced")
	}
}

func TestUnreadableMailGetsNoDSN(t *testing.T) {
	s, id := newNearlyExpired(t)
	s.setLifetimes("a.example", Lifetimes{DelayAfter: time.Hour, MaxAge: 24 * time.Hour})
	s.StartSession(agedQueue, CauseNone)
	s.EndSession(agedQueue, OutcomeDone, func(f *Finish) {
		f.Results = []Result{{ID: id, To: []RecipientResult{{Address: "x@a.example", Status: Deferred,
			Reply: mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the message cannot be read from the spool: /var/spool/7: input/output error"}}}}}
	})
	if s.enforceLifetimes(); s.queue(agedQueue).Messages != 1 || len(s.pendingDSNs()) != 0 {
		t.Errorf("pending DSNs: %+v", s.pendingDSNs())
	}
}
