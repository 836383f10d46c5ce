// Package historyview formats entries of the message history as text, so that the command line and the portal export
// the same CSV columns.
package historyview

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// CSVHeader returns the names of the columns of CSVRow. They are part of the stable interface. extra names the
// caller's own columns, which keep their position when a column is added.
func CSVHeader(extra ...string) []string {
	return slices.Concat([]string{"at", "id", "from", "to", "size", "what_became_of_it", "subject", "message_id"}, extra, []string{"header_from"})
}

// CSVRow returns the cells of an entry, with its time in zone. They contain untrusted text, which the caller must
// sanitize. formatDelay is passed to Outcome. extra holds the cells of the caller's own columns.
func CSVRow(r *wire.HistoryRow, zone *time.Location, formatDelay func(time.Duration) string, extra ...string) []string {
	size := ""
	if r.Size != 0 {
		size = strconv.FormatInt(r.Size, 10)
	}
	join := func(addresses []string) string { return strings.Join(addresses, " ") }
	cells := []string{r.Time.In(zone).Format(time.DateTime), r.ID, Sender(r), join(r.Recipients), size, Outcome(r, join, formatDelay), r.Subject, r.MessageID}
	return append(append(cells, extra...), join(r.HeaderFrom))
}

// Sender returns the sender of r. For an aggregate of many attempts, it returns their number and client address.
func Sender(r *wire.HistoryRow) string {
	if r.Times == 0 {
		return cmp.Or(r.Sender, r.Client)
	}
	count := strconv.FormatInt(r.Times, 10) + " attempts"
	if r.Times == 1 {
		count = "1 attempt"
	}
	return count + " from " + cmp.Or(r.Client, "several networks")
}

// Outcome briefly describes the outcome of an attempt. formatAddresses formats the recipients of a partial bounce,
// and formatDelay the time from arrival to delivery.
func Outcome(r *wire.HistoryRow, formatAddresses func([]string) string, formatDelay func(time.Duration) string) string {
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
		if r.OnHold || r.Held { // 1.2.0 sets only Held
			text = "on hold"
		}
		if r.InMailbox {
			text = "in the mailbox"
		}
		if r.InJunk {
			text += ", filed in Junk"
		}
	case "delivered":
		if last.What == "collected" {
			text = "fetched"
		}
		text += " after " + formatDelay(last.Time.Sub(r.Time))
	case "returned":
		text = "BOUNCED"
		delivered := r.Reached()
		bounced := slices.DeleteFunc(r.RecipientsWithEvent("returned"), func(to string) bool { return slices.Contains(delivered, to) })
		if len(bounced) < len(r.Recipients) {
			text += " for " + formatAddresses(bounced)
		}
	case "removed":
		switch {
		case last.IsEviction():
			text = "deleted from Junk to make room"
		case last.What == "deleted":
			text = "deleted by the customer"
		case last.By != "":
			text += " by " + last.By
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
	switch rescan := lastRescan(r); {
	case rescan == "virus":
		text += ", virus found by a rescan"
	case rescan == "spam":
		text += ", tagged as spam by a rescan"
	case r.Verdict == "tag":
		text += ", tagged as spam"
	}
	if reason != "" {
		text += ": " + reason
	}
	return text
}

// lastRescan returns the meaning of the last event that has changed the verdict on an attempt, or "" if there is none.
func lastRescan(r *wire.HistoryRow) string {
	for _, e := range slices.Backward(r.Events) {
		if e.What == "rescanned" {
			return e.Meaning
		}
	}
	return ""
}
