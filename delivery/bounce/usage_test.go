package bounce

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestANotificationSaysWhatFillsAFullAccount(t *testing.T) {
	f := newFixture(t)
	f.server.Usage = func(mail.Login) (spool.UsageBreakdown, error) {
		return spool.UsageBreakdown{Queue: 1 << 20, Mailbox: 19 << 20}, nil
	}
	f.AddPending("els@example.org")
	f.pending[0].To = []spool.DSNRecipient{{Address: "jansen@klant.example", Action: spool.NotifyFailed, Cause: spool.FailQuota,
		Reply: mail.Reply{Code: 552, Status: mail.Status{5, 2, 2}, Text: "the mailbox is full"}}}
	if sent, err := f.server.send(t.Context(), f.pending[0]); !sent || err != nil {
		t.Fatal(sent, err)
	}
	text := strings.Join(strings.Fields(f.sent[0].body), " ")
	if strings.Count(text, "552 5.2.2 the mailbox is full (mostly mail stored in the mailbox)") != 2 || strings.Contains(text, "MiB") {
		t.Error(text)
	}
}
