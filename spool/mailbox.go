package spool

import (
	"errors"
	"slices"

	"bsmtpd/mail"
)

// This file has the state transitions for mail that customers fetch. Package spool/folders calls them.

// VisibleRecipients returns the distinct recipients for which the customer sees a copy of m. A held message has
// none, because a hold prevents fetching as well as SMTP delivery.
func (m *Message) VisibleRecipients() []mail.Address {
	if m.Hold != nil {
		return nil
	}
	to, seen := make([]mail.Address, 0, len(m.To)), make(map[mail.Address]bool, len(m.To))
	for i := range m.To {
		if a := m.To[i].Address; !seen[a] {
			to, seen[a] = append(to, a), true
		}
	}
	return to
}

// RemoveOptions describes the removal of copies that a customer has fetched or deleted.
type RemoveOptions struct {
	Kind   DispositionKind // DispositionFetched or DispositionDeleted
	By     string
	Reason string

	FromFolder, ToFolder string // as in Disposition

	// MaxTrashBytes bounds the bytes of the account's deleted mail in the trash. With 0 the copies are not kept.
	MaxTrashBytes int64
}

// RemoveCopies removes recipients from a message, and removes the message from its queue if none are left. It
// returns the recipients that it found. Pass all recipients of a message in one call, because each call rewrites
// the record, which may be large.
func (txn *Txn) RemoveCopies(it Item, to []mail.Address, opts RemoveOptions) (removed []mail.Address, err error) {
	msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if mail.IsUndecodable(err) {
		return nil, txn.repairQueueByName(it.Queue)
	}
	if err != nil || !ok {
		return nil, err
	}
	isRemoved := map[mail.Address]bool{}
	for _, a := range to {
		i := slices.IndexFunc(msg.To, func(r Recipient) bool { return r.Address == a })
		if i < 0 || isRemoved[a] {
			continue
		}
		d := Disposition{Kind: opts.Kind, By: truncateText(opts.By), Reason: truncateText(opts.Reason),
			FromFolder: opts.FromFolder, ToFolder: opts.ToFolder}
		if err := txn.report(&msg, msg.To[i:i+1], d); err != nil {
			return nil, err
		}
		if opts.Kind == DispositionFetched {
			txn.Flow.Out++
		}
		removed, isRemoved[a] = append(removed, a), true
	}
	if len(removed) == 0 {
		return nil, nil
	}
	if err := txn.trashDeleted(&msg, removed, opts); err != nil {
		return nil, err
	}
	q, err := txn.loadQueue(it.Queue)
	if err != nil {
		return nil, err
	}
	if msg.To = slices.DeleteFunc(msg.To, func(r Recipient) bool { return isRemoved[r.Address] }); len(msg.To) > 0 {
		return removed, txn.putMessage(&msg)
	}
	if err := errors.Join(txn.dequeue(q, &msg), txn.releaseBody(msg.Body)); err != nil {
		return nil, err
	}
	txn.reschedule(q)
	return removed, txn.putQueue(q)
}

// CopyToMailbox adds a new message with the content of msg to the account's mailbox, for recipient to. The copy is
// charged to the quota. It is not tracked and never causes a DSN.
func (txn *Txn) CopyToMailbox(msg Message, to mail.Address) (TargetResult, error) {
	msg.Queue = MailboxQueue(msg.Queue.Login())
	res, err := txn.Charge(msg.Queue, msg.Size)
	if err != nil || res.Refusal != Accepted {
		return res, err
	}
	msg.ID, msg.To = txn.NewID(), []Recipient{{Address: to, Notify: mail.NotifyNever}}
	msg.Arrived, msg.RetryAt, msg.Attempts, msg.Hold, msg.Tracked, msg.Origin = txn.Now, 0, 0, nil, false, nil
	if err := txn.retainBody(msg.Body); err != nil {
		return res, err
	}
	return res, txn.insert(&msg)
}

// AddMailboxRecipient adds to, a recipient of msg, to the message targetID in the same account's mailbox, and
// reports whether it could. The target must have the same content, must not be held, and must not have that
// recipient yet. No quota is charged.
func (txn *Txn) AddMailboxRecipient(targetID mail.ID, msg *Message, to mail.Address) (bool, error) {
	target, ok, err := Reader{R: txn.Tx}.Message(MailboxQueue(msg.Queue.Login()), targetID)
	if mail.IsUndecodable(err) {
		return false, nil
	}
	if !ok || target.Body != msg.Body || target.PrependHeaders != msg.PrependHeaders || target.SkipBytes != msg.SkipBytes || target.Hold != nil ||
		target.OriginalTo != msg.OriginalTo ||
		len(target.To) >= MaxRecipients || slices.ContainsFunc(target.To, func(r Recipient) bool { return r.Address == to }) {
		return false, err
	}
	target.To = append(target.To, Recipient{Address: to, Notify: mail.NotifyNever})
	return true, txn.putMessage(&target)
}

// CheckPushing reports whether a delivery session has claimed a queue. If stop is set, it asks the session to stop
// after its current message, unless it is an ATRN session.
func (txn *Txn) CheckPushing(name QueueName, stop bool) (bool, error) {
	q, err := txn.loadQueue(name)
	if err != nil || !q.isClaimed(txn.Now) {
		return false, err
	}
	if stop && q.Claim.Cause != CauseATRN {
		txn.addEffect(EffectStop, name, CauseOperator)
	}
	return true, nil
}

// PreemptDelivery reports whether mail from a queue may be in transit. If so, it asks the session to stop and
// briefly blocks new sessions, as Act does, so that the caller can retry its change.
func (txn *Txn) PreemptDelivery(name QueueName) (busy bool, err error) {
	q, err := txn.loadQueue(name)
	if err != nil {
		return false, err
	}
	var out ActResult
	if busy = q.isClaimed(txn.Now); busy {
		out.Busy = []Item{{Queue: name}}
	}
	return busy, txn.afterAct(q, &Act{}, &out)
}

// ResumeAfterLease is called when a POP3 lease that was to last until the given time is released. If the queue's
// next attempt is scheduled no later than that time, it becomes due now.
func (txn *Txn) ResumeAfterLease(name QueueName, until mail.Time) error {
	q, err := txn.loadQueue(name)
	if err != nil || q.isClaimed(txn.Now) || q.Next <= txn.Now || q.Next > until {
		return err
	}
	if _, err := txn.makeDue(q, q.Cause); err != nil {
		return err
	}
	return txn.putQueue(q)
}
