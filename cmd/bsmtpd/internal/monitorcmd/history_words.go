package monitorcmd

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// becameWidth bounds what a server or filter said in a table; "history show" has all of it.
const becameWidth = 90

// became says in a few words how an attempt ended.
func became(a *cli.App, r *wire.HistoryRow) string {
	var last wire.HistoryEvent
	if len(r.Events) > 0 {
		last = r.Events[len(r.Events)-1]
	}
	for _, e := range r.Events { // others may have got it since
		if r.State == "returned" && e.What == "returned" {
			last = e
		}
	}
	text, why := r.State, last.Words
	switch r.State {
	case "waiting":
		text, why = "queued", ""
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
		has := r.Reached()
		back := slices.DeleteFunc(r.Those("returned"), func(to string) bool { return slices.Contains(has, to) })
		if len(back) < len(r.Recipients) {
			text += " for " + a.Recipients(back)
		}
	case "removed":
		text += " by " + last.By
		if last.What == "deleted" {
			text = "deleted by the customer"
		}
	case "quarantined":
		text, why = "QUARANTINED", cmp.Or(r.Reason, last.Words)
	case "expired":
		text, why = "expired from quarantine", ""
	case "refused":
		text, why = "REJECTED", cmp.Or(r.Reason, r.Reply)
		if r.Verdict == "defer" {
			text = "deferred, sender will retry"
		}
	}
	if r.Verdict == "tag" {
		text += ", tagged as spam"
	}
	if why != "" {
		text += ": " + why
	}
	if letters := []rune(text); len(letters) > becameWidth && !a.CSV() {
		text = string(letters[:becameWidth-1]) + "…"
	}
	return text
}

// happened says what an event was, who was in it and what he said.
func happened(e *wire.HistoryEvent) string {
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
