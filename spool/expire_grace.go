package spool

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Outbound mail bounces at the end of its queue lifetime, but not while it is held or suspended, and not until it
// has been retried for a day afterward (doc/design/queue.md). A hold on a single message is stored in its record,
// and Release grants that day. The end time of a queue hold or suspension is stored once, not in each message,
// because a queue may hold a million messages.

// ExpireWithGrace is an Expire that also grants the grace period to mail in held or suspended queues. Plain Expire,
// which only old logs contain, considers only holds on single messages.
type ExpireWithGrace struct {
	Limit int `cbor:"1,keyasint"`
}

// Apply processes expired records, and deletes hold end times older than holdEndRetention.
func (c ExpireWithGrace) Apply(txn *Txn) (ExpireResult, error) {
	out, err := Expire{Limit: c.Limit, SkipHeld: true, ReportBounces: true, SkipStoppedQueues: true}.Apply(txn)
	if err != nil {
		return out, err
	}
	_, err = deletePrefixFunc(txn.Tx, holdEndPrefix, c.Limit, func(v []byte) bool { return decodeHoldEnd(v).Add(holdEndRetention) <= txn.Now })
	return out, err
}

// unreadableProtocol is the protocol version from which an unreadable body extends a message's queue lifetime.
const unreadableProtocol = 21

// ExpiresSoon reports whether m has less than a day of its queue lifetime left. If its body is unreadable, a session
// must then record that, to keep it from expiring.
func (m *Message) ExpiresSoon(now mail.Time) bool {
	return m.Expires != 0 && m.Expires < now.Add(expiryGrace)
}

// extendLifetime postpones the expiry of a message whose body was unreadable, so that it is retried for at least a day
// once the body can be read. The caller must store msg.
func (txn *Txn) extendLifetime(msg *Message) error {
	if !msg.ExpiresSoon(txn.Now) || !txn.Since(unreadableProtocol) {
		return nil
	}
	if err := txn.Tx.Delete(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue)); err != nil {
		return err
	}
	return txn.postponeExpiry(msg, txn.Now.Add(2*expiryGrace))
}

// holdEndRetention is how long the end time of a hold is kept. If all nodes are down for longer, mail may bounce
// without a delivery attempt.
const holdEndRetention = 30 * 24 * time.Hour

// lastActive returns the latest time up to now at which h was in force, or 0 if h is nil.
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

	hasAccounts bool // ends are also recorded for account queues; see Reader.LastStopped
}

// AccountHoldEndVersion is the protocol version from which the end of an account queue's hold or suspension is stored.
const AccountHoldEndVersion = 26

func (txn *Txn) holdEnds() holdEnds {
	return holdEnds{txn.Tx, txn.Now, txn.Settings.OutboundRetryMax, txn.Since(AccountHoldEndVersion)}
}

// recordEnd records when h, a hold or suspension of scope that is being removed or replaced, was last in force.
// Builds without ExpireWithGrace do not record this.
func (e holdEnds) recordEnd(scope SuspensionScope, h *Hold) error {
	isNeeded := scope == ScopeAll || QueueName(scope).IsOutbound()
	if QueueName(scope).IsAccount() {
		isNeeded = e.hasAccounts
	}
	if h == nil || !isNeeded {
		return nil
	}
	last, err := Reader{R: e.tx}.lastEnd(scope)
	if err != nil {
		return err
	}
	return e.setEnd(scope, max(last, h.lastActive(e.now)))
}

func (e holdEnds) setEnd(scope SuspensionScope, at mail.Time) error {
	return e.tx.Set(holdEndKey(scope), appendU64(nil, uint64(at)))
}

// lastEnd returns the last recorded end of a hold on scope, or 0 if there is no recent one.
func (r Reader) lastEnd(scope SuspensionScope) (mail.Time, error) {
	v, err := r.R.Get(holdEndKey(scope))
	return decodeHoldEnd(v), err
}

// decodeHoldEnd decodes the end time of a hold. It returns 0 for a missing or damaged record.
func decodeHoldEnd(v []byte) mail.Time {
	at, _, _ := cutU64(v)
	return mail.Time(at)
}

// LastStopped returns the latest time up to now at which an account's queue was held or suspended. That is now itself
// while it is stopped, and 0 if it was not stopped recently.
func (r Reader) LastStopped(login mail.Login, now mail.Time) (mail.Time, error) {
	q, _, err := r.readQueue(AccountQueue(login))
	if err != nil && !mail.IsUndecodable(err) { // a damaged record must not keep mail from being accepted
		return 0, err
	}
	return r.lastStopped(q, now)
}

// lastStopped returns the latest time up to now at which q was held or suspended, or 0 if it was not stopped
// recently.
func (r Reader) lastStopped(q *Queue, now mail.Time) (mail.Time, error) {
	last := q.Hold.lastActive(now)
	for _, scope := range []SuspensionScope{ScopeAll, SuspensionScope(q.Name)} {
		h, err := r.StoredSuspension(scope)
		if err != nil {
			return 0, err
		}
		end, err := r.lastEnd(scope)
		if err != nil {
			return 0, err
		}
		last = max(last, h.lastActive(now), end)
	}
	return last, nil
}

// graceUntil returns the time until which msg stays in q regardless of its age. It returns 0 if q has not been
// stopped since msg arrived.
func (e holdEnds) graceUntil(q *Queue, msg *Message) (mail.Time, error) {
	last, err := Reader{R: e.tx}.lastStopped(q, e.now)
	if err != nil || msg.Arrived > last {
		return 0, err
	}
	if q.LastAttempt < last { // no attempt since the hold ended, so the grace period has not begun
		last = e.now
	}
	return last.Add(expiryGrace), nil
}

// startGrace is called when a claim on q is granted or renewed. It records the end of q.Hold, because the claim
// drops an expired hold. If this is the first attempt since q was stopped and it is overdue, because all nodes were
// down or busy, q counts as stopped until now.
func (e holdEnds) startGrace(q *Queue, renewal bool) error {
	if err := e.recordEnd(SuspensionScope(q.Name), q.Hold); err != nil || renewal {
		return err
	}
	last, err := Reader{R: e.tx}.lastStopped(q, e.now)
	if err != nil || q.LastAttempt >= last || e.now <= last.Add(e.maxRetry) {
		return err
	}
	for msg := range (Reader{R: e.tx}).Messages(q.Name, 0, &err) {
		if msg.Arrived > last {
			break // all messages arrived after the hold
		}
		return e.setEnd(SuspensionScope(q.Name), e.now)
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	return err
}
