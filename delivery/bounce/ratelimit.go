package bounce

import (
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	coalesceDelay       = 500 * time.Millisecond // in which most refusals of one message come together
	limitWindow         = time.Hour
	maxPendingPerSender = 1000      // for one sender; beyond them, what waits longest is told to nobody
	maxPendingBytes     = 256 << 20 // bytes of the originals that are kept for them
)

// rateLimiter decides who is told something now. Senders are easily forged: without it, one
// message to a thousand customers could bring a stranger a thousand notifications, and a
// thousand messages to one customer as well. So a sender gets one notification in an hour
// about one message, and so many about all (limit). Nothing is forgotten for it: what is not
// told now waits where it is owed, and is told later, with all else about its message.
//
// It belongs to one goroutine. What it knows is lost with the process, or when another node
// leads: then a sender may get twice as many in that hour.
type rateLimiter struct {
	notifiedAt map[mail.ID]mail.Time
	senders    map[mail.Address]*senderWindow
}

// senderWindow is what one sender got since then.
type senderWindow struct {
	start   mail.Time
	sent    int
	logged  bool         // the log knows that something waits
	waiting []waitingDSN // in this pass
	size    int64
}

// waitingDSN is what is owed about one message that waits.
type waitingDSN struct {
	created mail.Time
	size    int64
	keys    []spool.DSNKey
}

// beginScan is called before each pass over what is owed.
func (r *rateLimiter) beginScan(now mail.Time) {
	if r.notifiedAt == nil {
		r.notifiedAt, r.senders = map[mail.ID]mail.Time{}, map[mail.Address]*senderWindow{}
	}
	for id, at := range r.notifiedAt {
		if windowExpired(at, now) {
			delete(r.notifiedAt, id)
		}
	}
	for from, win := range r.senders {
		win.waiting, win.size = nil, 0
		if windowExpired(win.start, now) {
			delete(r.senders, from)
		}
	}
}

// windowExpired reports that an hour has gone by, or that the clock was set back.
func windowExpired(at, now mail.Time) bool { return now.Sub(at) >= limitWindow || now < at }

// decision is what becomes of what is owed about one message.
type decision uint8

const (
	decisionSend         decision = iota
	decisionCoalesce              // more about the message may come in a moment
	decisionDefer                 // it waits for its hour
	decisionLimitReached          // the same, for a sender who has not waited in this hour
	decisionDiscard               // news of a delay, which an hour later is none
)

// decide is asked about each message in turn. rows are what is owed about it.
func (r *rateLimiter) decide(dsns []spool.PendingDSN, now mail.Time, limit int) decision {
	dsn := &dsns[0]
	if age := now.Sub(dsn.Created); 0 <= age && age < coalesceDelay {
		return decisionCoalesce
	}
	win := r.senders[dsn.From]
	if win == nil {
		win = &senderWindow{start: now}
		r.senders[dsn.From] = win
	}
	_, notified := r.notifiedAt[dsn.Key.ID]
	if !notified && win.sent < limit {
		win.sent++
		if !onlyDelays(dsns) { // who hears that it is late must not wait for the end
			r.notifiedAt[dsn.Key.ID] = now
		}
		return decisionSend
	}
	if onlyDelays(dsns) {
		return decisionDiscard
	}
	w := waitingDSN{created: dsn.Created, size: dsn.Size}
	for i := range dsns {
		w.keys = append(w.keys, dsns[i].Key)
	}
	win.waiting = append(win.waiting, w)
	win.size += w.size
	if win.logged || notified {
		return decisionDefer
	}
	win.logged = true
	return decisionLimitReached
}

func onlyDelays(dsns []spool.PendingDSN) bool {
	return !slices.ContainsFunc(dsns, func(dsn spool.PendingDSN) bool {
		return slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool { return actionOf(r) != spool.NotifyDelayed })
	})
}

// evictExcess gives back what is too much for a sender to wait: what has waited longest, so that
// forgeries do not keep a later failure of the sender's own mail from being told. Rows are
// read in the order of their messages, and one that was tried for days is new here.
func (r *rateLimiter) evictExcess(from mail.Address) (keys []spool.DSNKey) {
	win := r.senders[from]
	for win != nil && (len(win.waiting) > maxPendingPerSender || win.size > maxPendingBytes && len(win.waiting) > 1) {
		oldest := 0
		for i := range win.waiting {
			if win.waiting[i].created < win.waiting[oldest].created {
				oldest = i
			}
		}
		win.size -= win.waiting[oldest].size
		keys = append(keys, win.waiting[oldest].keys...)
		win.waiting = slices.Delete(win.waiting, oldest, oldest+1)
	}
	return keys
}

// refund takes back that a sender was told.
func (r *rateLimiter) refund(dsn *spool.PendingDSN) {
	delete(r.notifiedAt, dsn.Key.ID)
	if win := r.senders[dsn.From]; win != nil {
		win.sent--
	}
}
