package spool

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// reserveMicros is how long no session may begin on a queue whose session was asked
// to end for an operator's change. The change is proposed again much sooner.
const reserveMicros = 10_000_000 // µs

// Apply does an operator's action to messages. Items that are gone are counted,
// items that may be on the wire at this moment are handed back as Busy: what an
// operator removed must not arrive after he was told so.
func (c Act) Apply(txn *Txn) (ActResult, error) {
	if len(c.Items) > MaxItems {
		return ActResult{}, invalidf("%d messages in one command; at most %d", len(c.Items), MaxItems)
	}
	var out ActResult
	touched := map[QueueName]*Queue{} // read by name only, never ranged over
	var order []*Queue
	for _, it := range c.Items {
		name := it.Queue.RestoreTarget()
		q := touched[name]
		if q == nil {
			var err error
			if q, err = txn.loadQueue(name); err != nil {
				return ActResult{}, err
			}
			touched[name] = q
			order = append(order, q)
		}
		if err := c.actOne(txn, q, it, &out); err != nil {
			return ActResult{}, err
		}
	}
	for _, q := range order {
		if err := txn.afterAct(q, &c, &out); err != nil {
			return ActResult{}, err
		}
	}
	return out, nil
}

// Release is an Act that releases messages. Those to the world that were held are tried for a day at
// least, however old they are: a server that puts all mail off at first takes them the second time.
type Release Act

// Apply does the action.
func (c Release) Apply(txn *Txn) (ActResult, error) {
	if c.Action != ActRelease {
		return ActResult{}, invalidf("action %q is not a release", c.Action)
	}
	for _, it := range c.Items {
		msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
		if err != nil && !isUndecodable(err) { // of a damaged row Act tells
			return ActResult{}, err
		}
		minExpiry := txn.Now.Add(expiryGrace)
		if err != nil || !ok || !it.Queue.IsOutbound() || msg.Hold == nil || msg.Expires >= minExpiry {
			continue
		}
		if err := errors.Join(txn.Tx.Delete(timedKey(expiryPrefix, msg.Expires, it.ID, it.Queue)), txn.postponeExpiry(&msg, minExpiry)); err != nil {
			return ActResult{}, err
		}
	}
	return Act(c).Apply(txn)
}

func (txn *Txn) afterAct(q *Queue, c *Act, out *ActResult) error {
	if (c.Action == ActRelease || c.Action == ActRequeue) && txn.OnResume != nil && q.Name.IsAccount() {
		if err := txn.OnResume(txn, q.Name); err != nil {
			return err
		}
	}
	if c.Action == ActRetry || c.Action == ActRelease || c.Action == ActRequeue {
		if _, err := txn.makeDue(q, CauseOperator); err != nil {
			return err
		}
	}
	busy := false
	for _, it := range out.Busy {
		busy = busy || it.Queue == q.Name
	}
	if busy {
		q.ReservedUntil = txn.Now + reserveMicros
		txn.addEffect(EffectStop, q.Name, CauseOperator)
	} else if q.ReservedUntil > txn.Now && !q.isClaimed(txn.Now) {
		q.ReservedUntil = 0
		if q.Next > txn.Now {
			if _, err := txn.makeDue(q, q.Cause); err != nil {
				return err
			}
		}
	}
	if err := txn.reschedule(q); err != nil {
		return err
	}
	return txn.putQueue(q)
}

func (c *Act) actOne(txn *Txn, q *Queue, it Item, out *ActResult) error {
	if c.Action.AppliesToTrash() {
		return c.actOnTrash(txn, q, it, out)
	}
	msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if isUndecodable(err) {
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", it.ID, err))
		return txn.repairQueue(q)
	}
	if err != nil {
		return err
	}
	if !ok {
		out.Missing++
		return nil
	}
	if it.Queue.IsQuarantine() && c.Action != ActRemove {
		out.Refused = append(out.Refused, fmt.Sprintf("%s is in quarantine: release it from there, or remove it", it.ID))
		return nil
	}
	if q.isClaimed(txn.Now) && (c.Action == ActHold || c.Action == ActBounce || c.Action == ActRemove) {
		out.Busy = append(out.Busy, it)
		return nil
	}
	out.Done++
	switch c.Action {
	case ActHold:
		if msg.Hold == nil {
			q.Held++
		}
		msg.Hold = &Hold{By: c.By, Reason: c.Reason, At: txn.Now}
		return txn.putMessage(&msg)
	case ActRelease, ActRetry:
		if c.Action == ActRelease && msg.Hold != nil {
			msg.Hold = nil
			q.Held = max(0, q.Held-1)
		}
		msg.RetryAt = 0
		return txn.putMessage(&msg)
	case ActBounce:
		if err := txn.reportDisposition(&msg, DispositionBounced, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		return txn.bounce(q, &msg, FailOperator, func(r *Recipient) mail.Reply {
			if r.LastReply.Code != 0 {
				return r.LastReply
			}
			return mail.Reply{Code: 554, Status: mail.Status{5, 4, 0}, Text: strings.TrimSuffix(txn.Wording("delivery canceled by the administrator: ", "returned by the operator: ")+c.Reason, ": ")}
		})
	case ActRemove:
		if err := txn.reportDisposition(&msg, DispositionRemoved, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		return c.moveToTrash(txn, q, &msg)
	}
	return invalidf("action %d is not known", c.Action)
}

// ByOperator is Removed.By of what an operator has returned.
const ByOperator = "an operator"

// bounce takes a message out and owes its sender a bounce for all recipients
// that are left.
func (txn *Txn) bounce(q *Queue, msg *Message, cause FailCause, reply func(*Recipient) mail.Reply) error {
	if txn.TrashBounced && cause == FailOperator {
		bounced := make([]Recipient, len(msg.To))
		for i, r := range msg.To {
			r.LastReply = reply(&msg.To[i])
			bounced[i] = r
		}
		if err := txn.trashBounced(msg, bounced, ByOperator); err != nil {
			return err
		}
	}
	if err := txn.dequeue(q, msg); err != nil { // after trashBounced, which reads the folder entries
		return err
	}
	to := dsnRecipients(msg, NotifyFailed, cause, reply, txn.Now)
	if len(to) == 0 {
		return txn.releaseBody(msg.Body)
	}
	return txn.addDSN(msg, to) // the message's count of the body becomes the bounce's
}

// Apply holds a queue as a whole or lifts that. A session at work is asked
// to end after the message in flight.
func (c HoldQueue) Apply(txn *Txn) error {
	if err := c.Queue.checkDeliverable(); err != nil {
		return err
	}
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return err
	}
	if c.RecordEnd {
		if err := txn.holdEnds().recordEnd(Scope(q.Name), q.Hold); err != nil {
			return err
		}
		// A hold that is over when it comes only ends the one before, to whose end the next attempt was put off.
		c.Release = c.Release || c.Until != 0 && c.Until <= txn.Now
	}
	if c.Release {
		q.Hold = nil
		if _, err := txn.makeDue(q, CauseOperator); err != nil {
			return err
		}
	} else {
		q.Hold = &Hold{By: c.By, Reason: c.Reason, At: txn.Now, Until: c.Until}
		if q.isClaimed(txn.Now) {
			txn.addEffect(EffectStop, q.Name, CauseOperator)
		}
	}
	if err := txn.reschedule(q); err != nil {
		return err
	}
	return txn.putQueue(q)
}

// Apply stops delivery by a rule, or lifts one. Queues under the rule keep
// their schedule; a claim for one is denied.
func (c Suspend) Apply(txn *Txn) error {
	if c.Scope != ScopeAll && QueueName(c.Scope).checkDeliverable() != nil {
		return invalidf("invalid scope %q; use \"all\" or a queue such as account/jansen", c.Scope)
	}
	prev, err := Reader{R: txn.Tx}.suspension(c.Scope)
	if err != nil {
		return err
	}
	if c.RecordEnd {
		if err := txn.holdEnds().recordEnd(c.Scope, prev); err != nil {
			return err
		}
	}
	if !c.Resume {
		txn.addEffect(EffectStop, QueueName(c.Scope), CauseOperator)
		return txn.Tx.Set(suspendKey(c.Scope), kv.Encode(Hold{By: c.By, Reason: c.Reason, At: txn.Now, Until: c.Until}))
	}
	if prev == nil {
		return &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("delivery of %s is not suspended", c.Scope)}
	}
	if err := txn.Tx.Delete(suspendKey(c.Scope)); err != nil {
		return err
	}
	if q := QueueName(c.Scope); q.Valid() {
		_, err := Trigger{Queue: q, Cause: CauseOperator, By: c.By}.Apply(txn)
		return err
	}
	txn.addEffect(EffectResumed, "", CauseOperator) // were it lost, the queues would come back within Settings.Retry
	return nil
}
