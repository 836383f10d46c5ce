package spool

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/mail"
)

func (s *story) ask(q QueueName, c Cause) Asked {
	s.Helper()
	return make1(s.bench, func(m *Moves) (Asked, error) { return Ask{Queue: q, Cause: c}.Apply(m) })
}

// B7, B19: who asks again too soon waits out the minute, and no longer.
func TestACustomerWhoAsksForHisMailStartsOneAttemptAMinute(t *testing.T) {
	s := newStory(t)
	if got := s.ask(jansen, CauseETRN); got.Denial != Empty {
		t.Errorf("without mail he hears %+v", got)
	}
	s.Mail("jansen")
	s.Offline("jansen")
	s.Wait(5 * time.Minute)
	if got := s.ask(jansen, CauseETRN); got.Joined || got.Messages != 1 {
		t.Errorf("the first time he hears %+v", got)
	}
	s.WantNext(jansen, 0, CauseETRN)

	s.Start(jansen, CauseETRN)
	s.End(jansen, OutcomeFailed, func(f *Finish) { f.Cause = CauseETRN })
	s.WantNext(jansen, 20*time.Minute, CauseTimer)
	s.Wait(20 * time.Second) // his server has come up now
	for range 3 {
		if got := s.ask(jansen, CauseWakeup); !got.Joined {
			t.Errorf("within the minute he hears %+v", got)
		}
		s.WantNext(jansen, 40*time.Second, CauseWakeup)
	}
	s.Wait(40 * time.Second)
	if s.Online("jansen") != 1 {
		t.Error("the message was not handed over")
	}
}

func TestALoginIsNotHeldUpByWhoAsked(t *testing.T) {
	s := newStory(t)
	s.Mail("jansen")
	s.ask(jansen, CauseETRN)
	s.Start(jansen, CauseETRN)
	s.End(jansen, OutcomeFailed, func(f *Finish) { f.Cause = CauseETRN })
	s.ask(jansen, CauseETRN)
	s.Login("jansen")
	s.WantNext(jansen, 0, CauseLogin)
}

// B20: a session at work makes room for the connection that the customer has made.
func TestACustomersOwnConnectionTakesTheQueueOver(t *testing.T) {
	s := newStory(t)
	takeOver := func(quiet mail.Time) ClaimResult {
		return make1(s.bench, func(m *Moves) (ClaimResult, error) {
			return TakeOver{Queue: jansen, Node: "n2", Life: 5 * time.Minute, Quiet: quiet}.Apply(m)
		})
	}
	stops := func() bool {
		all := s.effects
		s.effects = nil
		return slices.ContainsFunc(all, func(e Effect) bool { return e.Kind == EffectStop && e.Queue == jansen })
	}
	s.Mail("jansen")
	s.Start(jansen, CauseLogin)
	stops()
	first := takeOver(0)
	if first.Denial != Taken || !stops() {
		t.Fatalf("while a session is at work he hears %+v, or it was not asked to end", first)
	}
	s.Wait(time.Second)
	s.End(jansen, OutcomeNothing)
	if d := s.Start(jansen, CauseNew); d != Held {
		t.Errorf("another session began in between: %d", d)
	}
	if got := takeOver(0); got.Denial != Held {
		t.Errorf("who has not waited for it hears %+v", got)
	}
	got := takeOver(first.Until)
	if got.Denial != Granted || got.Cause != CauseATRN {
		t.Fatalf("he hears %+v", got)
	}
	if again := takeOver(0); again.Denial != Taken || stops() {
		t.Errorf("a second connection of his hears %+v, or ends the first", again)
	}
}

// The queue is not lost if the customer has gone when it is free.
func TestAQueueThatNobodyTookOverIsTriedAgain(t *testing.T) {
	s := newStory(t)
	s.Mail("jansen")
	s.Start(jansen, CauseNew)
	make1(s.bench, func(m *Moves) (ClaimResult, error) {
		return TakeOver{Queue: jansen, Node: "n2", Life: 5 * time.Minute}.Apply(m)
	})
	s.End(jansen, OutcomeNothing)
	s.WantNext(jansen, 10*time.Second, CauseTimer)
}
