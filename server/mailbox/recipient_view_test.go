package mailbox_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func TestAnEmergencyInboxHidesNoticesButNotDSNs(t *testing.T) {
	const (
		address   = "eva@jansen.example"
		received  = "Received: from mx.world.example\r\n"
		daemon    = "From: Mail Delivery System <MAILER-DAEMON@mail.example.net>\r\n"
		person    = "From: bob@world.example\r\n"
		generated = "Auto-Submitted: auto-generated\r\n"
		reportID  = "Message-ID: <0MJ5QG0VVT000.dsn1x@mail.example.net>\r\n"
		report    = "Content-Type: multipart/report; report-type=delivery-status; boundary=b\r\n"
	)
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		mbox := openMailbox(t, fx)
		mbox.RestrictTo(address)
		for _, c := range []struct {
			name   string
			sender mail.Address
			header string
			hidden bool
		}{
			{"a login link", mail.Null, daemon + generated, true},
			{"a digest that another server has forwarded", "srs@world.example", received + daemon + generated, true},
			{"a notice with the secret reply address of an abuse case", mail.Null, "From: case-1-secret@mail.example.net\r\n" + generated +
				"Message-ID: <access.1.0035QG0VVT000@mail.example.net>\r\n", true},
			{"a report about a forward", mail.Null, daemon + generated + reportID + report, true},
			{"such a report that another server has forwarded", mail.Null, received + daemon + generated + reportID + report, true},
			{"our DSN", mail.Null, daemon + "Auto-Submitted: auto-replied\r\n" + reportID + report, false},
			{"Sendmail's DSN", mail.Null, received + daemon + "Auto-Submitted: auto-generated (failure)\r\n" + report, false},
			{"an out-of-office reply", mail.Null, received + person + generated, false},
			{"a shop's receipt", "bob@world.example", received + person + generated + "Message-ID: <order.1799420000000@world.example>\r\n", false},
		} {
			data := c.header + "\r\nHello.\r\n"
			target := spool.Target{Queue: spool.AccountQueue("jansen"), To: []mail.Recipient{{Address: address}}}
			m := spool.Enqueue{Envelope: mail.Envelope{From: c.sender}, Targets: []spool.Target{target}, Size: int64(len(data))}
			queued, err := fx.Node.Enqueue(t.Context(), m, strings.NewReader(data))
			if err != nil {
				t.Fatal(err)
			}
			_, err = mbox.Message(folders.Copy{ID: queued.ID, To: address, Queued: true})
			isHidden := mail.KindOf(err) == mail.NotFound
			if isHidden != c.hidden {
				t.Errorf("%s: got %v, want hidden: %v", c.name, err, c.hidden)
			}
		}
	})
}

func TestAnEmergencyInboxListsEachOfItsEntriesInALargeQueueOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		var colleagues []mail.Address
		for i := range 340 { // the second scan ends at eva's entry 1364
			colleagues = append(colleagues, mail.Address(fmt.Sprintf("user%d@jansen.example", i)))
		}
		queue := spool.AccountQueue("jansen")
		mbox := openMailbox(t, fx)
		for range 7 {
			fx.Enqueue(queue, "Subject: Hello\r\n\r\n", colleagues...)
			fx.Enqueue(queue, "Subject: Hello\r\n\r\n", "eva@jansen.example")
		}
		fx.Enqueue(queue, "Subject: Hello\r\n\r\n", "Eva@jansen.example")
		mbox.RestrictTo("eva@jansen.example")
		for below, want := range map[folders.UID][]folders.UID{0: {2388, 2387, 2046, 1705, 1364, 1023, 682, 341}, 1023: {682, 341}, 341: nil} {
			var err error
			var got []folders.UID
			for e := range mbox.NewestFirst(folders.Waiting, below, &err) {
				got = append(got, e.UID)
			}
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("below %d: got %v, want %v: %v", below, got, want, err)
			}
		}
	})
}
