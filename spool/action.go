package spool

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// reserveMicros is how long a queue is closed to new delivery sessions after its session was asked to stop for an
// operator's action. The action is proposed again well within this time.
const reserveMicros = 10_000_000

// Apply performs an operator's action on messages. Items that no longer exist are counted as Missing. Items that
// may be in transit are left unchanged and returned as Busy, because a message must not be delivered after its
// removal was confirmed to the operator.
func (c Act) Apply(txn *Txn) (ActResult, error) {
	if len(c.Items) > MaxItems {
		return ActResult{}, invalidf("%d messages in one command; at most %d", len(c.Items), MaxItems)
	}
	var out ActResult
	touched := map[QueueName]*Queue{} // only used for lookups, so map order does not matter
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

// Release is an Act that releases held messages. Released outbound mail is retried for at least a day, regardless
// of its age, so that it can still reach a server that defers every first attempt.
type Release Act

// Apply postpones the expiry of held outbound messages where necessary, and then releases all items.
func (c Release) Apply(txn *Txn) (ActResult, error) {
	if c.Action != ActRelease {
		return ActResult{}, invalidf("action %q is not a release", c.Action)
	}
	for _, it := range c.Items {
		msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
		if err != nil && !mail.IsUndecodable(err) { // Act.Apply reports a damaged record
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
	switch {
	case busy && c.Action.stopsDelivery() && txn.canRecall(q):
		txn.addEffect(EffectRecall, q.Name, CauseOperator)
	case busy:
		q.ReservedUntil = txn.Now + reserveMicros
		txn.addEffect(EffectStop, q.Name, CauseOperator)
	case q.ReservedUntil > txn.Now && !q.isClaimed(txn.Now):
		q.ReservedUntil = 0
		if q.Next > txn.Now {
			if _, err := txn.makeDue(q, q.Cause); err != nil {
				return err
			}
		}
	}
	txn.reschedule(q)
	return txn.putQueue(q)
}

func (c *Act) actOne(txn *Txn, q *Queue, it Item, out *ActResult) error {
	if c.Action.AppliesToTrash() {
		return c.actOnTrash(txn, q, it, out)
	}
	msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if mail.IsUndecodable(err) {
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", it.ID, err))
		return txn.repairQueue(q)
	}
	if err != nil {
		return err
	}
	if !ok {
		q.dropRecall(it.ID)
		out.Missing++
		return nil
	}
	if c.isOverruled(&msg) {
		out.Missing++
		return nil
	}
	if it.Queue.IsQuarantine() && c.Action != ActRemove {
		out.Refused = append(out.Refused, fmt.Sprintf("%s is in quarantine: release it from there, or remove it", it.ID))
		return nil
	}
	// Held spam is not in transit, and there can be so much of it that stopping the sessions would delay other mail.
	if c.Action.stopsDelivery() && !msg.Hold.IsForSpam() && !txn.recall(q, it.ID) {
		out.Busy = append(out.Busy, it)
		return nil
	}
	out.Done++
	switch c.Action {
	case ActHold:
		if msg.Hold.IsForSpam() { // otherwise undoing the new hold would send it
			return nil
		}
		if msg.Hold == nil {
			q.Held++
		}
		msg.replaceHold(Hold{By: c.By, Reason: c.Reason, At: txn.Now})
		return txn.putMessage(&msg)
	case ActRelease, ActRetry:
		if c.Action == ActRelease && msg.Hold != nil {
			msg.liftHold()
			q.Held = max(0, q.Held-1)
		}
		msg.RetryAt = 0
		return txn.putMessage(&msg)
	case ActBounce:
		if err := txn.reportDisposition(&msg, DispositionBounced, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		f := failure{cause: FailOperator, at: txn.Now, toTrash: txn.TrashBounced, by: ByOperator}
		text := strings.TrimSuffix(txn.Wording("delivery canceled by the administrator: ", "returned by the operator: ")+c.Reason, ": ")
		if txn.Since(InternalReasonVersion) { // the customer can read the reply
			text = "delivery canceled by the administrator"
		}
		return txn.bounce(q, &msg, f, mail.Reply{Code: 554, Status: mail.Status{5, 4, 0}, Text: text}, fault.Canceled)
	case ActRemove:
		if err := txn.reportDisposition(&msg, DispositionRemoved, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		return c.moveToTrash(txn, q, &msg)
	}
	return invalidf("action %d is not known", c.Action)
}

// InternalReasonVersion is the protocol version from which the reply for canceled mail omits the operator's reason.
const InternalReasonVersion = 26

// ByOperator is the TrashEntry.By of mail that an operator has bounced.
const ByOperator = "an operator"

// bounce fails the remaining recipients of a message, and removes it from its queue. A recipient whose last reply
// has no code gets the given reply and cause.
func (txn *Txn) bounce(q *Queue, msg *Message, f failure, reply mail.Reply, cause fault.Cause) error {
	failed := slices.Clone(msg.To)
	for i := range failed {
		if failed[i].LastReply.Code == 0 {
			txn.setReply(&failed[i], reply, cause)
		}
	}
	if err := txn.fail(msg, failed, f); err != nil {
		return err
	}
	if err := txn.dequeue(q, msg); err != nil { // after fail, which reads the folder entries
		return err
	}
	return txn.releaseBody(msg.Body)
}

// Apply holds or releases a whole queue. A hold asks a running delivery session to stop after its current message.
func (c HoldQueue) Apply(txn *Txn) error {
	if err := c.Queue.checkDeliverable(); err != nil {
		return err
	}
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return err
	}
	if c.RecordEnd {
		if err := txn.holdEnds().recordEnd(SuspensionScope(q.Name), q.Hold); err != nil {
			return err
		}
		// A hold that has already expired acts as a release. Otherwise the next attempt would stay scheduled for
		// the end of the previous hold.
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
	txn.reschedule(q)
	return txn.putQueue(q)
}

// Apply suspends or resumes delivery. Suspended queues stay in the schedule, but claims for them are denied.
func (c Suspend) Apply(txn *Txn) error {
	if c.Scope != ScopeAll && QueueName(c.Scope).checkDeliverable() != nil {
		return invalidf("invalid scope %q; use \"all\" or a queue such as account/jansen", c.Scope)
	}
	prev, err := Reader{R: txn.Tx}.StoredSuspension(c.Scope)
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
	txn.addEffect(EffectResumed, "", CauseOperator) // if this effect is lost, the queues are still retried within Settings.Retry
	return nil
}
