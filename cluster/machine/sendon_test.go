package machine

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// A customer reads why his mail was not released. How much another one holds, and what his account is called, is not
// his business. What did leave waits nowhere.
func TestWhoReleasesMailHearsNothingOfOthers(t *testing.T) {
	d := newDesk(t)
	kept := spool.Item{Queue: "quarantine/a", ID: d.mail("quarantine/a").ID}
	release := func(q spool.QueueName) error {
		d.at, d.next = d.at+1, d.next+1
		c := spool.ForwardQuarantined{Item: kept, Recipient: to(kept.Queue), By: "account/a", Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: "x@there.example"}}}},
			Copies: []spool.Copy{{Sender: &spool.Sender{Login: "a", Forwarded: true}}}}
		replies, _ := d.apply(d.next-1, entryOf(d.at, cmd(SendOn{Release: c})))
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
	if way, err := (history.Reader{R: d.db}).Lookup(history.AttemptID{ID: kept.ID}, "a"); err != nil || len(way) != 1 || way[0].State != history.StateDelivered {
		t.Errorf("%+v, %v", way, err)
	}
}
