package monitorcmd

import (
	"cmp"
	"fmt"

	"bsmtpd/api/historyview"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// maxOutcomeWidth limits the length of an outcome in a table. "bsmtpd history show" prints the full text.
const maxOutcomeWidth = 90

// formatOutcome briefly describes the outcome of an attempt.
func formatOutcome(a *cli.App, r *wire.HistoryRow) string {
	text := historyview.Outcome(r, a.Recipients, output.Duration)
	if a.CSV() {
		return text
	}
	return truncateToWidth(text, maxOutcomeWidth)
}

// formatHistoryEvent describes an event, including the user or server involved and any reason or reply text.
func formatHistoryEvent(e *wire.HistoryEvent) string {
	text := map[string]string{
		"returned": "bounced", "restored": "restored", "released": "released from quarantine",
		"expired": "expired from quarantine", "purged": "permanently deleted", "quarantined": "quarantined",
		"copied": "forwarded, copy kept", "let-go": "released from hold", "collected": "fetched by the customer", "deleted": "deleted by the customer",
	}[e.What]
	text = cmp.Or(text, e.What)
	switch e.What {
	case "put-off":
		text = "deferred, sender will retry"
		if e.Times > 1 {
			text = fmt.Sprintf("deferred %s since then, sender will retry", output.Plural(e.Times, "time"))
		}
	case "unconfirmed":
		return "sent to " + cmp.Or(e.By, "the server") + ", but its reply was lost; the server may have received the message"
	case "tried":
		text = "delivery deferred"
		if e.Times > 1 {
			text = fmt.Sprintf("delivery deferred (%d consecutive failures for this queue)", e.Times)
		}
	}
	switch {
	case e.By == "":
	case e.What == "delivered":
		text += " to " + e.By
	case e.What == "collected" || e.What == "deleted":
		text += " (" + e.By + ")"
	default:
		text += " by " + e.By
	}
	if e.Words != "" {
		text += ": " + e.Words
	}
	return text
}
