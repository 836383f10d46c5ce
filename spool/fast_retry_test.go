package spool

import (
	"testing"
	"time"

	"bsmtpd/mail"
)

// tryDue advances the clock to the next attempt for jansen, lets that attempt fail, and returns its cause.
func (s *scenario) tryDue() Cause {
	s.Helper()
	q := s.queue(jansen)
	s.Advance(max(0, q.Next.Sub(s.now)))
	s.StartSession(jansen, CauseNone)
	s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Cause = q.Cause })
	return q.Cause
}

func (s *scenario) comeOnline() {
	s.Helper()
	s.offlineSince = 0
	s.mustApply(func(txn *Txn) error { _, _, err := txn.LoginTrigger(jansen); return err })
}

func (s *scenario) goOffline() {
	s.Helper()
	s.offlineSince = s.now
	s.mustApply(func(txn *Txn) error { return txn.PauseFastRetries(jansen) })
}

// Each sign of life starts a series of retries that ends at the retry interval (guarantee B31).
func TestFastRetriesDoubleUpToTheRetryInterval(t *testing.T) {
	for name, sign := range map[string]func(*scenario){
		"login":    (*scenario).comeOnline,
		"delivery": func(s *scenario) { s.AttemptOnline("jansen"); s.Advance(time.Hour); s.Enqueue("jansen") },
		"ETRN":     func(s *scenario) { mustResult(s.fixture, RequestDelivery{Queue: jansen, Cause: CauseETRN}.Apply) },
	} {
		t.Run(name, func(t *testing.T) {
			withBothSchedulers(t, func(s *scenario) {
				s.Enqueue("jansen")
				for range 10 {
					s.tryDue()
					s.WantNext(jansen, 20*time.Minute, CauseTimer)
				}
				sign(s)
				for delay := 5 * time.Second; delay < 20*time.Minute; delay *= 2 {
					s.tryDue()
					s.Enqueue("jansen")
					s.WantNext(jansen, delay, CauseFastRetry)
				}
				s.tryDue()
				s.WantNext(jansen, 20*time.Minute, CauseTimer)
			})
		})
	}
}

func TestAStopPausesFastRetriesAndADebouncedLoginResumesThem(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		s.comeOnline()
		s.tryDue()
		s.Advance(time.Second)
		s.goOffline()
		s.WantNext(jansen, 20*time.Minute-time.Second, CauseTimer)
		s.Advance(10 * time.Minute)
		s.comeOnline()
		s.WantNext(jansen, 0, CauseFastRetry)
		s.tryDue()
		s.goOffline()
		s.comeOnline()
		s.WantNext(jansen, 10*time.Second, CauseFastRetry) // flapping neither restarts nor shortens the series

		s.Advance(10 * time.Second)
		s.StartSession(jansen, CauseNone)
		s.goOffline()
		s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Cause = CauseFastRetry })
		s.WantNext(jansen, 20*time.Minute, CauseTimer)
	})
}

func TestADeliveryStartsFastRetriesAlthoughTheCustomerIsReportedOffline(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.goOffline()
		s.Advance(time.Hour)
		s.Enqueue("jansen")
		s.StartSession(jansen, CauseNone)
		s.SettleAllSent(jansen)
		s.Enqueue("jansen")
		s.EndSession(jansen, OutcomeLost, func(f *Finish) { f.Sent = 1 })
		s.WantNext(jansen, 5*time.Second, CauseFastRetry)
		s.tryDue()
		s.WantNext(jansen, 10*time.Second, CauseFastRetry)
	})
}

func TestOperatorAttemptsDoNotUseUpFastRetries(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		s.comeOnline()
		for range 10 {
			s.AttemptOffline("jansen")
		}
		s.WantNext(jansen, 5*time.Second, CauseFastRetry)
	})
}

func TestFastRetriesCountNoAttempt(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		id := s.Enqueue("jansen")
		s.comeOnline()
		s.tryDue()
		s.Advance(5 * time.Second)
		s.StartSession(jansen, CauseNone)
		msg, _, _ := s.reader().Message(jansen, id)
		s.EndSession(jansen, OutcomeLost, func(f *Finish) {
			f.Cause = CauseFastRetry
			f.Results = []Result{{ID: id, IsExtra: true, To: []RecipientResult{{Address: msg.To[0].Address, Status: Deferred, Reply: mail.Reply{Code: 451}}}}}
		})
		if msg, _, _ = s.reader().Message(jansen, id); msg.Attempts != 0 || msg.To[0].LastReply.Code != 451 {
			s.Errorf("the message has %d attempts and the reply %v", msg.Attempts, msg.To[0].LastReply)
		}
	})
}

func TestFastRetriesEndAtAServerThatRejectsEverything(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		s.mustApply(SetProblem{Queue: jansen, Rejection: &Rejection{Reply: mail.Reply{Code: 535}}}.Apply)
		s.comeOnline()
		s.tryDue()
		s.WantNext(jansen, 5*time.Second, CauseFastRetry) // the server may have been repaired
		s.StartSession(jansen, CauseNone)
		s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Banner = "220 ready" })
		s.WantNext(jansen, 20*time.Minute, CauseTimer)
	})
}

func TestAFailedFastRetryDoesNotExpireMail(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.setLifetimes("a.example", Lifetimes{MaxAge: 48 * time.Hour})
		s.enqueueFor("x@a.example")
		s.offlineFor(47*time.Hour+30*time.Minute, 1)
		s.Advance(29 * time.Minute)
		s.comeOnline()
		for s.tryDue() != CauseTimer {
			if s.enforceLifetimes(); s.queue(jansen).Messages != 1 {
				s.Fatalf("the message expired after a fast retry")
			}
		}
		if s.enforceLifetimes(); s.queue(jansen).Messages != 0 {
			s.Errorf("the message did not expire after a regular attempt")
		}
	})
}
