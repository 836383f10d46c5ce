package spool

import (
	"iter"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Overdue tells senders that their mail to the world is not delivered yet, once for each message.
type Overdue struct {
	Tell  []Item `cbor:"1,keyasint,omitempty"`
	Quiet []Item `cbor:"2,keyasint,omitempty"` // their senders have heard of enough others: these count as told
}

// Apply does it, and says about how many messages somebody will hear. Those that have left
// meanwhile, or were told of, are passed over.
func (c Overdue) Apply(m *Moves) (told int, err error) {
	if n := len(c.Tell) + len(c.Quiet); n < 1 || n > MaxItems {
		return 0, invalid("cannot process %d delayed messages in one command; use 1 to %d", n, MaxItems)
	}
	for _, it := range c.Quiet {
		if _, err := markOverdue(m, it, false); err != nil {
			return 0, err
		}
	}
	for _, it := range c.Tell {
		owed, err := markOverdue(m, it, true)
		if err != nil {
			return 0, err
		}
		if owed {
			told++
		}
	}
	return told, nil
}

func markOverdue(m *Moves, it Item, tell bool) (owed bool, err error) {
	msg, ok, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if undecodable(err) { // whoever wants to deliver it finds that
		return false, nil
	}
	if err != nil || !ok || !msg.tellsOfDelay() {
		return false, err
	}
	if tell {
		to, err := delayedRecipients(m.Tx, &msg)
		if err == nil {
			err = m.oweKeeping(&msg, to)
		}
		if err != nil {
			return false, err
		}
	}
	msg.Overdue = true
	return tell, m.putMessage(&msg)
}

// tellsOfDelay reports a message whose sender wants to hear that it is late, and has not.
//
// Of mail that was passed on nobody hears it: its sender may be forged, and the forger's mail is
// what other servers put off most.
func (m *Message) tellsOfDelay() bool {
	if !m.Queue.IsOut() || m.Overdue || m.Hold != nil || m.From.IsNull() || m.Sender != nil && m.Sender.Passed {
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
func delayedRecipients(tx kv.Tx, msg *Message) ([]OwedRecipient, error) {
	q, _, err := Reader{R: tx}.Queue(msg.Queue)
	if err != nil && !undecodable(err) {
		return nil, err
	}
	var out []OwedRecipient
	for _, r := range msg.To {
		if !r.Notify.OnDelay() {
			continue
		}
		o := OwedRecipient{Address: r.Address, Original: r.Original, Action: NotifyDelayed, Cause: FailRemote,
			Reply: r.Last, Last: q.LastAttempt, Until: msg.Expires}
		if o.Reply.Code == 0 {
			o.Reply = mail.Reply{Text: q.LastWords}
		}
		out = append(out, o)
	}
	return out, nil
}

// Overdue gives mail to the world that has waited for age and whose sender is to hear that, by
// queue and in order of arrival.
func (r Reader) Overdue(now mail.Time, age time.Duration, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		for q := range r.Queues(outPrefix, err) {
			if !q.Name.IsOut() {
				break
			}
			var damaged error // hides no other queue
			for msg := range r.Messages(q.Name, 0, &damaged) {
				if msg.Arrived.Add(age) > now {
					break
				}
				if msg.tellsOfDelay() && !yield(msg) {
					return
				}
			}
			if damaged != nil && !undecodable(damaged) {
				*err = damaged
				return
			}
		}
		if undecodable(*err) {
			*err = nil
		}
	}
}

func (o *Owed) aboutDelay() bool {
	for i := range o.To {
		if o.To[i].Action == NotifyDelayed {
			return true
		}
	}
	return false
}
