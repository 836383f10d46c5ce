package queues

import (
	"fmt"

	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// HeldVirus is a message that is on hold because a rescan has found a virus in it.
type HeldVirus struct {
	ID   mail.ID
	Name string // of the virus
}

// Finding names the message and its virus.
func (v HeldVirus) Finding() string { return fmt.Sprintf("%s contains the virus %s", v.ID, v.Name) }

// Advice says how the caller gets the message out of the queue.
func (v HeldVirus) Advice(c endpoint.Caller) string {
	return c.Remedy(fmt.Sprintf("to check it again: bsmtpd queue rescan %s; to remove it: bsmtpd queue remove %[1]s", v.ID))
}

func (v HeldVirus) warning(c endpoint.Caller) string {
	return v.Finding() + " and stays on hold, unless an operator releases it by its ID; " + v.Advice(c)
}

// HeldViruses returns the viruses among the first maxHeldScan messages of a queue. It skips unreadable records.
func HeldViruses(r spool.Reader, q *spool.Queue) (out []HeldVirus) {
	var scanned, held int64
	for a := range r.Arrivals(spool.Item{Queue: q.Name}, new(error)) {
		if a.Queue != q.Name || held >= q.Held || scanned == maxHeldScan {
			break
		}
		scanned++
		if !a.Held {
			continue
		}
		held++
		if msg, _, _ := r.Message(a.Queue, a.ID); msg.Hold.IsForVirus() {
			out = append(out, HeldVirus{a.ID, msg.Hold.Virus})
		}
	}
	return out
}

// skipUnnamedViruses returns the items of a release without the held viruses, unless the caller gave their IDs. It warns
// about each virus in either case.
func (w *actionWorker) skipUnnamedViruses(items []spool.Item) (out []spool.Item) {
	if w.quarantine || w.cmd.Action != spool.ActRelease {
		return items
	}
	for _, item := range items {
		msg, _, _ := w.h.Node.Spool().Message(item.Queue, item.ID) // the command reports an error
		switch {
		case !msg.Hold.IsForVirus():
			out = append(out, item)
		case w.explicitIDs:
			out = append(out, item)
			w.Warn(fmt.Sprintf("%s: this message was held for the virus %s", item.ID, msg.Hold.Virus))
		default:
			virus := HeldVirus{item.ID, msg.Hold.Virus}
			w.Warnings = addWarnings(w.Warnings, virus.warning(w.pauses.caller))
		}
	}
	return out
}
