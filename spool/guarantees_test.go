package spool

import (
	"slices"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	jansen        = QueueName("account/jansen")
	outboundQueue = QueueName("out/example.org")
)

// New mail is tried immediately while the server is reachable (guarantee B1).
func TestNewMailIsTriedAtOnce(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.WantNext(jansen, 0, CauseNew)
	if s.AttemptOnline("jansen") != 1 {
		t.Error("the message was not handed over")
	}
	s.WantNext(jansen, -1, CauseNone)
	s.Advance(time.Hour)
	s.Enqueue("jansen")
	s.WantNext(jansen, 0, CauseNew)
}

// Mail stays queued without expiry, in order of arrival (guarantee B2).
func TestMailForACustomerWhoIsAwayIsKeptForEverAndInOrder(t *testing.T) {
	s := newScenario(t)
	var want []mail.ID
	for range 50 {
		want = append(want, s.Enqueue("jansen"))
		s.Advance(month)
		if got := mustResult(s.fixture, func(m *Txn) (ExpireResult, error) { return Expire{Limit: 500}.Apply(m) }); got.Messages != 0 {
			t.Fatal("mail for a customer was given up for its age")
		}
	}
	s.AttemptOffline("jansen")
	var got []mail.ID
	var err error
	for m := range s.reader().Messages(jansen, 0, &err) {
		got = append(got, m.ID)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the queue holds %v, %v; want %v", got, err, want)
	}
}

// After a failure, new mail triggers an attempt with a backoff that grows to the retry interval (guarantee B30).
func TestNewMailRetriesAFailingQueueWithBackoff(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		for _, wait := range []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute, 4 * time.Minute, 8 * time.Minute, 16 * time.Minute} {
			s.AttemptOffline("jansen")
			s.WantNext(jansen, 20*time.Minute, CauseTimer)
			s.Advance(3 * time.Second)
			s.Enqueue("jansen")
			s.Enqueue("jansen")
			s.WantNext(jansen, wait-3*time.Second, CauseBackoff)
			s.Advance(wait - 3*time.Second)
		}
		s.AttemptOffline("jansen")
		s.Enqueue("jansen")
		s.WantNext(jansen, 20*time.Minute, CauseTimer)
	})
}

func TestMailThatArrivesDuringAFailedAttemptWaitsOnlyForTheBackoff(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		began := s.now
		claim := mustResult(s.fixture, Claim{Queue: jansen, Node: "n1", TTL: time.Minute, Cause: CauseNew}.Apply)
		s.Advance(10 * time.Second)
		s.Enqueue("jansen")
		mustResult(s.fixture, Finish{Queue: jansen, Session: claim.Session, Began: began, Cause: CauseNew, Outcome: OutcomeFailed}.Apply)
		s.WantNext(jansen, 20*time.Second, CauseBackoff)
	})
}

// The queue of an offline customer is retried every 20 minutes, even if new mail arrives in between (guarantee B3).
func TestAnAttemptRunsEveryTwentyMinutesWhileThereIsMail(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.offlineSince = s.now
		s.Enqueue("jansen")
		for range 10 {
			s.AttemptOffline("jansen")
			s.WantNext(jansen, 20*time.Minute, CauseTimer)
			s.Advance(7 * time.Minute)
			s.Enqueue("jansen") // new mail does not advance the retry of a failing queue
			s.WantNext(jansen, 13*time.Minute, CauseTimer)
			s.Advance(13 * time.Minute)
			due, err := s.reader().Due(s.now, 10)
			if err != nil || len(due) != 1 || due[0].Queue != jansen {
				s.Fatalf("due are %v, %v", due, err)
			}
		}
		s.AttemptOnline("jansen")
		s.WantNext(jansen, -1, CauseNone)
	})
}

func TestTwentyMinutesAreCountedFromTheBeginningOfTheAttempt(t *testing.T) {
	for _, c := range []struct {
		name  string
		took  time.Duration
		next  time.Duration
		cause Cause
		end   func(*Finish)
	}{
		{"a quick refusal", 0, 20 * time.Minute, CauseTimer, func(f *Finish) { f.Outcome = OutcomeFailed }},
		{"a connection lost after four minutes", 4 * time.Minute, 16 * time.Minute, CauseTimer, func(f *Finish) { f.Outcome = OutcomeLost }},
		{"one that took half an hour", 30 * time.Minute, 0, CauseTimer, func(f *Finish) { f.Outcome = OutcomeFailed }},
		{"deferred for five minutes by a server that answers", time.Minute, 5 * time.Minute, CauseTimer, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newScenario(t)
			id := s.Enqueue("jansen")
			s.StartSession(jansen, CauseTimer)
			began := s.now
			s.Advance(c.took)
			s.EndSession(jansen, OutcomeDone, func(f *Finish) {
				f.Began, f.LastSeenID = began, id
				if c.end != nil {
					c.end(f)
				} else {
					f.EarliestRetry = s.now.Add(5 * time.Minute)
				}
			})
			s.WantNext(jansen, c.next, c.cause)
		})
	}
}

// An attempt that was aborted locally reveals nothing about the remote server.
func TestInconclusiveAttemptKeepsFailureState(t *testing.T) {
	for _, o := range []Outcome{OutcomeNothingSent, OutcomeExpired} {
		s := newScenario(t)
		s.Enqueue("jansen")
		for range 2 {
			s.StartSession(jansen, CauseTimer)
			s.EndSession(jansen, OutcomeFailed, func(f *Finish) { f.Reason, f.LastSeenID = "no route to host", 1 })
		}
		s.StartSession(jansen, CauseOperator)
		s.EndSession(jansen, o, func(f *Finish) { f.LastSeenID = 1 })
		if q := s.queue(jansen); !q.Failing || q.Failures != 2 || q.LastReason != "no route to host" || q.LastOutcome != OutcomeFailed {
			t.Errorf("%s: %+v", o, q)
		}
		s.WantNext(jansen, 0, CauseNew) // the session did not read the message
		s.StartSession(jansen, CauseTimer)
		s.EndSession(jansen, OutcomeDone, func(f *Finish) { f.LastSeenID = 1 })
		if q := s.queue(jansen); q.Failing || q.Failures != 0 {
			t.Errorf("after a success: %+v", q)
		}
	}
}

// Guarantee B3 holds whatever a session reports. Neither a long deferral nor a wrong clock delays the retry.
func TestAccountRetryIsCappedAtTwentyMinutes(t *testing.T) {
	for name, change := range map[string]func(*scenario, *Finish){
		"every message deferred for a day": func(s *scenario, f *Finish) { f.EarliestRetry = s.now.Add(24 * time.Hour) },
		"a clock that is a day ahead, failed": func(s *scenario, f *Finish) {
			f.Began, f.Outcome = s.now.Add(24*time.Hour), OutcomeFailed
		},
		"a clock that is a day ahead, done": func(s *scenario, f *Finish) { f.Began = s.now.Add(24 * time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			s.Enqueue("jansen")
			s.StartSession(jansen, CauseTimer)
			s.EndSession(jansen, OutcomeDone, func(f *Finish) { change(s, f) })
			s.WantNext(jansen, 20*time.Minute, CauseTimer)
		})
	}
}

// A sweep makes all account queues due and repairs missing schedule records (guarantee B4).
func TestSweepSchedulesEveryQueue(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.Enqueue("devries")
	s.EnqueueTo(outboundQueue)
	s.AttemptOffline("jansen")
	s.AttemptOffline("devries")
	s.AttemptUnreachable(outboundQueue)
	s.mustApply(func(txn *Txn) error { // simulate a lost schedule record
		return txn.Tx.Delete(schedKey(s.queue(jansen).Next, jansen))
	})
	if n, err := s.reader().CountUnscheduled(); n != 1 || err != nil {
		t.Errorf("%d queues are said to have no next event, %v; want 1", n, err)
	}
	s.Advance(time.Minute)
	watch := mustResult(s.fixture, func(txn *Txn) (SweepResult, error) { return Sweep{Limit: 100, RepairOnly: true}.Apply(txn) })
	if watch.Repaired != 1 || watch.Due != 0 {
		t.Errorf("the watchdog did %+v, want one repair", watch)
	}
	s.WantNext(jansen, 0, CauseSweep)
	s.WantNext("account/devries", 19*time.Minute, CauseTimer)
	swept := mustResult(s.fixture, func(txn *Txn) (SweepResult, error) { return Sweep{Limit: 100}.Apply(txn) })
	if swept.Repaired != 0 || swept.Due != 1 || !s.hasDueEffect("account/devries") {
		t.Errorf("the sweep did %+v, want one queue made due", swept)
	}
	s.WantNext("account/devries", 0, CauseSweep)
	s.WantNext(outboundQueue, 4*time.Minute, CauseTimer) // outbound queues keep their backoff
	if at, err := s.reader().LastSweep(); at != s.now || err != nil {
		t.Errorf("the last sweep was at %d, %v", at, err)
	}
}

// Logins trigger at most one attempt in 20 minutes (guarantee B6).
func TestLoginsAreDebounced(t *testing.T) {
	type login struct {
		after     time.Duration
		debounced bool
	}
	for _, c := range []struct {
		name   string
		before func(*scenario)
		logins []login
	}{
		{"one in twenty minutes", func(s *scenario) { s.Enqueue("jansen"); s.AttemptOffline("jansen") },
			[]login{{time.Minute, false}, {time.Minute, true}, {18*time.Minute + 59*time.Second, true}, {time.Second, false}}},
		{"the window is not prolonged by logins in it", func(s *scenario) { s.Enqueue("jansen"); s.AttemptOffline("jansen") },
			[]login{{0, false}, {10 * time.Minute, true}, {10 * time.Minute, false}, {10 * time.Minute, true}, {10 * time.Minute, false}}},
		{"a login that finds no mail opens no window", func(s *scenario) {},
			[]login{{0, false}, {time.Second, false}}},
		{"a login while all mail has just been handed over opens no window", func(s *scenario) {
			s.Enqueue("jansen")
			s.StartSession(jansen, CauseNew)
			s.SettleAllSent(jansen)
		}, []login{{time.Second, false}, {time.Second, false}}},
		{"nor one for a queue that is held", func(s *scenario) {
			s.Enqueue("jansen")
			s.mustApply(func(txn *Txn) error { return HoldQueue{Queue: jansen, By: "op"}.Apply(txn) })
		}, []login{{0, false}, {time.Second, false}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newScenario(t)
			c.before(s)
			for i, l := range c.logins {
				s.Advance(l.after)
				if got := s.Login("jansen"); got != l.debounced {
					t.Errorf("login %d: debounced %v, want %v", i+1, got, l.debounced)
				}
			}
		})
	}
}

func TestADebouncedLoginIsRecordedAndKeepsTheSchedule(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	s.AttemptOffline("jansen")
	s.Advance(time.Minute)
	s.Login("jansen")
	s.WantNext(jansen, 0, CauseLogin)
	s.AttemptOffline("jansen")
	s.Advance(time.Second)
	s.Login("jansen")
	s.WantNext(jansen, 4*time.Second, CauseFastRetry)
	if q := s.queue(jansen); q.Debounced != 1 || q.LastLogin != s.now || q.LastLoginTrigger != s.now.Add(-time.Second) {
		t.Errorf("the debounced login is not on record: %+v", q)
	}
}

// A login during a session is not lost if that session fails (guarantee B5).
func TestALoginDuringASessionThatFailsIsTriedAtOnce(t *testing.T) {
	withBothSchedulers(t, func(s *scenario) {
		s.Enqueue("jansen")
		s.StartSession(jansen, CauseTimer)
		s.Advance(10 * time.Second)
		s.Login("jansen")
		s.WantNext(jansen, 4*time.Minute+50*time.Second, CauseTimer) // the expiry of the session's claim
		s.EndSession(jansen, OutcomeFailed)
		s.WantNext(jansen, 0, CauseLogin)
	})
}

func TestReservedQueueKeepsLoginCause(t *testing.T) {
	s := newScenario(t)
	id := s.Enqueue("jansen")
	s.StartSession(jansen, CauseTimer)
	s.mustApply(func(txn *Txn) error { // the operator's action reserves the queue
		_, err := Act{Action: ActRemove, Items: []Item{{jansen, id}}, By: "op"}.Apply(txn)
		return err
	})
	s.EndSession(jansen, OutcomeFailed)
	s.WantNext(jansen, reserveMicros*time.Microsecond, CauseTimer)
	s.Login("jansen")
	s.WantNext(jansen, reserveMicros*time.Microsecond, CauseLogin)
	s.Enqueue("jansen") // must not lower the urgency of the cause
	s.WantNext(jansen, reserveMicros*time.Microsecond, CauseLogin)
}

func TestASessionThatDiesGivesItsQueueBack(t *testing.T) {
	for _, name := range []QueueName{jansen, outboundQueue} {
		s := newScenario(t)
		s.EnqueueTo(name)
		s.StartSession(name, CauseNew)
		s.Advance(5 * time.Minute)
		s.WantNext(name, 0, CauseTimer)
		dead := s.session
		if d := s.StartSession(name, CauseTimer); d != Granted {
			t.Fatalf("%s: denial %d", name, d)
		}
		if q := s.queue(name); q.LastOutcome != OutcomeExpired {
			t.Errorf("%s: that the session died is not on record: %v", name, q.LastOutcome)
		}
		late := mustResult(s.fixture, func(txn *Txn) (FinishResult, error) {
			return Finish{Queue: name, Session: dead, Outcome: OutcomeDone, Began: s.now}.Apply(txn)
		})
		if !late.Stale || s.queue(name).Claim.Session != s.session {
			t.Errorf("%s: a dead session ended that of another: %+v", name, late)
		}
		s.SettleAllSent(name)
		s.Advance(5 * time.Minute) // the second session crashes after its last message
		if d := s.StartSession(name, CauseTimer); d != Empty {
			t.Errorf("%s: denial %d, want empty", name, d)
		}
		s.WantNext(name, -1, CauseNone)
	}
}

func TestOutboundMailExpiresAfterFiveDays(t *testing.T) {
	s := newScenario(t)
	s.EnqueueTo(outboundQueue)
	var waited, last time.Duration
	for waited < 5*24*time.Hour {
		s.AttemptUnreachable(outboundQueue)
		next, _ := s.Next(outboundQueue)
		if next < last || next > 4*time.Hour {
			t.Errorf("after %v the next attempt is in %v, before it was %v", waited, next, last)
		}
		last = next
		waited += next
		s.Advance(next)
	}
	if got := mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 500}.Apply(txn) }); got.Messages != 1 {
		t.Errorf("expired: %+v", got)
	}
	dsns, err := s.reader().PendingDSNs(DSNKey{}, 10)
	if err != nil || len(dsns) != 1 || dsns[0].To[0].Cause != FailExpired || dsns[0].From != "sender@example.net" {
		t.Errorf("pending DSNs: %+v, %v", dsns, err)
	}
}

func TestEmptyQueueRecordIsNotStored(t *testing.T) {
	s := newScenario(t)
	for _, q := range []QueueName{"account/nobody", "mailbox/nobody", "out/nowhere", "rubbish"} {
		s.StartSession(q, CauseTimer)
		s.mustApply(func(txn *Txn) error { _, err := Settle{Queue: q, Session: 1}.Apply(txn); return err })
		s.mustApply(func(txn *Txn) error { _, err := Trigger{Queue: q, Cause: CauseOperator}.Apply(txn); return err })
		s.mustApply(func(txn *Txn) error {
			_, err := Act{Action: ActRetry, Items: []Item{{q, 1}}, By: "op"}.Apply(txn)
			return err
		})
	}
	if r := s.readState(); len(r.queues) != 0 {
		t.Errorf("rows were made for queues that nothing ever happened to: %v", r.queues)
	}
}

func TestRemovedMailComesBackToAQueueWhoseSessionDied(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.mustApply(func(txn *Txn) error {
		_, err := Act{Action: ActRemove, Items: []Item{{outboundQueue, id}}, By: "op"}.Apply(txn)
		return err
	})
	s.EnqueueTo(outboundQueue)
	s.StartSession(outboundQueue, CauseNew)
	s.SettleAllSent(outboundQueue)
	s.Advance(time.Hour)
	got := mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
		return Act{Action: ActRequeue, Items: []Item{{outboundQueue, id}}, By: "op"}.Apply(txn)
	})
	if got.Done != 1 {
		t.Errorf("requeue: %+v", got)
	}
	s.WantNext(outboundQueue, 0, CauseOperator)
}

func TestPurgeFreesSpaceImmediately(t *testing.T) {
	s := newScenario(t)
	items := []Item{{jansen, s.EnqueueTo(jansen)}}
	act := func(a Action) ActResult {
		return mustResult(s.fixture, func(txn *Txn) (ActResult, error) { return Act{Action: a, Items: items, By: "op"}.Apply(txn) })
	}
	if got := act(ActPurge); got.Missing != 1 {
		t.Errorf("mail that was never removed is purged: %+v", got)
	}
	act(ActRemove)
	if got := act(ActPurge); got.Done != 1 {
		t.Errorf("purge: %+v", got)
	}
	var err error
	for k := range s.db.Scan([]byte("B/"), kv.PrefixEnd([]byte("B/")), &err) {
		t.Errorf("the text is still there: %q", k)
	}
	if got := act(ActRequeue); got.Missing != 1 || err != nil {
		t.Errorf("purged mail comes back: %+v, %v", got, err)
	}
}

// A session reads its queue only once. Mail that is released or requeued behind its position must not wait for the
// retry timer.
func TestMailThatComesBackBehindASessionIsTriedAtOnce(t *testing.T) {
	for _, action := range []Action{ActRelease, ActRequeue} {
		s := newScenario(t)
		id := s.EnqueueTo(jansen)
		before := ActHold
		if action == ActRequeue {
			before = ActRemove
		}
		act := func(a Action) {
			s.mustApply(func(txn *Txn) error {
				_, err := Act{Action: a, Items: []Item{{jansen, id}}, By: "op"}.Apply(txn)
				return err
			})
		}
		act(before)
		last := s.EnqueueTo(jansen)
		s.StartSession(jansen, CauseNew)
		act(action)
		s.mustApply(func(txn *Txn) error {
			_, err := Settle{Queue: jansen, Session: s.session, Results: []Result{{ID: last, To: []RecipientResult{{Address: "info@example.org", Status: Sent}}}}}.Apply(txn)
			return err
		})
		s.EndSession(jansen, OutcomeDone, func(f *Finish) { f.LastSeenID = last })
		s.WantNext(jansen, 0, CauseOperator)
	}
}

// A message that may be in transit does not expire.
func TestMailDoesNotExpireWhileClaimed(t *testing.T) {
	s := newScenario(t)
	s.EnqueueTo(outboundQueue)
	s.AttemptUnreachable(outboundQueue)
	s.Advance(5*24*time.Hour - time.Minute)
	s.StartSession(outboundQueue, CauseTimer)
	s.Advance(2 * time.Minute)
	expire := func() int {
		return mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 500}.Apply(txn) }).Messages
	}
	if n := expire(); n != 0 || s.queue(outboundQueue).Messages != 1 {
		t.Errorf("%d messages expired during an active session", n)
	}
	s.Advance(3 * time.Minute) // the claim has expired
	if n := expire(); n != 1 {
		t.Errorf("%d messages were given up after it, want 1", n)
	}
}

// Mail that arrives while a session is ending must not wait for the retry timer.
func TestMailThatASessionDidNotSeeIsTriedAtOnce(t *testing.T) {
	for _, name := range []QueueName{jansen, outboundQueue} {
		s := newScenario(t)
		seen := s.EnqueueTo(name)
		s.StartSession(name, CauseNew)
		s.EnqueueTo(name)
		s.EndSession(name, OutcomeDone, func(f *Finish) { f.LastSeenID, f.EarliestRetry = seen, s.now.Add(time.Hour) })
		s.WantNext(name, 0, CauseNew)
	}
}

// A login that finds only held mail has nothing to push. The next login, after the mail is released, must not be
// debounced.
func TestALoginThatFindsHeldMailOnlyOpensNoWindow(t *testing.T) {
	s := newScenario(t)
	id := s.Enqueue("jansen")
	act := func(a Action) {
		s.mustApply(func(txn *Txn) error {
			_, err := Act{Action: a, Items: []Item{{jansen, id}}, By: "op"}.Apply(txn)
			return err
		})
	}
	login := func() (debounced bool) {
		s.mustApply(func(txn *Txn) (err error) { debounced, _, err = txn.LoginTrigger(jansen); return err })
		return debounced
	}
	act(ActHold)
	act(ActHold) // a repeated hold counts once
	if login() || s.hasDueEffect(jansen) {
		t.Error("held mail is pushed")
	}
	act(ActRelease)
	if login() || !s.hasDueEffect(jansen) {
		t.Error("the login after the release starts nothing")
	}
	if !login() {
		t.Error("the third is not debounced")
	}
}

func TestAQueueNameHasNoControlBytes(t *testing.T) {
	for _, q := range []QueueName{"account/a\x00b", "out/x\ny", "mailbox/a\x7f", "account/"} {
		if q.Valid() {
			t.Errorf("%q is valid", q)
		}
	}
	if !jansen.Valid() || !QueueName("account/jürgen").Valid() {
		t.Error("a good name is refused")
	}
}

func TestAClaimHasABoundAndAFreshNumber(t *testing.T) {
	s := newScenario(t)
	s.Enqueue("jansen")
	claim := func(c Claim) (ClaimResult, error) {
		c.Queue, c.Node, c.Cause = jansen, "n1", CauseNew
		var r ClaimResult
		err := s.apply(func(txn *Txn) (err error) { r, err = c.Apply(txn); return err })
		return r, err
	}
	for _, c := range []Claim{{}, {Until: s.now}, {TTL: -time.Second}, {Until: s.now - 1, Session: 3}} {
		if _, err := claim(c); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%+v: %v, and it is over when it begins", c, err)
		}
	}
	first, err := claim(Claim{TTL: 1000 * time.Hour})
	if err != nil || first.Denial != Granted || first.Session == 0 || first.Until != s.now.Add(MaxClaimTTL) {
		t.Fatalf("%+v, %v", first, err)
	}
	if again, _ := claim(Claim{TTL: time.Minute}); again.Denial != AlreadyClaimed {
		t.Errorf("a second session: %+v", again)
	}
	if more, _ := claim(Claim{TTL: time.Minute, Session: first.Session}); more.Denial != Granted || more.Until != s.now.Add(time.Minute) {
		t.Errorf("more time for the first: %+v", more)
	}
	s.Advance(2 * time.Minute)
	if other, _ := claim(Claim{TTL: time.Minute}); other.Denial != Granted || other.Session == first.Session {
		t.Errorf("another session: %+v", other)
	}
}
