package notice

import (
	"context"
	"iter"
	"strings"
	"testing"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	ours "bsmtpd/mail"
	"bsmtpd/spool"
)

func (f *digestFixture) QueueTrash(q spool.QueueName, _ ours.ID, _ *error) iter.Seq[spool.TrashEntry] {
	f.mu.Lock()
	defer f.mu.Unlock()
	trash := f.trash
	return func(yield func(spool.TrashEntry) bool) {
		for _, r := range trash {
			if r.Message.Queue == q && !yield(r) {
				return
			}
		}
	}
}

// An attacker could otherwise suppress a customer's digest details, by forging a digest that the customer's server
// rejects.
func TestRejectionOfForgedDigestIsIgnored(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.advanceTo("12:00")
		f.quarantine(policy.CategorySpam, "", "Subject: you have won the lottery\r\n\r\nx\r\n")
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
		f.bodies[1000] = "Received: from bulk.example (bulk.example [192.0.2.1])\r\n\tby mx.example.net with ESMTP id 1; Mon, 1 Jan 2001 00:00:00 +0000\r\n" + f.digests[0]
		f.trash = append(f.trash, spool.TrashEntry{Message: spool.Message{ID: 1000, Queue: "mailbox/jansen"}, Bounced: []ours.Address{"jansen@provider.example"}, Reason: "554 5.7.1 this is spam"})
		f.quarantine(policy.CategorySpam, "", "Subject: the lottery waits\r\n\r\nx\r\n")
		f.advanceTo("07:10")
		f.wantDigests(2, "on the next day")
		if _, text := f.readDigest(1); !strings.Contains(text, "the lottery waits") {
			t.Error(text)
		}
	})
}

// The customer's own content filter rejects digests because they quote spam. Without a fallback, quarantined mail
// would expire without the customer being notified.
func TestDigestOmitsDetailsAfterRejection(t *testing.T) {
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		withDigester(t, func(_ context.Context, f *digestFixture) {
			f.locale = locale
			f.advanceTo("12:00")
			f.quarantine(policy.CategorySpam, "", "Subject: you have won the lottery\r\n\r\nx\r\n")
			f.advanceTo("07:10")
			f.wantDigests(1, "in the morning")

			// The server rejects the digest and an unrelated null-sender message.
			f.bodies[1000], f.bodies[1001] = "Message-ID: <1@else.example>\r\n\r\n", f.digests[0]
			for id := ours.ID(1000); id <= 1001; id++ {
				f.trash = append(f.trash, spool.TrashEntry{Message: spool.Message{ID: id, Queue: "mailbox/jansen"}, Bounced: []ours.Address{"jansen@provider.example"}, Reason: "554 5.7.1 this is spam"})
			}
			f.quarantine(policy.CategorySpam, "", "Subject: the lottery waits\r\n\r\nx\r\n")
			f.quarantine(policy.CategoryFile, "x.bat is a batch file", "Subject: lottery numbers\r\n\r\nx\r\n")
			f.advanceTo("07:10")
			f.wantDigests(2, "on the next day")
			subject, text := f.readDigest(1)
			if !strings.Contains(subject, ": 2 ") || strings.Contains(text, "lottery") || strings.Contains(text, "bat") || strings.Contains(text, "bulk.example") ||
				!strings.Contains(text, "help@provider.example") || !strings.Contains(text, "mx.example.net") {
				t.Errorf("%s\n%s", subject, text)
			}
			if !strings.Contains(f.log.String(), "554 5.7.1 this is spam") {
				t.Errorf("the rejection was not logged:\n%s", &f.log)
			}

			f.trash = f.trash[:1] // the rejected digest has expired from the trash
			f.quarantine(policy.CategorySpam, "", "Subject: the lottery is over\r\n\r\nx\r\n")
			f.advanceTo("07:10")
			f.wantDigests(3, "days later")
			if _, text := f.readDigest(2); !strings.Contains(text, "the lottery is over") {
				t.Error(text)
			}
		})
	}
}
