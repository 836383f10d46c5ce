package spool

import (
	"errors"
	"slices"

	"bsmtpd/mail"
)

// The moves for mail that its customer comes and gets. Package spool/folders makes them.

// VisibleRecipients are the recipients for whom a customer finds a copy of m, each once. What an operator
// holds is kept from him as it is from his server.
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

// RemoveOptions says how a copy leaves that its customer is done with.
type RemoveOptions struct {
	Kind   DispositionKind // DispositionFetched or DispositionDeleted
	By     string
	Reason string

	// MaxTrashBytes bounds the bytes of the account's deleted mail in the trash. With 0 the copies are not kept.
	MaxTrashBytes int64
}

// RemoveCopies takes the copies of some recipients out of their queue, and the message with the last of them. It
// says whose were there. Name all of a message at once: its row is written anew each time, and may be large.
func (txn *Txn) RemoveCopies(it Item, to []mail.Address, opts RemoveOptions) (removed []mail.Address, err error) {
	msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if isUndecodable(err) {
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
		if err := txn.reportDisposition(&msg, opts.Kind, msg.To[i:i+1], truncateText(opts.By), truncateText(opts.Reason)); err != nil {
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
	if err := errors.Join(txn.dequeue(q, &msg), txn.releaseBody(msg.Body), txn.reschedule(q)); err != nil {
		return nil, err
	}
	return removed, txn.putQueue(q)
}

// CopyToMailbox puts one more message with the text of msg into its account's mailbox, for one of its
// recipients. It takes room as any other, and nobody is ever told what becomes of it.
func (txn *Txn) CopyToMailbox(msg Message, to mail.Address) (TargetResult, error) {
	msg.Queue = MailboxQueue(msg.Queue.Login())
	res, err := txn.Charge(msg.Queue, msg.Size)
	if err != nil || res.Refusal != Accepted {
		return res, err
	}
	msg.ID, msg.To = txn.NewID(), []Recipient{{Address: to, Notify: mail.NotifyNever}}
	msg.Arrived, msg.RetryAt, msg.Attempts, msg.Hold, msg.Tracked = txn.Now, 0, 0, nil, false
	if err := txn.retainBody(msg.Body); err != nil {
		return res, err
	}
	return res, txn.insert(&msg)
}

// AddMailboxRecipient gives a recipient of msg to another message of its account's mailbox that has the same text, and reports
// whether that is one. It takes no more room.
func (txn *Txn) AddMailboxRecipient(targetID mail.ID, msg *Message, to mail.Address) (bool, error) {
	target, ok, err := Reader{R: txn.Tx}.Message(MailboxQueue(msg.Queue.Login()), targetID)
	if isUndecodable(err) {
		return false, nil
	}
	if !ok || target.Body != msg.Body || target.PrependHeaders != msg.PrependHeaders || target.SkipBytes != msg.SkipBytes || target.Hold != nil ||
		len(target.To) >= MaxRecipients || slices.ContainsFunc(target.To, func(r Recipient) bool { return r.Address == to }) {
		return false, err
	}
	target.To = append(target.To, Recipient{Address: to, Notify: mail.NotifyNever})
	return true, txn.putMessage(&target)
}

// CheckPushing reports whether a session is at work on a queue. With stop it is asked to end after
// the message in flight, unless the customer's server has come for the mail itself.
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

// PreemptDelivery reports whether mail of a queue may be on the wire. Then its session is asked to end, and no
// other begins for a moment, in which whoever wants to change something asks again. As for Act.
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

// ResumeAfterLease lets a queue be tried that was lent until a time: an attempt that was put off to then
// begins now.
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
