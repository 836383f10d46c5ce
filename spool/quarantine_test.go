package spool

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

const quarantineQueue = QueueName("quarantine/jansen")

// addressIn returns the recipient address that the tests use for q.
func addressIn(q QueueName) mail.Address {
	return mail.Address(strings.Replace(string(q), "/", "@", 1) + ".example")
}

// enqueueFiltered enqueues a filtered 100-byte message with the given Copy for each queue.
func (s *scenario) enqueueFiltered(copies map[QueueName]Copy) EnqueueResult {
	s.Helper()
	a := EnqueueFiltered{Enqueue: Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 100}}
	for _, q := range []QueueName{jansen, quarantineQueue, "account/devries"} {
		if c, ok := copies[q]; ok {
			a.Enqueue.Targets = append(a.Enqueue.Targets, Target{Queue: q, To: []mail.Recipient{{Address: addressIn(q)}}})
			a.Copies = append(a.Copies, c)
		}
	}
	return mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) { return txn.EnqueueFiltered(a, bytes.Repeat([]byte("x"), 100)) })
}

func (s *scenario) messageData(q QueueName, id mail.ID) string {
	s.Helper()
	m, ok, err := s.reader().Message(q, id)
	if err != nil || !ok {
		s.Fatalf("message %s in %s: %v, %v", id, q, ok, err)
	}
	r, err := s.reader().Open(&m)
	if err != nil {
		s.Fatalf("open: %v", err)
	}
	all, err := io.ReadAll(r)
	small, serr := s.reader().ReadSmall(&m)
	if err != nil || serr != nil || int64(len(all)) != m.Size || !bytes.Equal(all, small) {
		s.Fatalf("message %s in %s has %d bytes and says %d; %v, %v", id, q, len(all), m.Size, err, serr)
	}
	return string(all)
}

// The body is stored once, and each customer gets their own headers (guarantee F6).
func TestCopiesShareBodyWithSeparateHeaders(t *testing.T) {
	s := newScenario(t)
	s.limits["devries"] = 1000
	got := s.enqueueFiltered(map[QueueName]Copy{jansen: {PrependHeaders: "X-For: jansen\r\n"}, "account/devries": {}})
	data := string(bytes.Repeat([]byte("x"), 100))
	if one, other := s.messageData(jansen, got.ID), s.messageData("account/devries", got.ID); one != "X-For: jansen\r\n"+data || other != data {
		t.Errorf("they are %q and %q", one, other)
	}
	if short := s.enqueueFiltered(map[QueueName]Copy{jansen: {PrependHeaders: "Subject: [spam] x\r\n", SkipBytes: 10}}); s.messageData(jansen, short.ID) != "Subject: [spam] x\r\n"+data[10:] {
		t.Errorf("it is %q", s.messageData(jansen, short.ID))
	}
	if s.used["jansen"].bytes != 115+109 || s.used["devries"].bytes != 100 {
		t.Errorf("prepended headers must count only toward their recipient's quota: %+v", s.used)
	}
}

func TestQuarantineHasOwnLimitAndRetention(t *testing.T) {
	s := newScenario(t)
	kept := Copy{Expires: s.now.Add(24 * time.Hour), QuarantineLimit: 250}
	for range 2 {
		if got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: kept}); got.ID == 0 {
			t.Fatalf("refused: %+v", got)
		}
	}
	if got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: kept}); got.ID != 0 || got.Targets[0].Refusal != OverQuota || got.Targets[0].Quota != 250 {
		t.Errorf("a full quarantine took more: %+v", got)
	}
	if u := s.used["jansen"]; u.bytes != 0 {
		t.Errorf("it fills the customer's mailbox: %+v", u)
	}
	// If another target accepts the message, a full quarantine takes it too, to avoid a bounce to a possibly forged
	// sender.
	s.limits["devries"] = 1000
	if got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: kept, "account/devries": {}}); got.ID == 0 || got.Targets[0].Refusal != Accepted || len(s.pendingDSNs()) != 0 {
		t.Errorf("%+v; pending DSNs %v", got, s.pendingDSNs())
	}
	s.Advance(25 * time.Hour)
	done := mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 100}.Apply(txn) })
	if q, _, err := s.reader().Queue(quarantineQueue); done.Quarantined != 3 || done.Messages != 0 || q.Messages != 0 || err != nil || len(s.pendingDSNs()) != 0 {
		t.Errorf("after the retention period: %+v, queue %+v, %v, pending DSNs %v", done, q, err, s.pendingDSNs())
	}
}

// A possibly forged sender must get no DSN from this server. The whole message is refused, which leaves any bounce
// to the client.
func TestNoDSNForQuarantineOnlyMail(t *testing.T) {
	s := newScenario(t)
	kept := Copy{Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}
	s.limits["devries"] = 50
	got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: kept, "account/devries": {}})
	if got.ID != 0 || got.Targets[0].Refusal != OtherTargetRefused || got.Targets[1].Refusal != OverQuota || len(s.pendingDSNs()) != 0 {
		t.Errorf("%+v; pending DSNs %v", got, s.pendingDSNs())
	}
	delete(s.limits, "devries")
	if got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: kept, "account/devries": {}}); got.ID != 0 || len(s.pendingDSNs()) != 0 {
		t.Errorf("%+v; pending DSNs %v", got, s.pendingDSNs())
	}
	if q := s.queue(quarantineQueue); q.Messages != 0 {
		t.Errorf("%+v", q)
	}
}

// Refusing the whole message matters even more when no DSN can be sent. Here a notification is quarantined for one
// of a customer's recipients, and exceeds the quota for the other.
func TestNullSenderMailIsRejectedIfOnlyQuarantineHasSpace(t *testing.T) {
	s := newScenario(t)
	s.limits["jansen"] = 50
	a := EnqueueFiltered{Enqueue: Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: 100, Targets: []Target{
		{Queue: jansen, To: []mail.Recipient{{Address: "wants@jansen.example"}}}, {Queue: quarantineQueue, To: []mail.Recipient{{Address: "wary@jansen.example"}}}}},
		Copies: []Copy{{}, {Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}}}
	for _, from := range []mail.Address{mail.Null, "quiet@example.net"} {
		a.Enqueue.Envelope.From, a.Enqueue.Targets[0].To[0].Notify = from, mail.NotifyNever
		got := mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) { return txn.EnqueueFiltered(a, bytes.Repeat([]byte("x"), 100)) })
		if got.ID != 0 || got.Targets[0].Refusal != OverQuota || got.Targets[1].Refusal != OtherTargetRefused {
			t.Errorf("mail from %q was taken, and one of its recipients gets nothing: %+v", from, got)
		}
	}
}

func (s *scenario) releaseQuarantine(id mail.ID) ActResult {
	s.Helper()
	return mustResult(s.fixture, func(txn *Txn) (ActResult, error) {
		return ReleaseQuarantine{By: "op", Items: []ReleaseItem{{Item: Item{quarantineQueue, id}, PrependHeaders: "X-Released: yes\r\n",
			Targets: []Target{{Queue: jansen, To: []mail.Recipient{{Address: addressIn(quarantineQueue)}}}}}}}.Apply(txn)
	})
}

func TestReleasedMailIsPushedAtOnce(t *testing.T) {
	s := newScenario(t)
	got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {PrependHeaders: "X-Verdict: spam\r\n", Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}})
	s.limits["jansen"] = 50
	if a := s.releaseQuarantine(got.ID); a.Done != 0 || len(a.Refused) != 1 {
		t.Fatalf("a full account: %+v", a)
	}
	s.limits["jansen"] = 1000
	if a := s.releaseQuarantine(got.ID); a.Done != 1 {
		t.Fatalf("%+v", a)
	}
	if data := s.messageData(jansen, got.ID); data != "X-Released: yes\r\n"+string(bytes.Repeat([]byte("x"), 100)) {
		t.Errorf("it is %q", data)
	}
	s.WantNext(jansen, 0, CauseOperator)
	marked := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {PrependHeaders: "Subject: [spam] x\r\n", SkipBytes: 10, Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}})
	if a := s.releaseQuarantine(marked.ID); a.Done != 1 || s.messageData(jansen, marked.ID) != "X-Released: yes\r\n"+string(bytes.Repeat([]byte("x"), 100)) {
		t.Errorf("what the filter had left out is missing: %+v, %q", a, s.messageData(jansen, marked.ID))
	}
	if q, _, _ := s.reader().Queue(quarantineQueue); q.Messages != 0 || s.releaseQuarantine(got.ID).Missing != 1 {
		t.Errorf("it is still in quarantine: %+v", q)
	}
	if s.AttemptOnline("jansen") != 2 {
		t.Error("it was not handed over")
	}
	if s.used["jansen"].bytes != 0 {
		t.Errorf("quota was not released: %+v", s.used)
	}
}

// A released message is sorted by its original arrival, so a running session may already have passed it.
func TestReleasedMailDoesNotWaitForTheTimer(t *testing.T) {
	kept := Copy{Expires: mail.At(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)), QuarantineLimit: 1000}
	for name, others := range map[string]Copy{"alone": kept, "with another recipient whose copy is queued": {}} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t)
			copies := map[QueueName]Copy{quarantineQueue: kept}
			if others == (Copy{}) {
				copies[jansen] = others
			}
			id := s.enqueueFiltered(copies).ID
			last := s.Enqueue("jansen")
			if s.StartSession(jansen, CauseNew) != Granted {
				t.Fatal("no session")
			}
			if a := s.releaseQuarantine(id); a.Done != 1 {
				t.Fatalf("%+v", a)
			}
			s.EndSession(jansen, OutcomeDone, func(f *Finish) { f.LastSeenID, f.EarliestRetry = last, s.now.Add(time.Hour) })
			s.WantNext(jansen, 0, CauseOperator)
		})
	}
}

func TestARecipientIsReleasedOnce(t *testing.T) {
	s := newScenario(t)
	id := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}}).ID
	to := []mail.Recipient{{Address: addressIn(quarantineQueue)}}
	a := mustResult(s.fixture, func(m *Txn) (ActResult, error) {
		return ReleaseQuarantine{By: "op", Items: []ReleaseItem{{Item: Item{quarantineQueue, id}, Targets: []Target{
			{Queue: jansen, To: to}, {Queue: jansen, To: to}, {Queue: "mailbox/jansen", To: to}}}}}.Apply(m)
	})
	m, _, err := s.reader().Message(jansen, id)
	if a.Done != 1 || len(m.To) != 1 || err != nil || s.queue("mailbox/jansen").Messages != 0 {
		t.Errorf("%+v; %+v, %v", a, m, err)
	}
}

// Nodes at an older protocol version reject these commands. Any other result would make the replicas diverge.
func TestLegacyCommandsRejectQuarantine(t *testing.T) {
	s := newScenario(t)
	for what, apply := range map[string]func(*Txn) error{
		"hold":    func(txn *Txn) error { return HoldQueue{Queue: quarantineQueue, By: "op"}.Apply(txn) },
		"suspend": func(txn *Txn) error { return Suspend{Scope: SuspensionScope(quarantineQueue), By: "op"}.Apply(txn) },
		"blame":   func(txn *Txn) error { return SetProblem{Queue: quarantineQueue, Rejection: &Rejection{}}.Apply(txn) },
		"enqueue": func(txn *Txn) error {
			_, err := txn.Enqueue(Enqueue{Targets: []Target{{Queue: quarantineQueue, To: []mail.Recipient{{Address: "a@b.example"}}}}}, nil)
			return err
		},
	} {
		if err := s.apply(apply); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%s: %v", what, err)
		}
	}
	for k := range s.db.Scan([]byte{0}, []byte{0xff}, new(error)) {
		t.Errorf("row %q was written", k)
	}
}

func TestQuarantinedMailIsNeitherBouncedNorHeld(t *testing.T) {
	s := newScenario(t)
	got := s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {Expires: s.now.Add(48 * time.Hour), QuarantineLimit: 1000}})
	act := func(a Action) ActResult {
		return mustResult(s.fixture, func(m *Txn) (ActResult, error) {
			return Act{Action: a, Items: []Item{{quarantineQueue, got.ID}}, By: "op"}.Apply(m)
		})
	}
	for _, a := range []Action{ActHold, ActRelease, ActRetry, ActBounce} {
		if done := act(a); done.Done != 0 || len(done.Refused) != 1 {
			t.Errorf("%s: %+v", a, done)
		}
	}
	if done := act(ActRemove); done.Done != 1 {
		t.Errorf("remove: %+v", done)
	}
	if done := act(ActRequeue); done.Done != 1 {
		t.Errorf("requeue: %+v", done)
	}
	if m, ok, err := s.reader().Message(quarantineQueue, got.ID); !ok || err != nil || m.Expires != s.now.Add(48*time.Hour) {
		t.Errorf("it came back as %+v, %v", m, err)
	}
}

func TestRequeuedQuarantinedMailStaysForADay(t *testing.T) {
	s := newScenario(t)
	it := Item{quarantineQueue, s.enqueueFiltered(map[QueueName]Copy{quarantineQueue: {Expires: s.now.Add(time.Minute), QuarantineLimit: 1000}}).ID}
	for _, a := range []Action{ActRemove, ActRequeue} {
		if done := mustResult(s.fixture, func(txn *Txn) (ActResult, error) { return Act{Action: a, Items: []Item{it}, By: "op"}.Apply(txn) }); done.Done != 1 {
			t.Fatalf("%s: %+v", a, done)
		}
		s.Advance(12 * time.Hour)
		mustResult(s.fixture, func(txn *Txn) (ExpireResult, error) { return Expire{Limit: 100}.Apply(txn) })
	}
	if _, ok, err := s.reader().Message(it.Queue, it.ID); !ok || err != nil {
		t.Errorf("the requeued message expired too early: %v", err)
	}
}

// A release must not overwrite an undecodable record with the same key. That record is set aside for manual
// recovery.
func TestReleasedMailDoesNotOverwriteADamagedPart(t *testing.T) {
	fx := newFixture(t)
	defer fx.close()
	s := &scenario{fixture: fx}
	s.limits["jansen"] = 1000
	id := s.enqueueFiltered(map[QueueName]Copy{jansen: {}, quarantineQueue: {Expires: s.now.Add(time.Hour), QuarantineLimit: 1000}}).ID
	s.mustApply(func(txn *Txn) error { return txn.Tx.Set(messageKey(jansen, id), []byte("damaged")) })
	if a := s.releaseQuarantine(id); a.Done != 1 {
		t.Fatalf("%+v", a)
	}
	kept, err := 0, error(nil)
	for range s.reader().DamagedRecords("", &err) {
		kept++
	}
	if q := s.queue(jansen); q.Messages != 1 || s.used["jansen"].messages != 1 || kept != 1 || err != nil {
		t.Errorf("the queue says %d messages, the account %+v; %d rows were set aside, %v", q.Messages, s.used["jansen"], kept, err)
	}
}

func TestAllOrNoneDefersInsteadOfBouncing(t *testing.T) {
	s := newScenario(t)
	a := EnqueueFiltered{AllOrNone: true, Enqueue: Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 100}}
	for _, q := range []QueueName{jansen, "account/devries"} {
		a.Enqueue.Targets = append(a.Enqueue.Targets, Target{Queue: q, To: []mail.Recipient{{Address: addressIn(q)}}})
	}
	enqueue := func() EnqueueResult {
		return mustResult(s.fixture, func(txn *Txn) (EnqueueResult, error) { return txn.EnqueueFiltered(a, bytes.Repeat([]byte("x"), 100)) })
	}
	s.limits["devries"] = 50
	got := enqueue()
	if got.ID != 0 || got.Targets[0].Refusal != OtherTargetRefused || got.Targets[1].Refusal != OverQuota || len(s.pendingDSNs()) != 0 || s.queue(jansen).Messages != 0 {
		t.Errorf("%+v; pending DSNs %v", got, s.pendingDSNs())
	}
	s.limits["devries"] = 1000
	if got := enqueue(); got.ID == 0 || s.queue("account/devries").Messages != 1 {
		t.Errorf("with space in both accounts: %+v", got)
	}
}
