package spool

import (
	"iter"
	"time"

	"bsmtpd/mail"
)

// WarnDelayed is the command that records delay warnings for outbound mail, at most one per message.
type WarnDelayed struct {
	Warn     []Item `cbor:"1,keyasint,omitempty"`
	Suppress []Item `cbor:"2,keyasint,omitempty"` // only marked as warned, because the sender has had too many warnings
}

// Apply marks the messages as warned and returns the number of pending DSNs that it created. It skips messages that
// have left the queue or already had their warning.
func (c WarnDelayed) Apply(txn *Txn) (warned int, err error) {
	if n := len(c.Warn) + len(c.Suppress); n < 1 || n > MaxItems {
		return 0, invalidf("cannot process %d delayed messages in one command; use 1 to %d", n, MaxItems)
	}
	for _, it := range c.Suppress {
		if _, err := markDelayWarned(txn, it, false); err != nil {
			return 0, err
		}
	}
	for _, it := range c.Warn {
		dsnAdded, err := markDelayWarned(txn, it, true)
		if err != nil {
			return 0, err
		}
		if dsnAdded {
			warned++
		}
	}
	return warned, nil
}

func markDelayWarned(txn *Txn, it Item, notify bool) (dsnAdded bool, err error) {
	msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if mail.IsUndecodable(err) { // the next delivery session reports the damage
		return false, nil
	}
	if err != nil || !ok || !msg.needsDelayWarning() {
		return false, err
	}
	if notify {
		to, err := delayedRecipients(txn, &msg)
		if err == nil {
			err = txn.addDSN(&msg, to)
		}
		if err != nil {
			return false, err
		}
	}
	msg.DelayWarned = true
	return notify, txn.putMessage(&msg)
}

// needsDelayWarning reports whether m is outbound mail that qualifies for a delay warning and has not had one.
//
// Forwarded mail never qualifies: its sender may be forged, and forged mail is what remote servers defer most.
func (m *Message) needsDelayWarning() bool {
	if !m.Queue.IsOutbound() || m.DelayWarned || m.Hold != nil || m.From.IsNull() || m.Sender != nil && m.Sender.Forwarded {
		return false
	}
	for i := range m.To {
		if m.To[i].Notify.OnDelay() {
			return true
		}
	}
	return false
}

// delayedRecipients returns the recipients to list in a delay warning. Each has its last reply or, if there is
// none, the delayReason.
func delayedRecipients(txn *Txn, msg *Message) ([]DSNRecipient, error) {
	q, _, err := Reader{R: txn.Tx}.Queue(msg.Queue)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	var out []DSNRecipient
	for _, r := range msg.To {
		if !r.Notify.OnDelay() {
			continue
		}
		rcpt := DSNRecipient{Address: r.Address, Original: r.Original, Action: NotifyDelayed, Cause: FailRemote,
			Reply: r.LastReply, LastAttempt: q.LastAttempt, RetryUntil: msg.Expires, Forwarding: r.Forwarding}
		if rcpt.Reply.Code == 0 {
			rcpt.Reply = mail.Reply{Text: txn.delay(&q, msg, q.LastAttempt).Reason}
		}
		out = append(out, rcpt)
	}
	return out, nil
}

// DelayedMessages yields the outbound messages that have been queued for at least age and need a delay warning, by
// queue and in order of arrival.
func (r Reader) DelayedMessages(now mail.Time, age time.Duration, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		for q := range r.Queues(outboundPrefix, err) {
			if !q.Name.IsOutbound() {
				break
			}
			var scanErr error // separate from err, so that a damaged record does not hide other queues
			for msg := range r.Messages(q.Name, 0, &scanErr) {
				if msg.Arrived.Add(age) > now {
					break
				}
				if msg.needsDelayWarning() && !yield(msg) {
					return
				}
			}
			if scanErr != nil && !mail.IsUndecodable(scanErr) {
				*err = scanErr
				return
			}
		}
		if mail.IsUndecodable(*err) {
			*err = nil
		}
	}
}
