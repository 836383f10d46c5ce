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

// skipsVirus reports whether a release leaves a message on hold, because it has a virus and the caller did not give its ID. It
// warns about the virus in either case.
func (w *actionWorker) skipsVirus(msg *spool.Message) bool {
	switch {
	case !msg.Hold.IsForVirus():
		return false
	case w.explicitIDs:
		w.Warn(fmt.Sprintf("%s: this message was held for the virus %s", msg.ID, msg.Hold.Virus))
		return false
	}
	w.addWarnings(HeldVirus{msg.ID, msg.Hold.Virus}.warning(w.pauses.caller))
	return true
}
