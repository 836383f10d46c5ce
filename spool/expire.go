package spool

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// expiryGrace is how far the expiry of held mail is postponed at a time. It is also the minimum time for which mail
// is retried after its release; see Release.
const expiryGrace = 24 * time.Hour

// Apply processes at most c.Limit expired records.
func (c Expire) Apply(txn *Txn) (ExpireResult, error) {
	if c.Limit < 1 || c.Limit > MaxItems {
		return ExpireResult{}, invalidf("cannot expire %d records at once; use 1 to %d", c.Limit, MaxItems)
	}
	var out ExpireResult
	remaining := c.Limit
	steps := []func(*Txn, int, *ExpireResult) (int, error){c.expireMessages, expireStaged, expireTrash, c.expireSuspensions}
	for _, step := range steps {
		n, err := step(txn, remaining, &out)
		if err != nil {
			return ExpireResult{}, err
		}
		if remaining -= n; remaining <= 0 {
			out.More = true
			break
		}
	}
	return out, nil
}

// HasExpired reports whether an Expire command applied at now would have anything to process.
func (r Reader) HasExpired(now mail.Time) (bool, error) {
	if found, err := r.Bodies().HasExpired(now); found || err != nil {
		return found, err
	}
	for _, prefix := range []string{expiryPrefix, trashExpiryPrefix} {
		var err error
		for range r.R.Scan([]byte(prefix), appendU64([]byte(prefix), uint64(now)+1), &err) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	suspensions, err := r.Suspensions()
	for _, s := range suspensions {
		if s.Hold.Until != 0 && s.Hold.Until <= now {
			return true, nil
		}
	}
	return false, err
}

// expiredKeys returns at most limit keys from the expiry index under prefix whose time has been reached. It
// skips the mail of closed accounts.
func expiredKeys(txn *Txn, prefix string, limit int) ([][]byte, error) {
	var keys [][]byte
	var err error
	upper := appendU64([]byte(prefix), uint64(txn.Now)+1)
	for k := range txn.Tx.Scan([]byte(prefix), upper, &err) {
		if _, _, name, _ := parseTimedKey(prefix, k); txn.IsClosed != nil {
			if closed, err := txn.IsClosed(name.Login()); err != nil {
				return nil, err
			} else if closed {
				continue
			}
		}
		keys = append(keys, append([]byte(nil), k...))
		if len(keys) == limit {
			break
		}
	}
	return keys, err
}

func (c *Expire) expireMessages(txn *Txn, limit int, out *ExpireResult) (int, error) {
	keys, err := expiredKeys(txn, expiryPrefix, limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		if err := txn.Tx.Delete(k); err != nil {
			return 0, err
		}
		_, id, name, err := parseTimedKey(expiryPrefix, k)
		if err != nil {
			continue // a malformed key refers to no message
		}
		msg, ok, err := Reader{R: txn.Tx}.Message(name, id)
		switch {
		case mail.IsUndecodable(err):
			err = txn.repairQueueByName(name)
			out.Damaged++
		case err == nil && ok && c.SkipHeld && name.IsOutbound() && msg.Hold != nil:
			err = txn.postponeExpiry(&msg, txn.Now.Add(expiryGrace))
		case err == nil && ok:
			err = c.expireMessage(txn, &msg, out)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}

func (c *Expire) expireMessage(txn *Txn, msg *Message, out *ExpireResult) error {
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if c.SkipStoppedQueues && msg.Queue.IsOutbound() {
		until, err := txn.holdEnds().graceUntil(q, msg)
		if err != nil {
			return err
		}
		if txn.Since(BoundsVersion) && slices.ContainsFunc(msg.To, Recipient.isUntried) {
			until = max(until, acceptsMailUntil(q.LastSuccess, msg))
		}
		if until > txn.Now {
			return txn.postponeExpiry(msg, until)
		}
	}
	if q.isClaimed(txn.Now) { // the message may be in transit; check again when the claim expires
		return txn.postponeExpiry(msg, q.Claim.Until)
	}
	if msg.Queue.IsQuarantine() {
		out.Quarantined++
		return errors.Join(txn.reportDisposition(msg, DispositionExpired, msg.To, "", ""), txn.dequeue(q, msg), txn.releaseBody(msg.Body), txn.putQueue(q))
	}
	if c.ReportBounces {
		last := txn.delay(q, msg, q.LastAttempt)
		replied := slices.IndexFunc(msg.To, func(r Recipient) bool { return r.LastReply.Code != 0 })
		if replied >= 0 && txn.Since(ForwardingVersion) {
			last = msg.To[replied].failedAttempt(q.LastAttempt)
		}
		if err := txn.report(msg, msg.To, Disposition{Kind: DispositionBounced, Reason: last.Reason, Fault: last.Fault}); err != nil {
			return err
		}
	}
	age := txn.Now.Sub(msg.Arrived)
	f := failure{cause: FailExpired, at: txn.Now, toTrash: txn.Since(ForwardingVersion), by: "queue expiry"}
	text := fmt.Sprintf("could not be delivered in %.1f days: %s", age.Hours()/24, txn.delay(q, msg, q.LastAttempt).Reason)
	err = txn.bounce(q, msg, f, mail.Reply{Code: 451, Status: mail.Status{4, 4, 7}, Text: text}, fault.Generated)
	if err != nil {
		return err
	}
	out.Messages++
	txn.reschedule(q)
	return txn.putQueue(q)
}

// isUntried reports whether the message has never been offered to a server for r.
func (r Recipient) isUntried() bool { return r.LastReply == mail.Reply{} || r.Deferral.Skipped }

// acceptsMailUntil returns how long a destination counts as working after its last delivery, so that msg does not
// expire without an attempt. It returns 0 if there has been no delivery since msg arrived.
func acceptsMailUntil(lastSuccess mail.Time, msg *Message) mail.Time {
	if lastSuccess <= msg.Arrived {
		return 0
	}
	return lastSuccess.Add(expiryGrace)
}

// ConnectError returns LastReason if the last attempt could not open an SMTP session, or else "". Any other reason may
// quote the reply to a message, which in an outbound queue can be another customer's.
func (q *Queue) ConnectError() string {
	last := q.Fault()
	wasRefused := last.IsRefusal() && last.Cause != fault.Banner // a smarthost that refuses every message fails the attempt too
	if q.LastOutcome != OutcomeFailed || wasRefused {
		return ""
	}
	return q.LastReason
}

// interruption returns why the last transfer of m was cut off, as an attempt at the given time. It is zero if it was not.
func (m *Message) interruption(at mail.Time) FailedAttempt {
	for i := range m.To {
		if r := &m.To[i]; r.Deferral.Interruptions > 0 {
			return r.failedAttempt(at)
		}
	}
	return FailedAttempt{}
}

// delay returns why an outbound message waits, for recipients without a reply code. It omits a reply to another
// message, which can name that message's sender or recipient.
func (txn *Txn) delay(q *Queue, msg *Message, at mail.Time) FailedAttempt {
	notAccepted := FailedAttempt{at, "the receiving server has not accepted the message", fault.Info{Cause: fault.Other}}
	cutOff := msg.interruption(at)
	switch {
	case txn.Since(BoundsVersion) && cutOff.Reason != "":
		return cutOff
	case txn.Since(BoundsVersion) && q.ConnectError() == "":
		return notAccepted
	case q.LastOutcome == OutcomeDone && txn.Since(ForwardingVersion):
		return notAccepted
	}
	return FailedAttempt{at, q.LastReason, q.LastFault}
}

// repairQueueByName is like repairQueue, but loads, reschedules and stores the queue record. The caller must not
// hold a copy of that record.
func (txn *Txn) repairQueueByName(name QueueName) error {
	q, err := txn.loadQueue(name)
	if err != nil {
		return err
	}
	if err := txn.repairQueue(q); err != nil {
		return err
	}
	txn.reschedule(q)
	return txn.putQueue(q)
}

func (txn *Txn) postponeExpiry(msg *Message, at mail.Time) error {
	msg.Expires = at
	if err := txn.Tx.Set(timedKey(expiryPrefix, at, msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	return txn.putMessage(msg)
}

func expireStaged(txn *Txn, limit int, out *ExpireResult) (int, error) {
	res, err := txn.bodies().Expire(limit)
	for _, decodeErr := range res.Damaged {
		txn.reportDamage("", decodeErr)
	}
	out.Bodies += res.Dropped
	out.Damaged += len(res.Damaged)
	return res.Scanned, err
}

func (c *Expire) expireSuspensions(txn *Txn, limit int, out *ExpireResult) (int, error) {
	suspensions, err := Reader{R: txn.Tx}.Suspensions()
	if err != nil {
		return 0, err
	}
	n := 0
	for _, s := range suspensions {
		if n == limit {
			break
		}
		if s.Hold.Until == 0 || s.Hold.Until > txn.Now {
			continue
		}
		if c.SkipStoppedQueues {
			if err := txn.holdEnds().recordEnd(s.Scope, &s.Hold); err != nil {
				return n, err
			}
		}
		if err := txn.Tx.Delete(suspendKey(s.Scope)); err != nil {
			return n, err
		}
		out.Suspensions++
		n++
	}
	return n, nil
}
