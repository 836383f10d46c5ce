package spool

import (
	"iter"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// WarnDelayed tells senders that their mail to the world is not delivered yet, once for each message.
type WarnDelayed struct {
	Warn     []Item `cbor:"1,keyasint,omitempty"`
	Suppress []Item `cbor:"2,keyasint,omitempty"` // their senders have heard of enough others: these count as told
}

// Apply does it, and says about how many messages somebody will hear. Those that have left
// meanwhile, or were told of, are passed over.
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
	if isUndecodable(err) { // whoever wants to deliver it finds that
		return false, nil
	}
	if err != nil || !ok || !msg.needsDelayWarning() {
		return false, err
	}
	if notify {
		to, err := delayedRecipients(txn.Tx, &msg)
		if err == nil {
			err = txn.addDSNRetainingBody(&msg, to)
		}
		if err != nil {
			return false, err
		}
	}
	msg.DelayWarned = true
	return notify, txn.putMessage(&msg)
}

// needsDelayWarning reports a message whose sender wants to hear that it is late, and has not.
//
// Of mail that was passed on nobody hears it: its sender may be forged, and the forger's mail is
// what other servers put off most.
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

// delayedRecipients is what the sender hears of each recipient: the last words about it, or about its domain.
func delayedRecipients(tx kv.Tx, msg *Message) ([]DSNRecipient, error) {
	q, _, err := Reader{R: tx}.Queue(msg.Queue)
	if err != nil && !isUndecodable(err) {
		return nil, err
	}
	var out []DSNRecipient
	for _, r := range msg.To {
		if !r.Notify.OnDelay() {
			continue
		}
		rcpt := DSNRecipient{Address: r.Address, Original: r.Original, Action: NotifyDelayed, Cause: FailRemote,
			Reply: r.LastReply, LastAttempt: q.LastAttempt, RetryUntil: msg.Expires}
		if rcpt.Reply.Code == 0 {
			rcpt.Reply = mail.Reply{Text: q.LastReason}
		}
		out = append(out, rcpt)
	}
	return out, nil
}

// DelayedMessages gives mail to the world that has waited for age and whose sender is to hear that, by
// queue and in order of arrival.
func (r Reader) DelayedMessages(now mail.Time, age time.Duration, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		for q := range r.Queues(outboundPrefix, err) {
			if !q.Name.IsOutbound() {
				break
			}
			var scanErr error // hides no other queue
			for msg := range r.Messages(q.Name, 0, &scanErr) {
				if msg.Arrived.Add(age) > now {
					break
				}
				if msg.needsDelayWarning() && !yield(msg) {
					return
				}
			}
			if scanErr != nil && !isUndecodable(scanErr) {
				*err = scanErr
				return
			}
		}
		if isUndecodable(*err) {
			*err = nil
		}
	}
}

func (d *PendingDSN) isDelayWarning() bool {
	for i := range d.To {
		if d.To[i].Action == NotifyDelayed {
			return true
		}
	}
	return false
}
