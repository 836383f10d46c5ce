package bounce

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestANotificationSaysWhatFillsAFullAccount(t *testing.T) {
	w := newWorld(t)
	w.s.d.Filling = func(mail.Login) (spool.UsageBreakdown, error) {
		return spool.UsageBreakdown{Queue: 1 << 20, Mailbox: 19 << 20}, nil
	}
	w.Owes("els@example.org")
	w.rows[0].To = []spool.DSNRecipient{{Address: "jansen@klant.example", Action: spool.NotifyFailed, Cause: spool.FailQuota,
		Reply: mail.Reply{Code: 552, Status: mail.Status{5, 2, 2}, Text: "the mailbox is full"}}}
	if told, err := w.s.tell(t.Context(), w.rows[0]); !told || err != nil {
		t.Fatal(told, err)
	}
	text := strings.Join(strings.Fields(w.sent[0].text), " ")
	if strings.Count(text, "552 5.2.2 the mailbox is full (mostly mail stored in the mailbox)") != 2 || strings.Contains(text, "MiB") {
		t.Error(text)
	}
}
