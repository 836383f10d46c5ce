package monitorcmd

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
)

// One of three recipients bounces. The outcome must name that recipient, not the last one delivered to.
func TestOutcomeNamesBouncedRecipients(t *testing.T) {
	r := wire.HistoryRow{State: "returned", Recipients: []string{"info@jansen.example", "nobody@jansen.example", "piet@jansen.example"}}
	for i, to := range r.Recipients {
		e := wire.HistoryEvent{Time: time.Unix(int64(i), 0), What: "delivered", Recipients: []string{to}, Words: "250 taken"}
		if i == 1 {
			e.What, e.Words = "returned", "550 who?"
		}
		r.Events = append(r.Events, e)
	}
	tableApp, csvApp := &cli.App{}, &cli.App{Output: "csv"}
	if got, want := formatOutcome(tableApp, &r), "BOUNCED for nobody@jansen.example: 550 who?"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	// A recipient at another domain bounces too. Each server's reply is a separate event.
	reason := "550 5.1.1 there is nobody of this name here, and has never been one, as far as anybody can remember"
	r.Recipients = append(r.Recipients, "els@else.example")
	r.Events = append(r.Events, wire.HistoryEvent{What: "returned", Recipients: r.Recipients[3:], Words: reason})
	if got := formatOutcome(tableApp, &r); !strings.HasPrefix(got, "BOUNCED for nobody@jansen.example +1: 550 5.1.1") || !strings.HasSuffix(got, "…") {
		t.Error(got)
	}
	if got, want := formatOutcome(csvApp, &r), "BOUNCED for nobody@jansen.example els@else.example: "+reason; got != want {
		t.Errorf("a spreadsheet has %s, not %s", got, want)
	}
}

// POP3 and IMAP actions must not be attributed to the customer's server or to an operator.
func TestFetchAndDeleteAreAttributedToTheCustomer(t *testing.T) {
	for state, c := range map[string]struct {
		event      wire.HistoryEvent
		list, show string
	}{
		"delivered": {wire.HistoryEvent{What: "collected", By: "POP3 from 192.0.2.1"}, "fetched after", "fetched by the customer (POP3 from 192.0.2.1)"},
		"removed": {wire.HistoryEvent{What: "deleted", By: "IMAP from 192.0.2.1", Words: "from folder Trash"},
			"deleted by the customer: from folder Trash", "deleted by the customer (IMAP from 192.0.2.1): from folder Trash"},
	} {
		list := formatOutcome(&cli.App{}, &wire.HistoryRow{State: state, Events: []wire.HistoryEvent{c.event}})
		if show := formatHistoryEvent(&c.event); !strings.HasPrefix(list, c.list) || show != c.show {
			t.Errorf("the list says %q, and the whole story %q", list, show)
		}
	}
}
