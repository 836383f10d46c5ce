package machine

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	tracedReceived = "Received: from a by b;\r\n\tdate\r\n"
	tracedBody     = tracedReceived + "Subject: s\r\n\r\ntext\r\n"
)

// enqueueTraced stores tracedBody in one queue.
func (f *fixture) enqueueTraced(q spool.QueueName, c spool.Copy, received spool.Received) mail.ID {
	f.t.Helper()
	c.Expires, c.QuarantineLimit = f.at.Add(time.Hour), 1<<20
	traced := intake.Message{History: history.Arrival{Headers: history.Headers{MessageID: "<1@x>"}}}
	traced.Mail = spool.EnqueueFiltered{Received: received, Copies: []spool.Copy{c}, Enqueue: spool.Enqueue{
		Envelope: mail.Envelope{From: "s@world.example"}, Size: int64(len(tracedBody)),
		Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: recipientFor(q)}}}}}}
	command := cmd(traced)
	command.data = []byte(tracedBody)
	return f.do(command).(spool.EnqueueResult).ID
}

// delivered returns a queued message and its content.
func (f *fixture) delivered(q spool.QueueName, id mail.ID) (spool.Message, string) {
	f.t.Helper()
	r := spool.Reader{R: f.db}
	m, _, err := r.Message(q, id)
	if err != nil {
		f.t.Fatal(err)
	}
	content, err := r.Open(&m)
	if err != nil {
		f.t.Fatal(err)
	}
	defer content.Close()
	b, err := io.ReadAll(content)
	if err != nil || int64(len(b)) != m.Size || m.BodySize() != int64(len(tracedBody)) {
		f.t.Fatalf("%d bytes for a size of %d and a body of %d: %v", len(b), m.Size, m.BodySize(), err)
	}
	return m, string(b)
}

func TestAttachedCopiesMustMatchTheData(t *testing.T) {
	for name, c := range map[string]struct {
		copies []catalog.StagedCopy
		sizes  []int
	}{
		"too few sizes": {make([]catalog.StagedCopy, 2), []int{9}},
		"negative size": {make([]catalog.StagedCopy, 1), []int{-1}},
		"missing data":  {make([]catalog.StagedCopy, 2), []int{6, 6}},
		"short body":    {make([]catalog.StagedCopy, 1), []int{10}},
		"also staged":   {[]catalog.StagedCopy{{Body: 7}}, []int{9}},
		"too many":      {make([]catalog.StagedCopy, 9), slices.Repeat([]int{1}, 9)},
	} {
		f := newFixture(t)
		command := cmd(intake.Message{Mail: spool.EnqueueFiltered{Enqueue: enqueueFor(outQueue, 1, 0)}, MirrorCopies: c.copies, AttachedSizes: c.sizes})
		command.data = make([]byte, 10)
		if replies, _ := f.apply(f.next, entryOf(f.at, command)); mail.KindOf(replies[0][0].Err) != mail.Invalid {
			t.Errorf("%s: %+v", name, replies[0][0])
		}
	}
}

func TestReceivedHeaderGetsTheQueueID(t *testing.T) {
	valid := spool.Received{Header: tracedReceived, IDOffset: strings.IndexByte(tracedReceived, ';')}
	const stamped = "Received: from a by b id ID;\r\n\tdate\r\n"
	long := "X: " + strings.Repeat("x", spool.MaxPrependBytes-5) + "\r\n"
	for name, c := range map[string]struct {
		copy     spool.Copy
		received spool.Received
		want     string
	}{
		"unfiltered": {spool.Copy{}, valid, stamped + "Subject: s\r\n\r\ntext\r\n"},
		"filtered":   {spool.Copy{PrependHeaders: "X: y\r\n"}, valid, "X: y\r\n" + stamped + "Subject: s\r\n\r\ntext\r\n"},
		"tagged": {spool.Copy{PrependHeaders: "X: y\r\n" + tracedReceived + "Subject: [SPAM] s\r\n", SkipBytes: int64(len(tracedReceived + "Subject: s\r\n"))},
			valid, "X: y\r\n" + stamped + "Subject: [SPAM] s\r\n\r\ntext\r\n"},
		"headers at the limit": {spool.Copy{PrependHeaders: long}, valid, long + tracedBody},
		"invalid offset":       {spool.Copy{}, spool.Received{Header: tracedReceived, IDOffset: 999}, tracedBody},
	} {
		f := newFixture(t)
		id := f.enqueueTraced("quarantine/a", c.copy, c.received)
		if _, got := f.delivered("quarantine/a", id); strings.ReplaceAll(got, id.String(), "ID") != c.want {
			t.Errorf("%s: got %.200q, want %.200q", name, got, c.want)
		}
	}
}

// A message that is forwarded from the quarantine gets a new ID. It keeps its Message-ID and the Received header with
// the ID that the sender knows, and is not counted again.
func TestMailForwardedFromQuarantineStaysTraceable(t *testing.T) {
	f := newFixture(t)
	id := f.enqueueTraced("quarantine/a", spool.Copy{PrependHeaders: "X: y\r\n"}, spool.Received{Header: tracedReceived, IDOffset: strings.IndexByte(tracedReceived, ';')})
	original, _ := f.delivered("quarantine/a", id)
	forwardCopy := spool.Copy{PrependHeaders: "Delivered-To: a\r\n", Sender: &spool.Sender{Login: "a", Forwarded: true}}.WithQueueIDOf(&original)
	f.m.protocol = tracingProtocol
	out := f.do(cmd(Screened[MirroredForward]{Command: MirroredForward{Forward: ForwardQuarantined{Release: spool.ForwardQuarantined{
		Item: spool.Item{Queue: "quarantine/a", ID: id}, Recipient: recipientFor("quarantine/a"), By: "op", Copies: []spool.Copy{forwardCopy},
		Targets: []spool.Target{{Queue: "out/x.example", To: []mail.Recipient{{Address: "home@x.example"}}}}}}}})).(spool.EnqueueResult)

	if _, got := f.delivered("out/x.example", out.ID); !strings.HasPrefix(got, "Delivered-To: a\r\nReceived: from a by b id "+id.String()+";\r\n\tdate\r\nSubject") {
		t.Errorf("forwarded as %q", got)
	}
	r := history.Reader{R: f.db}
	if page, err := r.Search(&history.Query{Login: "a", MessageID: "<1@x>"}, history.Cursor{}, 10); err != nil || len(page.Entries) != 2 {
		t.Errorf("found %+v, %v; want the original and the forwarded message", page.Entries, err)
	}
	if got, err := r.Counts(history.DayOf(f.at), "a"); err != nil || got != (history.Counts{history.Quarantine: 1}) {
		t.Errorf("counted %v, %v", got, err)
	}
}
