package monitorcmd

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// maxOutcomeWidth limits the length of an outcome in a table. "bsmtpd history show" prints the full text.
const maxOutcomeWidth = 90

// formatOutcome briefly describes the outcome of an attempt.
func formatOutcome(a *cli.App, r *wire.HistoryRow) string {
	var last wire.HistoryEvent
	if len(r.Events) > 0 {
		last = r.Events[len(r.Events)-1]
	}
	for _, e := range r.Events { // show the bounce, even if deliveries to other recipients followed
		if r.State == "returned" && e.What == "returned" {
			last = e
		}
	}
	text, reason := r.State, last.Words
	switch r.State {
	case "waiting":
		text, reason = "queued", ""
		if r.InMailbox {
			text = "in the mailbox"
		}
	case "delivered":
		if last.What == "collected" {
			text = "fetched"
		}
		text += " after " + output.Duration(last.Time.Sub(r.Time))
	case "returned":
		text = "BOUNCED"
		delivered := r.Reached()
		bounced := slices.DeleteFunc(r.Those("returned"), func(to string) bool { return slices.Contains(delivered, to) })
		if len(bounced) < len(r.Recipients) {
			text += " for " + a.Recipients(bounced)
		}
	case "removed":
		text += " by " + last.By
		if last.What == "deleted" {
			text = "deleted by the customer"
		}
	case "quarantined":
		text, reason = "QUARANTINED", cmp.Or(r.Reason, last.Words)
	case "expired":
		text, reason = "expired from quarantine", ""
	case "refused":
		text, reason = "REJECTED", cmp.Or(r.Reason, r.Reply)
		if r.Verdict == "defer" {
			text = "deferred, sender will retry"
		}
	}
	if r.Verdict == "tag" {
		text += ", tagged as spam"
	}
	if reason != "" {
		text += ": " + reason
	}
	if runes := []rune(text); len(runes) > maxOutcomeWidth && !a.CSV() {
		text = string(runes[:maxOutcomeWidth-1]) + "…"
	}
	return text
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
