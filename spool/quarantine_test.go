package spool

import (
	"bytes"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const suspects = QueueName("quarantine/jansen")

// addressIn is whom a message is for that goes to a queue.
func addressIn(q QueueName) mail.Address {
	return mail.Address(strings.Replace(string(q), "/", "@", 1) + ".example")
}

// sifted brings a message of 100 bytes that the filter has sent to these queues.
func (s *story) sifted(copies map[QueueName]Copy) Enqueued {
	s.Helper()
	a := Arrive{Enqueue: Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 100}}
	for _, q := range []QueueName{jansen, suspects, "account/devries"} {
		if c, ok := copies[q]; ok {
			a.Enqueue.Targets = append(a.Enqueue.Targets, Target{Queue: q, To: []mail.Recipient{{Address: addressIn(q)}}})
			a.Copies = append(a.Copies, c)
		}
	}
	return make1(s.bench, func(m *Moves) (Enqueued, error) { return m.Arrive(a, bytes.Repeat([]byte("x"), 100)) })
}

func (s *story) text(q QueueName, id mail.ID) string {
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
	small, serr := s.reader().Whole(&m)
	if err != nil || serr != nil || int64(len(all)) != m.Size || !bytes.Equal(all, small) {
		s.Fatalf("message %s in %s has %d bytes and says %d; %v, %v", id, q, len(all), m.Size, err, serr)
	}
	return string(all)
}

// F6: one text, and for each customer the fields that are his.
func TestEachCustomerHasHisOwnFieldsInFrontOfOneText(t *testing.T) {
	s := newStory(t)
	s.limits["devries"] = 1000
	got := s.sifted(map[QueueName]Copy{jansen: {Fields: "X-For: jansen\r\n"}, "account/devries": {}})
	text := string(bytes.Repeat([]byte("x"), 100))
	if one, other := s.text(jansen, got.ID), s.text("account/devries", got.ID); one != "X-For: jansen\r\n"+text || other != text {
		t.Errorf("they are %q and %q", one, other)
	}
	if short := s.sifted(map[QueueName]Copy{jansen: {Fields: "Subject: [spam] x\r\n", Skip: 10}}); s.text(jansen, short.ID) != "Subject: [spam] x\r\n"+text[10:] {
		t.Errorf("it is %q", s.text(jansen, short.ID))
	}
	if s.used["jansen"].bytes != 115+109 || s.used["devries"].bytes != 100 {
		t.Errorf("the fields count for whom they are: %+v", s.used)
	}
}

func TestTheQuarantineHasRoomAndLifeOfItsOwn(t *testing.T) {
	s := newStory(t)
	kept := Copy{Until: s.now.Add(24 * time.Hour), Room: 250}
	for range 2 {
		if got := s.sifted(map[QueueName]Copy{suspects: kept}); got.ID == 0 {
			t.Fatalf("refused: %+v", got)
		}
	}
	if got := s.sifted(map[QueueName]Copy{suspects: kept}); got.ID != 0 || got.Targets[0].Refusal != OverQuota || got.Targets[0].Quota != 250 {
		t.Errorf("a full quarantine took more: %+v", got)
	}
	if u := s.used["jansen"]; u.bytes != 0 {
		t.Errorf("it fills the customer's mailbox: %+v", u)
	}
	// Nobody who may be innocent hears of mail that others got.
	s.limits["devries"] = 1000
	if got := s.sifted(map[QueueName]Copy{suspects: kept, "account/devries": {}}); got.ID == 0 || got.Targets[0].Refusal != Accepted || len(s.owed()) != 0 {
		t.Errorf("%+v; owed %v", got, s.owed())
	}
	s.Wait(25 * time.Hour)
	done := make1(s.bench, func(m *Moves) (Expired, error) { return Expire{Limit: 100}.Apply(m) })
	if q, _, err := s.reader().Queue(suspects); done.Quarantined != 3 || done.Messages != 0 || q.Messages != 0 || err != nil || len(s.owed()) != 0 {
		t.Errorf("after its time: %+v, queue %+v, %v, owed %v", done, q, err, s.owed())
	}
}

// A sender who may be somebody else must hear it from whoever sends in his name, or not at all.
func TestNobodyIsToldLaterOfMailThatOnlyAQuarantineTook(t *testing.T) {
	s := newStory(t)
	kept := Copy{Until: s.now.Add(time.Hour), Room: 1000}
	s.limits["devries"] = 50
	got := s.sifted(map[QueueName]Copy{suspects: kept, "account/devries": {}})
	if got.ID != 0 || got.Targets[0].Refusal != ForAnother || got.Targets[1].Refusal != OverQuota || len(s.owed()) != 0 {
		t.Errorf("%+v; owed %v", got, s.owed())
	}
	delete(s.limits, "devries")
	if got := s.sifted(map[QueueName]Copy{suspects: kept, "account/devries": {}}); got.ID != 0 || len(s.owed()) != 0 {
		t.Errorf("%+v; owed %v", got, s.owed())
	}
	if q := s.queue(suspects); q.Messages != 0 {
		t.Errorf("%+v", q)
	}
}

// Where nobody could be told at all, whoever sends must hear it all the more: a notification is
// for two of a customer's recipients, and one of them wants it.
func TestMailWithoutASenderIsNotDroppedWhereOnlyTheQuarantineHasRoom(t *testing.T) {
	s := newStory(t)
	s.limits["jansen"] = 50
	a := Arrive{Enqueue: Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: 100, Targets: []Target{
		{Queue: jansen, To: []mail.Recipient{{Address: "wants@jansen.example"}}}, {Queue: suspects, To: []mail.Recipient{{Address: "wary@jansen.example"}}}}},
		Copies: []Copy{{}, {Until: s.now.Add(time.Hour), Room: 1000}}}
	for _, from := range []mail.Address{mail.Null, "quiet@example.net"} {
		a.Enqueue.Envelope.From, a.Enqueue.Targets[0].To[0].Notify = from, mail.NotifyNever
		got := make1(s.bench, func(m *Moves) (Enqueued, error) { return m.Arrive(a, bytes.Repeat([]byte("x"), 100)) })
		if got.ID != 0 || got.Targets[0].Refusal != OverQuota || got.Targets[1].Refusal != ForAnother {
			t.Errorf("mail from %q was taken, and one of its recipients gets nothing: %+v", from, got)
		}
	}
}

func (s *story) letOut(id mail.ID) Acted {
	s.Helper()
	return make1(s.bench, func(m *Moves) (Acted, error) {
		return LetOut{By: "op", Items: []LetOutItem{{Item: Item{suspects, id}, Fields: "X-Released: yes\r\n",
			Targets: []Target{{Queue: jansen, To: []mail.Recipient{{Address: addressIn(suspects)}}}}}}}.Apply(m)
	})
}

func TestReleasedMailIsPushedAtOnce(t *testing.T) {
	s := newStory(t)
	got := s.sifted(map[QueueName]Copy{suspects: {Fields: "X-Verdict: spam\r\n", Until: s.now.Add(time.Hour), Room: 1000}})
	s.limits["jansen"] = 50
	if a := s.letOut(got.ID); a.Done != 0 || len(a.Refused) != 1 {
		t.Fatalf("a full account: %+v", a)
	}
	s.limits["jansen"] = 1000
	if a := s.letOut(got.ID); a.Done != 1 {
		t.Fatalf("%+v", a)
	}
	if text := s.text(jansen, got.ID); text != "X-Released: yes\r\n"+string(bytes.Repeat([]byte("x"), 100)) {
		t.Errorf("it is %q", text)
	}
	s.WantNext(jansen, 0, CauseOperator)
	marked := s.sifted(map[QueueName]Copy{suspects: {Fields: "Subject: [spam] x\r\n", Skip: 10, Until: s.now.Add(time.Hour), Room: 1000}})
	if a := s.letOut(marked.ID); a.Done != 1 || s.text(jansen, marked.ID) != "X-Released: yes\r\n"+string(bytes.Repeat([]byte("x"), 100)) {
		t.Errorf("what the filter had left out is missing: %+v, %q", a, s.text(jansen, marked.ID))
	}
	if q, _, _ := s.reader().Queue(suspects); q.Messages != 0 || s.letOut(got.ID).Missing != 1 {
		t.Errorf("it is still in quarantine: %+v", q)
	}
	if s.Online("jansen") != 2 {
		t.Error("it was not handed over")
	}
	if s.used["jansen"].bytes != 0 {
		t.Errorf("room is left taken: %+v", s.used)
	}
}

// It stands where it would have stood by its arrival, which a session may have passed.
func TestReleasedMailDoesNotWaitForTheTimer(t *testing.T) {
	kept := Copy{Until: mail.At(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)), Room: 1000}
	for name, others := range map[string]Copy{"alone": kept, "beside a recipient who has it in his queue": {}} {
		t.Run(name, func(t *testing.T) {
			s := newStory(t)
			copies := map[QueueName]Copy{suspects: kept}
			if others == (Copy{}) {
				copies[jansen] = others
			}
			id := s.sifted(copies).ID
			last := s.Mail("jansen")
			if s.Start(jansen, CauseNew) != Granted {
				t.Fatal("no session")
			}
			if a := s.letOut(id); a.Done != 1 {
				t.Fatalf("%+v", a)
			}
			s.End(jansen, OutcomeDone, func(f *Finish) { f.SeenTo, f.EarliestRetry = last, s.now.Add(time.Hour) })
			s.WantNext(jansen, 0, CauseOperator)
		})
	}
}

func TestARecipientIsReleasedOnce(t *testing.T) {
	s := newStory(t)
	id := s.sifted(map[QueueName]Copy{suspects: {Until: s.now.Add(time.Hour), Room: 1000}}).ID
	to := []mail.Recipient{{Address: addressIn(suspects)}}
	a := make1(s.bench, func(m *Moves) (Acted, error) {
		return LetOut{By: "op", Items: []LetOutItem{{Item: Item{suspects, id}, Targets: []Target{{jansen, to}, {jansen, to}, {"mailbox/jansen", to}}}}}.Apply(m)
	})
	m, _, err := s.reader().Message(jansen, id)
	if a.Done != 1 || len(m.To) != 1 || err != nil || s.queue("mailbox/jansen").Messages != 0 {
		t.Errorf("%+v; %+v, %v", a, m, err)
	}
}

// A node of the release before answers so: another answer here, and their rows would differ.
func TestAQuarantineIsNoQueueForWhatOlderBuildsDo(t *testing.T) {
	s := newStory(t)
	for what, move := range map[string]func(*Moves) error{
		"hold":    func(m *Moves) error { return HoldQueue{Queue: suspects, By: "op"}.Apply(m) },
		"suspend": func(m *Moves) error { return Suspend{Scope: Scope(suspects), By: "op"}.Apply(m) },
		"blame":   func(m *Moves) error { return Blame{Queue: suspects, Found: &Found{}}.Apply(m) },
		"enqueue": func(m *Moves) error {
			_, err := m.Enqueue(Enqueue{Targets: []Target{{Queue: suspects, To: []mail.Recipient{{Address: "a@b.example"}}}}}, nil)
			return err
		},
	} {
		if err := s.do(move); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%s: %v", what, err)
		}
	}
	for k := range s.db.Scan([]byte{0}, []byte{0xff}, new(error)) {
		t.Errorf("row %q was written", k)
	}
}

func TestQuarantinedMailIsNeitherReturnedNorHeld(t *testing.T) {
	s := newStory(t)
	got := s.sifted(map[QueueName]Copy{suspects: {Until: s.now.Add(48 * time.Hour), Room: 1000}})
	act := func(a Action) Acted {
		return make1(s.bench, func(m *Moves) (Acted, error) {
			return Act{Action: a, Items: []Item{{suspects, got.ID}}, By: "op"}.Apply(m)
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
	if m, ok, err := s.reader().Message(suspects, got.ID); !ok || err != nil || m.Expires != s.now.Add(48*time.Hour) {
		t.Errorf("it came back as %+v, %v", m, err)
	}
}

func TestWhatComesBackIntoQuarantineStaysForADay(t *testing.T) {
	s := newStory(t)
	it := Item{suspects, s.sifted(map[QueueName]Copy{suspects: {Until: s.now.Add(time.Minute), Room: 1000}}).ID}
	for _, a := range []Action{ActRemove, ActRequeue} {
		if done := make1(s.bench, func(m *Moves) (Acted, error) { return Act{Action: a, Items: []Item{it}, By: "op"}.Apply(m) }); done.Done != 1 {
			t.Fatalf("%s: %+v", a, done)
		}
		s.Wait(12 * time.Hour)
		make1(s.bench, func(m *Moves) (Expired, error) { return Expire{Limit: 100}.Apply(m) })
	}
	if _, ok, err := s.reader().Message(it.Queue, it.ID); !ok || err != nil {
		t.Errorf("somebody wanted it back, and it was gone before he could look: %v", err)
	}
}

// The release before knows neither fields nor quarantine.
func TestTheWayBackLeavesNoFieldsAndNoQuarantine(t *testing.T) {
	s := newStory(t)
	both := s.sifted(map[QueueName]Copy{jansen: {Fields: "X-For: jansen\r\n"}, suspects: {Fields: "X-Bad: yes\r\n", Until: s.now.Add(time.Hour), Room: 1000}})
	plain := s.Mail("jansen")
	for last := (Item{}); ; {
		did := make1(s.bench, func(m *Moves) (Item, error) { _, next, err := FormerCopies(m, last, 1); return next, err })
		if last = did; did == (Item{}) {
			break
		}
	}
	if m, _, err := s.reader().Message(jansen, both.ID); err != nil || m.Fields != "" || m.Size != 100 {
		t.Errorf("%+v, %v", m, err)
	}
	var names []QueueName
	for _, r := range s.trash() {
		names = append(names, r.Message.Queue)
		if r.Message.Fields != "" || r.Message.Size != 100 {
			t.Errorf("%+v", r)
		}
	}
	if !slices.Equal(names, []QueueName{jansen}) {
		t.Errorf("in the trash is mail of %v", names)
	}
	for k := range s.db.Scan([]byte("m/"+string(suspects)), kv.PrefixEnd([]byte("m/"+string(suspects))), new(error)) {
		t.Errorf("row %q is left", k)
	}
	if _, err := s.reader().Verify(func(f Fault) { t.Errorf("%+v", f) }, nil); err != nil {
		t.Error(err)
	}
	if m, ok, _ := s.reader().Message(jansen, plain); !ok || m.Size == 0 {
		t.Error("other mail was touched")
	}
}

// A message for two people of a customer, of whom one waits for it: if the other's part had
// the same name in the trash, that release would put it in the place of what waits.
func TestTheWayBackKeepsPartsOfAMessageApart(t *testing.T) {
	s := newStory(t)
	both := s.sifted(map[QueueName]Copy{jansen: {}, suspects: {Until: s.now.Add(time.Hour), Room: 1000}})
	returned := s.mailFor("a@x.example", "b@x.example")
	s.refuse(returned, "a@x.example")
	s.must(func(m *Moves) error {
		_, err := FormerTrash(m, 100)
		return err
	})
	s.must(func(m *Moves) error {
		_, _, err := FormerCopies(m, Item{}, 100)
		return err
	})
	if all := s.trash(); len(all) != 2 {
		t.Errorf("in the trash is %+v", all)
	}
	for _, r := range s.trash() {
		if id := r.Message.ID; id == both.ID || id == returned || r.Message.Queue != jansen {
			t.Errorf("%s stands in the trash of %s, and in the queue", id, r.Message.Queue)
		}
		if a := s.requeue(r.Message.ID); a.Done != 1 {
			t.Errorf("%+v", a)
		}
	}
	if q := s.queue(jansen); q.Messages != 4 {
		t.Errorf("of 4 parts there are %+v", q)
	}
}

// What is released takes nothing's place: a row that cannot be read is kept for whoever mends it.
func TestReleasedMailDoesNotOverwriteADamagedPart(t *testing.T) {
	b := newBench(t)
	defer b.close()
	s := &story{bench: b}
	s.limits["jansen"] = 1000
	id := s.sifted(map[QueueName]Copy{jansen: {}, suspects: {Until: s.now.Add(time.Hour), Room: 1000}}).ID
	s.must(func(m *Moves) error { return m.Tx.Set(messageKey(jansen, id), []byte("damaged")) })
	if a := s.letOut(id); a.Done != 1 {
		t.Fatalf("%+v", a)
	}
	kept, err := 0, error(nil)
	for range s.reader().Aside("", &err) {
		kept++
	}
	if q := s.queue(jansen); q.Messages != 1 || s.used["jansen"].messages != 1 || kept != 1 || err != nil {
		t.Errorf("the queue says %d messages, the account %+v; %d rows were set aside, %v", q.Messages, s.used["jansen"], kept, err)
	}
}
