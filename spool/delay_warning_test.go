package spool

import (
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

// warnDelayed applies WarnDelayed to the messages that have been queued for four hours. It returns their IDs and
// the number of warnings.
func (s *scenario) warnDelayed() (found []mail.ID, warned int) {
	s.Helper()
	var c WarnDelayed
	var err error
	for m := range s.reader().DelayedMessages(s.now, 4*time.Hour, &err) {
		found = append(found, m.ID)
		c.Warn = append(c.Warn, Item{Queue: m.Queue, ID: m.ID})
	}
	if err != nil {
		s.Fatalf("%v", err)
	}
	if len(c.Warn) > 0 {
		warned = mustResult(s.fixture, func(m *Txn) (int, error) { return c.Apply(m) })
	}
	return found, warned
}

// If the remote server is unreachable, the sender gets exactly one delay warning, after four hours (guarantee R14).
func TestDelayWarningIsSentOnce(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.Enqueue("jansen") // mail in an account queue gets no warning
	s.AttemptUnreachable(outboundQueue)
	s.Advance(3 * time.Hour)
	young := s.EnqueueTo(outboundQueue)
	s.Advance(50 * time.Minute)
	if found, _ := s.warnDelayed(); len(found) != 0 {
		t.Errorf("after less than four hours %v are late", found)
	}
	s.Advance(10 * time.Minute)
	s.AttemptUnreachable(outboundQueue)
	if found, warned := s.warnDelayed(); !slices.Equal(found, []mail.ID{id}) || warned != 1 {
		t.Fatalf("delayed messages %v, %d warnings", found, warned)
	}
	dsns := s.pendingDSNs()
	if len(dsns) != 1 || len(dsns[0].To) != 1 {
		t.Fatalf("pending DSNs are %+v", dsns)
	}
	to, sent := dsns[0].To[0], s.now.Add(-4*time.Hour)
	if to.Action != NotifyDelayed || to.Reply.Text != "words" || to.LastAttempt != s.now || to.RetryUntil != sent.Add(s.settings.OutboundLifetime) {
		t.Errorf("DSN recipient = %+v", to)
	}
	if found, _ := s.warnDelayed(); len(found) != 0 {
		t.Errorf("%v are late once more", found)
	}
	if n := s.queue(outboundQueue).Messages; n != 2 {
		t.Errorf("%d messages wait; both must", n)
	}
	s.Advance(3 * time.Hour)
	if found, _ := s.warnDelayed(); !slices.Equal(found, []mail.ID{young}) {
		t.Errorf("%v are late; it is the turn of %v", found, young)
	}
}

// No warning is sent if NOTIFY excludes it, if the sender is null, or if the message is forwarded or held.
func TestDelayWarningOnlyWhenRequested(t *testing.T) {
	s := newScenario(t)
	send := func(from mail.Address, by *Sender, wants ...mail.Notify) mail.ID {
		e := Enqueue{Envelope: mail.Envelope{From: from}, Size: 4, Targets: []Target{{Queue: outboundQueue}}}
		for i, n := range wants {
			e.Targets[0].To = append(e.Targets[0].To, mail.Recipient{Address: mail.Address(strings.Repeat("r", i+1) + "@example.org"), Notify: n})
		}
		return mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) {
			return txn.EnqueueFiltered(EnqueueFiltered{Enqueue: e, Copies: []Copy{{Sender: by}}}, []byte("text"))
		}).ID
	}
	send("", nil, 0)
	send("els@example.net", nil, mail.NotifyNever)
	send("els@example.net", nil, mail.NotifyFailure)
	send("els@example.net", &Sender{Login: "jansen", Forwarded: true}, 0)
	held := send("els@example.net", nil, 0)
	mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
		return Act{Action: ActHold, Items: []Item{{Queue: outboundQueue, ID: held}}, By: "op"}.Apply(txn)
	})
	one := send("els@example.net", &Sender{Login: "jansen"}, mail.NotifyFailure, mail.NotifyDelay, 0)
	s.Advance(5 * time.Hour)
	found, warned := s.warnDelayed()
	if !slices.Equal(found, []mail.ID{one}) || warned != 1 {
		t.Fatalf("delayed messages %v, %d warnings; want %v", found, warned, one)
	}
	if to := s.pendingDSNs()[0].To; len(to) != 2 || to[0].Address != "rr@example.org" || to[1].Address != "rrr@example.org" {
		t.Errorf("DSN recipients = %+v", to)
	}
}

// A message that is delivered between the scan and the command gets no warning.
func TestNoDelayWarningAfterDelivery(t *testing.T) {
	s := newScenario(t)
	id := s.EnqueueTo(outboundQueue)
	s.StartSession(outboundQueue, CauseTimer)
	_, last := s.SettleAllSent(outboundQueue)
	s.EndSession(outboundQueue, OutcomeDone, func(f *Finish) { f.Sent, f.LastSeenID = 1, last })
	for _, c := range []WarnDelayed{{Warn: []Item{{Queue: outboundQueue, ID: id}}}, {Suppress: []Item{{Queue: outboundQueue, ID: id}}}} {
		if n := mustResult(s.fixture, func(txn *Txn) (int, error) { return c.Apply(txn) }); n != 0 || len(s.pendingDSNs()) != 0 {
			t.Errorf("%d delay warnings after delivery", n)
		}
	}
}

// A damaged record blocks no delay warnings, in its own queue or in later ones.
func TestADamagedMessageHidesNoOtherThatIsLate(t *testing.T) {
	fx := newFixture(t)
	defer fx.close()
	s := &scenario{fixture: fx}
	const other = QueueName("out/other.example")
	damaged, late := s.EnqueueTo(outboundQueue), []mail.ID{s.EnqueueTo(outboundQueue), s.EnqueueTo(other)}
	s.mustApply(func(txn *Txn) error { return txn.Tx.Set(messageKey(outboundQueue, damaged), []byte("damaged")) })
	s.Advance(5 * time.Hour)
	if found, warned := s.warnDelayed(); !slices.Equal(found, late) || warned != 2 {
		t.Errorf("delayed messages %v, %d warnings; want %v", found, warned, late)
	}
}
