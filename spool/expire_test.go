package spool

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

// attemptOnly records an attempt on q that has a result for one message.
func (s *scenario) attemptOnly(q QueueName, id mail.ID, r RecipientResult) {
	s.Helper()
	msg, _, _ := s.reader().Message(q, id)
	r.Address = msg.To[0].Address
	s.StartSession(q, CauseOperator)
	c := Settle{Queue: q, Session: s.session, Results: []Result{{ID: id, To: []RecipientResult{r}}}}
	sent := mustResult(s.fixture, c.Apply).Removed
	s.EndSession(q, OutcomeDone, func(f *Finish) { f.Sent = sent })
}

func TestUntriedOutboundMailExpiresOnlyAtADeadDestination(t *testing.T) {
	s := newScenario(t)
	untried := s.EnqueueTo(outboundQueue)
	s.attemptOnly(outboundQueue, s.EnqueueTo(outboundQueue), RecipientResult{Status: Deferred, Reply: mail.Reply{Code: 451}})
	s.Advance(s.settings.OutboundLifetime)
	s.attemptOnly(outboundQueue, s.EnqueueTo(outboundQueue), RecipientResult{Status: Sent})
	s.expireWithGrace()
	if _, ok, _ := s.reader().Message(outboundQueue, untried); !ok || s.queue(outboundQueue).Messages != 1 {
		t.Fatalf("want only the untried message: %+v", s.queue(outboundQueue))
	}
	s.Advance(expiryGrace)
	if s.expireWithGrace(); s.queue(outboundQueue).Messages != 0 {
		t.Error("the message outlasts a day without deliveries")
	}
}

func TestDSNQuotesNoReplyToAnotherMessage(t *testing.T) {
	for _, c := range []struct {
		outcome  Outcome
		reason   string
		isShared bool
	}{
		{OutcomeLost, "421 4.7.28 too much mail from news.example", false},
		{OutcomeFailed, "554 5.7.1 <anna@b.example>: no relaying", false},
		{OutcomeFailed, "the certificate has expired", true},
		{OutcomeFailed, "421 mx.example is busy", true},
	} {
		s := newScenario(t)
		cutOff, other := s.EnqueueTo(outboundQueue), s.EnqueueTo(outboundQueue)
		own := mail.Reply{Status: mail.Status{4, 4, 2}, Text: "421 not this one"}
		s.attemptOnly(outboundQueue, cutOff, RecipientResult{Status: Deferred, Reply: own, Deferral: Deferral{Interruptions: 1}})
		s.StartSession(outboundQueue, CauseOperator)
		s.EndSession(outboundQueue, c.outcome, func(f *Finish) { f.Reason, f.Banner = c.reason, "mx.example is busy" })
		mustResult(s.fixture, WarnDelayed{Warn: []Item{{Queue: outboundQueue, ID: cutOff}, {Queue: outboundQueue, ID: other}}}.Apply)
		s.Advance(s.settings.OutboundLifetime)
		s.expireWithGrace()
		var texts string
		for _, dsn := range s.pendingDSNs() {
			texts += dsn.To[0].Reply.Text + "\n"
		}
		if strings.Count(texts, own.Text) != 2 || strings.Contains(texts, c.reason) != c.isShared {
			t.Errorf("after %q, the DSNs say:\n%s", c.reason, texts)
		}
	}
}

func TestLifetimeWaitsForTheRetryOfRejectedMail(t *testing.T) {
	for _, goesOffline := range []bool{false, true} {
		s := newScenario(t)
		s.setLifetimes("example.com", Lifetimes{MaxAge: 24 * time.Hour})
		id := s.Enqueue("jansen")
		reject := func() {
			d := Deferral{At: s.now, History: RetryHistory{Backoffs: 1}}
			s.attemptOnly(agedQueue, id, RecipientResult{Status: Deferred, Reply: mail.Reply{Code: 550}, Deferral: d})
		}
		reject()
		for range 30 {
			s.Advance(time.Hour)
			s.StartSession(agedQueue, CauseNone)
			s.EndSession(agedQueue, OutcomeNothingSent)
			s.enforceLifetimes()
		}
		if s.queue(agedQueue).Messages != 1 {
			t.Fatal("the message expired on an old reply")
		}
		if goesOffline {
			s.offlineFor(time.Hour, 0)
			continue
		}
		reject()
		if s.enforceLifetimes(); s.queue(agedQueue).Messages != 0 {
			t.Error("the message outlasts a rejection after its lifetime")
		}
	}
}
