package bounce

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	coalesceDelay       = 500 * time.Millisecond // time to wait for further failures of the same message
	limitWindow         = time.Hour
	maxPendingPerSender = 1000      // messages with waiting DSNs; beyond this, the oldest are discarded
	maxPendingBytes     = 256 << 20 // total size of their retained originals, per sender
)

// rateLimiter limits DSNs to prevent backscatter. Without it, a forged sender could get a thousand DSNs for one
// message to a thousand customers, or for a thousand messages to one customer. In each hour, a sender gets at most
// one DSN per message and Config.PerSender in total. A DSN over the limit stays pending, and is later sent together
// with the other records of its message. See decisionDiscard and evictExcess for the exceptions.
// Only the total applies to mail that a customer has submitted from their own address.
// Success DSNs are counted separately, so that they never delay or evict a bounce.
//
// A rateLimiter is not safe for concurrent use. Its state is lost on a restart or leader change, so a sender may
// get twice the limit in that hour.
type rateLimiter struct {
	notifiedAt map[messageKey]mail.Time
	senders    map[senderKey]*senderWindow
}

// senderKey identifies the DSNs that share an hourly limit.
type senderKey struct {
	from    mail.Address
	success bool
}

// messageKey identifies the pending records that are sent as one DSN. Forwarded copies have their own IDs, but share
// the body. Success is reported separately, because a failure may name a member of a group.
type messageKey struct {
	sender senderKey
	body   spool.BodyID
}

// group holds the pending records that are sent as one DSN. It is never empty.
type group []spool.PendingDSN

func (dsns group) key() messageKey { return keyOf(&dsns[0]) }

func (dsns group) recordKeys() (keys []spool.DSNKey) {
	for i := range dsns {
		keys = append(keys, dsns[i].Key)
	}
	return keys
}

func keyOf(dsn *spool.PendingDSN) messageKey {
	hasProblem := slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool {
		return r.Action != spool.NotifyDelivered && r.Action != spool.NotifyRelayed
	})
	return messageKey{senderKey{dsn.From, !hasProblem}, dsn.Body}
}

// senderWindow tracks one sender's DSNs in the hour since start.
type senderWindow struct {
	start   mail.Time
	sent    int
	logged  bool         // reaching the limit has been logged
	waiting []waitingDSN // rebuilt in each scan
	size    int64
}

// waitingDSN identifies the pending records of one message whose DSN is rate-limited.
type waitingDSN struct {
	created mail.Time
	size    int64
	keys    []spool.DSNKey
}

// beginScan drops expired windows and clears the waiting lists. It must be called before each scan.
func (r *rateLimiter) beginScan(now mail.Time) {
	if r.notifiedAt == nil {
		r.notifiedAt, r.senders = map[messageKey]mail.Time{}, map[senderKey]*senderWindow{}
	}
	maps.DeleteFunc(r.notifiedAt, func(_ messageKey, at mail.Time) bool { return windowExpired(at, now) })
	for from, win := range r.senders {
		win.waiting, win.size = nil, 0
		if windowExpired(win.start, now) {
			delete(r.senders, from)
		}
	}
}

// windowExpired reports whether limitWindow has passed since at, or the clock was set back.
func windowExpired(at, now mail.Time) bool { return now.Sub(at) >= limitWindow || now < at }

// decision is the rate limiter's result for the pending DSNs of one message.
type decision uint8

const (
	decisionSend         decision = iota
	decisionCoalesce              // wait briefly for further failures of the message
	decisionDefer                 // wait for the next hour
	decisionLimitReached          // like decisionDefer, when the sender first exceeds the limit in this hour
	decisionDiscard               // discard a delay warning, which would be outdated in an hour
)

// decide returns the decision for the pending records of one message, and counts a DSN that may be sent.
func (r *rateLimiter) decide(dsns group, now mail.Time, limit int) decision {
	dsn := &dsns[0]
	if age := now.Sub(dsn.Created); 0 <= age && age < coalesceDelay {
		return decisionCoalesce
	}
	key := keyOf(dsn)
	win := r.senders[key.sender]
	if win == nil {
		win = &senderWindow{start: now}
		r.senders[key.sender] = win
	}
	_, notified := r.notifiedAt[key]
	if !notified && win.sent < limit {
		win.sent++
		if !dsn.Authenticated && !dsns.onlyDelays() { // a delay warning must not delay a later bounce
			r.notifiedAt[key] = now
		}
		return decisionSend
	}
	if dsns.onlyDelays() {
		return decisionDiscard
	}
	w := waitingDSN{created: dsn.Created, size: dsn.Size, keys: dsns.recordKeys()}
	win.waiting = append(win.waiting, w)
	win.size += w.size
	if win.logged || notified {
		return decisionDefer
	}
	win.logged = true
	return decisionLimitReached
}

func (dsns group) onlyDelays() bool {
	return !slices.ContainsFunc(dsns, func(dsn spool.PendingDSN) bool {
		return slices.ContainsFunc(dsn.To, func(r spool.DSNRecipient) bool { return actionOf(r) != spool.NotifyDelayed })
	})
}

// evictExcess removes and returns the waiting DSNs that exceed a sender's backlog limits. It evicts the oldest, so
// that forged mail cannot suppress a later bounce of the sender's own mail. Age is the DSN's creation time and not
// the scan order, which follows message IDs: a message that was retried for days has a new DSN.
func (r *rateLimiter) evictExcess(sender senderKey) (keys []spool.DSNKey) {
	win := r.senders[sender]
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

// refund undoes the accounting of decide for a DSN that could not be sent.
func (r *rateLimiter) refund(dsn *spool.PendingDSN) {
	if dsn.Report != nil { // it was not counted
		return
	}
	key := keyOf(dsn)
	delete(r.notifiedAt, key)
	if win := r.senders[key.sender]; win != nil {
		win.sent--
	}
}
