package portal

import (
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestConfirmationNamesStoredMail(t *testing.T) {
	for want, counts := range map[string]wire.MailboxCounts{
		"This changes customers' mailboxes":           {InMailboxes: 2},
		"stored in mailboxes and will not be changed": {SkippedMailboxes: 2},
	} {
		fx := newFixture(t, map[string]any{"POST /messages/selections": wire.Selection{Messages: 3, MailboxCounts: counts}})
		if _, text, _ := fx.request("/confirm?do=remove&by=message&all=1", nil); !strings.Contains(text, want) {
			t.Errorf("the page for %+v lacks %q: %s", counts, want, text)
		}
	}
}
