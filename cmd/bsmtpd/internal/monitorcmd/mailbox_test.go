package monitorcmd

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func TestRequeueIsSuggestedOnlyForRestorableMail(t *testing.T) {
	for second, offered := range map[string]bool{"deleted": false, "collected": false, "removed": true} {
		to := []string{"anna@jansen.example", "bob@jansen.example"}
		r := wire.HistoryRow{State: "removed", Recipients: to, Events: []wire.HistoryEvent{{What: "deleted", Recipients: to[:1]}, {What: second, Recipients: to[1:]}}}
		if got := nextStep(&r); strings.Contains(got, "requeue") != offered {
			t.Errorf("%s: %q", second, got)
		}
	}
}

func TestMailboxMailIsNotShownAsQueued(t *testing.T) {
	r := wire.HistoryRow{State: "waiting", InMailbox: true}
	if list, next := formatOutcome(&cli.App{}, &r), nextStep(&r); list != "in the mailbox" || !strings.Contains(next, "in the mailbox") {
		t.Error(list, next)
	}
	s := wire.Status{Messages: 5, Queues: 2, Bytes: 3072, Mailboxes: 1, MailboxMessages: 4, MailboxBytes: 2048}
	if queued, stored := formatQueued(&s), formatStored(&s); queued != "1 message in 1 queue, 1KiB" || stored != "4 messages in 1 account, 2KiB" {
		t.Error(queued, stored)
	}
}
