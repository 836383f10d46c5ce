package bounce

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	gather      = 500 * time.Millisecond // in which most refusals of one message come together
	oneHour     = time.Hour
	waitingRows = 1000      // for one sender; beyond them, what waits longest is told to nobody
	waitingSize = 256 << 20 // bytes of the originals that are kept for them
)

// restraint decides who is told something now. Senders are easily forged: without it, one
// message to a thousand customers could bring a stranger a thousand notifications, and a
// thousand messages to one customer as well. So a sender gets one notification in an hour
// about one message, and so many about all (limit). Nothing is forgotten for it: what is not
// told now waits where it is owed, and is told later, with all else about its message.
//
// It belongs to one goroutine. What it knows is lost with the process, or when another node
// leads: then a sender may get twice as many in that hour.
type restraint struct {
	told    map[mail.ID]mail.Time
	senders map[mail.Address]*hour
}

// hour is what one sender got since then.
type hour struct {
	since   mail.Time
	told    int
	noted   bool   // the log knows that something waits
	waiting []wait // in this pass
	size    int64
}

// wait is what is owed about one message that waits.
type wait struct {
	since mail.Time
	size  int64
	rows  []spool.DSNKey
}

// begin is called before each pass over what is owed.
func (r *restraint) begin(now mail.Time) {
	if r.told == nil {
		r.told, r.senders = map[mail.ID]mail.Time{}, map[mail.Address]*hour{}
	}
	for id, at := range r.told {
		if past(at, now) {
			delete(r.told, id)
		}
	}
	for from, h := range r.senders {
		h.waiting, h.size = nil, 0
		if past(h.since, now) {
			delete(r.senders, from)
		}
	}
}

// past reports that an hour has gone by, or that the clock was set back.
func past(at, now mail.Time) bool { return now.Sub(at) >= oneHour || now < at }

// choice is what becomes of what is owed about one message.
type choice uint8

const (
	tell  choice = iota
	soon         // more about the message may come in a moment
	later        // it waits for its hour
	over         // the same, for a sender who has not waited in this hour
	never        // news of a delay, which an hour later is none
)

// decide is asked about each message in turn. rows are what is owed about it.
func (r *restraint) decide(rows []spool.PendingDSN, now mail.Time, limit int) choice {
	o := &rows[0]
	if age := now.Sub(o.Created); 0 <= age && age < gather {
		return soon
	}
	h := r.senders[o.From]
	if h == nil {
		h = &hour{since: now}
		r.senders[o.From] = h
	}
	_, again := r.told[o.Key.ID]
	if !again && h.told < limit {
		h.told++
		if !onlyDelays(rows) { // who hears that it is late must not wait for the end
			r.told[o.Key.ID] = now
		}
		return tell
	}
	if onlyDelays(rows) {
		return never
	}
	w := wait{since: o.Created, size: o.Size}
	for i := range rows {
		w.rows = append(w.rows, rows[i].Key)
	}
	h.waiting = append(h.waiting, w)
	h.size += w.size
	if h.noted || again {
		return later
	}
	h.noted = true
	return over
}

func onlyDelays(rows []spool.PendingDSN) bool {
	return !slices.ContainsFunc(rows, func(o spool.PendingDSN) bool {
		return slices.ContainsFunc(o.To, func(r spool.DSNRecipient) bool { return actionOf(r) != spool.NotifyDelayed })
	})
}

// drop gives back what is too much for a sender to wait: what has waited longest, so that
// forgeries do not keep a later failure of the sender's own mail from being told. Rows are
// read in the order of their messages, and one that was tried for days is new here.
func (r *restraint) drop(from mail.Address) (rows []spool.DSNKey) {
	h := r.senders[from]
	for h != nil && (len(h.waiting) > waitingRows || h.size > waitingSize && len(h.waiting) > 1) {
		first := 0
		for i := range h.waiting {
			if h.waiting[i].since < h.waiting[first].since {
				first = i
			}
		}
		h.size -= h.waiting[first].size
		rows = append(rows, h.waiting[first].rows...)
		h.waiting = slices.Delete(h.waiting, first, first+1)
	}
	return rows
}

// failed takes back that a sender was told.
func (r *restraint) failed(o *spool.PendingDSN) {
	delete(r.told, o.Key.ID)
	if h := r.senders[o.From]; h != nil {
		h.told--
	}
}
