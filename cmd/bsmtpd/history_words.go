package main

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/api/wire"
)

// becameWidth bounds what a server or filter said in a table; "history show" has all of it.
const becameWidth = 90

// became says in a few words how an attempt ended.
func (a *app) became(r *wire.HistoryRow) string {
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
		text, why = "waits in the queue", ""
		if r.InMailbox {
			text = "in the mailbox"
		}
	case "delivered":
		if last.What == "collected" {
			text = last.What
		}
		text += " after " + span(last.Time.Sub(r.Time))
	case "returned":
		text = "RETURNED to the sender"
		has := r.Reached()
		back := slices.DeleteFunc(r.Those("returned"), func(to string) bool { return slices.Contains(has, to) })
		if len(back) < len(r.Recipients) {
			text += " for " + a.named(back)
		}
	case "removed":
		text += " by " + last.By
		if last.What == "deleted" {
			text = "deleted by the customer"
		}
	case "quarantined":
		text, why = "in QUARANTINE", cmp.Or(r.Reason, last.Words)
	case "expired":
		text, why = "left the quarantine after its time", ""
	case "refused":
		text, why = "REFUSED", cmp.Or(r.Reason, r.Reply)
		if r.Verdict == "defer" {
			text = "put off, the sender comes again"
		}
	}
	if r.Verdict == "tag" {
		text += ", marked as spam"
	}
	if why != "" {
		text += ": " + why
	}
	if letters := []rune(text); len(letters) > becameWidth && !a.csv() {
		text = string(letters[:becameWidth-1]) + "…"
	}
	return text
}

// happened says what an event was, who was in it and what he said.
func happened(e *wire.HistoryEvent) string {
	text := map[string]string{
		"returned": "returned to the sender", "restored": "restored", "released": "released from the quarantine",
		"expired": "left the quarantine after its time", "purged": "removed for good", "quarantined": "kept in quarantine",
		"copied": "forwarded, and kept as well", "let-go": "no longer held", "collected": "collected by the customer", "deleted": "deleted by the customer",
	}[e.What]
	text = cmp.Or(text, e.What)
	switch e.What {
	case "put-off":
		text = "put off, the sender comes again"
		if e.Times > 1 {
			text = fmt.Sprintf("put off %s since then, the sender comes again", plural(e.Times, "time"))
		}
	case "tried":
		text = "tried, and not taken"
		if e.Times > 1 {
			text = fmt.Sprintf("tried, and not taken, as %d times in a row on its queue", e.Times)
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
