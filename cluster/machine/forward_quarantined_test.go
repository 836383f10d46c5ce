package machine

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// The error from a failed release is shown to the customer, so it must not reveal another account's usage or login.
// After a successful release, the history shows the message as delivered.
func TestReleaseErrorRevealsNothingAboutOtherAccounts(t *testing.T) {
	f := newFixture(t)
	quarantined := spool.Item{Queue: "quarantine/a", ID: f.enqueueTo("quarantine/a").ID}
	release := func(q spool.QueueName) error {
		f.at, f.next = f.at+1, f.next+1
		c := spool.ForwardQuarantined{Item: quarantined, Recipient: recipientFor(quarantined.Queue), By: "account/a", Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "x@there.example"}}}},
			Copies: []spool.Copy{{Sender: &spool.Sender{Login: "a", Forwarded: true}}}}
		replies, _ := f.apply(f.next-1, entryOf(f.at, cmd(ForwardQuarantined{Release: c})))
		return replies[0][0].Err
	}
	for _, q := range []spool.QueueName{"account/bb", "account/nobody"} {
		if err := release(q); err == nil || strings.ContainsAny(err.Error(), "0123456789") || strings.Contains(err.Error(), string(q.Login())) {
			t.Errorf("for %s: %v", q, err)
		}
	}
	if err := release("out/there.example"); err != nil {
		t.Fatal(err)
	}
	if entries, err := (history.Reader{R: f.db}).Lookup(history.AttemptID{ID: quarantined.ID}, "a"); err != nil || len(entries) != 1 || entries[0].State != history.StateDelivered {
		t.Errorf("%+v, %v", entries, err)
	}
}

func TestReleaseBouncesAFullMemberButNotAKeptCopy(t *testing.T) {
	f := newFixture(t)
	item := spool.Item{Queue: "quarantine/a", ID: f.enqueueTo("quarantine/a").ID}
	release := func(full mail.Address) error {
		c := spool.ForwardQuarantined{Item: item, Recipient: recipientFor(item.Queue), By: "op", Targets: []spool.Target{
			{Queue: "account/bb", To: []mail.Recipient{{Address: full}}},
			{Queue: "out/there.example", To: []mail.Recipient{{Address: "x@there.example"}}},
		}}
		return f.firstReplyAt(ProtocolVersion, cmd(ForwardQuarantined{Release: c})).Err
	}
	if err := release(recipientFor(item.Queue)); mail.KindOf(err) != mail.OverQuota {
		t.Errorf("with a kept copy: %v", err)
	}
	if err := release("member@bb.example"); err != nil {
		t.Errorf("with a member: %v", err)
	}
	if dsns, err := (spool.Reader{R: f.db}).PendingDSNs(spool.DSNKey{}, 10); len(dsns) != 1 {
		t.Errorf("pending DSNs %+v: %v", dsns, err)
	}
}
