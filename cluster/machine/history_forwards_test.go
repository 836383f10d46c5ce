package machine

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestHistoryShowsThatAFullMailboxKeptNoCopy(t *testing.T) {
	f := newFixture(t)
	const own, home = "bb@provider.example", "bb@home.example"
	body := "more than the quota of the account"
	source := mail.ForwardSource{Login: "bb"}
	var m intake.Message
	m.Mail.Enqueue = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{
		{Queue: "mailbox/bb", To: []mail.Recipient{{Address: own, Forwarding: &mail.Forwarding{ForwardSource: source, KeptFor: []mail.Address{home}}}}},
		{Queue: "mailbox/a", To: []mail.Recipient{{Address: home, Forwarding: &mail.Forwarding{ForwardSource: source}}}},
	}}
	m.Mail.Copies = make([]spool.Copy, 2)
	hop := history.Hop{Login: "bb", From: own, To: []mail.Address{home}, KeepCopy: true}
	m.History.Forwards = []history.Forward{{Login: "bb", From: own, Hops: []history.Hop{hop}}}
	c := cmd(m)
	c.data = []byte(body)
	r := f.firstReplyAt(spool.ForwardingVersion, c)
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	entries, err := history.Reader{R: f.db}.Lookup(history.AttemptID{ID: r.Value.(spool.EnqueueResult).ID}, "bb")
	if len(entries) != 1 || entries[0].State != history.StateDelivered || len(entries[0].Events) != 2 {
		t.Fatalf("got %+v, %v", entries, err)
	}
	if e := entries[0].Events[1]; e.Kind != history.Skipped || !strings.Contains(e.Text, "over quota") {
		t.Errorf("the omitted copy has the event %+v", e)
	}
}
