package spool

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Mail to the world goes back to its sender when its life is over, but not while nobody may try it, nor before it could
// be tried for a day afterwards (doc/design/queue.md). A message's own hold stands in its row, and Release gives it that day. Of
// what stops whole queues the ends are kept here: there may be a million messages behind one.

// ExpireWithGrace is an Expire that knows all this: older builds only know of mail that is held itself.
type ExpireWithGrace struct {
	Limit int `cbor:"1,keyasint"`
}

// Apply does what the passing of time asks for.
func (c ExpireWithGrace) Apply(txn *Txn) (ExpireResult, error) {
	out, err := Expire{Limit: c.Limit, SkipHeld: true, ReportBounces: true, SkipStoppedQueues: true}.Apply(txn)
	if err != nil {
		return out, err
	}
	_, err = deletePrefixFunc(txn.Tx, holdEndPrefix, c.Limit, func(v []byte) bool { return decodeHoldEnd(v).Add(holdEndRetention) <= txn.Now })
	return out, err
}

// holdEndRetention is how long it is known when a hold ended. If all nodes are off for longer, mail may go back before anybody has
// tried it.
const holdEndRetention = 30 * 24 * time.Hour

// lastActive is the last moment up to now at which h was in force; 0: there was none.
func (h *Hold) lastActive(now mail.Time) mail.Time {
	switch {
	case h == nil:
		return 0
	case h.Until == 0:
		return now
	}
	return min(h.Until, now)
}

// holdEnds records when queue holds and suspensions ended, and derives the grace period of outbound mail from that.
type holdEnds struct {
	tx       kv.Tx
	now      mail.Time
	maxRetry time.Duration // the longest retry interval of an outbound queue
}

func (txn *Txn) holdEnds() holdEnds { return holdEnds{txn.Tx, txn.Now, txn.Settings.OutboundRetryMax} }

// recordEnd keeps when h was last in force, which has stopped a scope: it is dropped, or another takes its place. Builds
// that know no Elapse do not keep that.
func (e holdEnds) recordEnd(scope Scope, h *Hold) error {
	if h == nil || scope != ScopeAll && !QueueName(scope).IsOutbound() { // customers' mail does not go back for its age
		return nil
	}
	last, err := e.lastEnd(scope)
	if err != nil {
		return err
	}
	return e.setEnd(scope, max(last, h.lastActive(e.now)))
}

func (e holdEnds) setEnd(scope Scope, at mail.Time) error {
	return e.tx.Set(holdEndKey(scope), appendU64(nil, uint64(at)))
}

// lastEnd is the last end that was kept of a scope; 0: that is long ago.
func (e holdEnds) lastEnd(scope Scope) (mail.Time, error) {
	v, err := e.tx.Get(holdEndKey(scope))
	return decodeHoldEnd(v), err
}

// decodeHoldEnd takes a row that is none, or damaged, for one of long ago.
func decodeHoldEnd(v []byte) mail.Time {
	at, _, _ := cutU64(v)
	return mail.Time(at)
}

// lastStopped is the last moment up to now at which nobody might try q, for it was held or delivery suspended; 0: that is
// long ago.
func (e holdEnds) lastStopped(q *Queue) (mail.Time, error) {
	last := q.Hold.lastActive(e.now)
	for _, scope := range []Scope{ScopeAll, Scope(q.Name)} {
		h, err := Reader{R: e.tx}.suspension(scope)
		if err != nil {
			return 0, err
		}
		end, err := e.lastEnd(scope)
		if err != nil {
			return 0, err
		}
		last = max(last, h.lastActive(e.now), end)
	}
	return last, nil
}

// graceUntil is until when a message of q stays whatever its age is; 0: nothing has kept it from being tried.
func (e holdEnds) graceUntil(q *Queue, msg *Message) (mail.Time, error) {
	last, err := e.lastStopped(q)
	if err != nil || msg.Arrived > last {
		return 0, err
	}
	if q.LastAttempt < last { // nobody has tried it since: its day is still to come
		last = e.now
	}
	return last.Add(expiryGrace), nil
}

// startGrace is for an attempt on q that begins now, or goes on: q.Hold is dropped then if it is over. If it is the first
// one since q was stopped, and late, for all nodes were off or had no time, then that lasted until now.
func (e holdEnds) startGrace(q *Queue, renewal bool) error {
	if err := e.recordEnd(Scope(q.Name), q.Hold); err != nil || renewal {
		return err
	}
	last, err := e.lastStopped(q)
	if err != nil || q.LastAttempt >= last || e.now <= last.Add(e.maxRetry) {
		return err
	}
	for msg := range (Reader{R: e.tx}).Messages(q.Name, 0, &err) {
		if msg.Arrived > last {
			break // all of it came later
		}
		return e.setEnd(Scope(q.Name), e.now)
	}
	if isUndecodable(err) {
		err = nil
	}
	return err
}
