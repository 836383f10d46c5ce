package spool

import (
	"errors"
	"slices"

	"bsmtpd/mail"
)

// The moves for mail that its customer comes and gets. Package spool/folders makes them.

// Offered are the recipients for whom a customer finds a copy of m, each once. What an operator
// holds is kept from him as it is from his server.
func (m *Message) Offered() []mail.Address {
	if m.Hold != nil {
		return nil
	}
	to, had := make([]mail.Address, 0, len(m.To)), make(map[mail.Address]bool, len(m.To))
	for i := range m.To {
		if a := m.To[i].Address; !had[a] {
			to, had[a] = append(to, a), true
		}
	}
	return to
}

// Taking says how a copy leaves that its customer is done with.
type Taking struct {
	What  Passed // PassedCollected or PassedDeleted
	By    string
	Words string

	// KeepLimit bounds the bytes of the account's deleted mail in the trash. With 0 the copies are not kept.
	KeepLimit int64
}

// Take takes the copies of some recipients out of their queue, and the message with the last of them. It
// says whose were there. Name all of a message at once: its row is written anew each time, and may be large.
func (m *Moves) Take(it Item, to []mail.Address, how Taking) (taken []mail.Address, err error) {
	msg, ok, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if undecodable(err) {
		return nil, m.mendQueue(it.Queue)
	}
	if err != nil || !ok {
		return nil, err
	}
	gone := map[mail.Address]bool{}
	for _, a := range to {
		i := slices.IndexFunc(msg.To, func(r Recipient) bool { return r.Address == a })
		if i < 0 || gone[a] {
			continue
		}
		if err := m.pass(&msg, how.What, msg.To[i:i+1], clip(how.By), clip(how.Words)); err != nil {
			return nil, err
		}
		if how.What == PassedCollected {
			m.Flow.Out++
		}
		taken, gone[a] = append(taken, a), true
	}
	if len(taken) == 0 {
		return nil, nil
	}
	if err := m.keepDeleted(&msg, taken, how); err != nil {
		return nil, err
	}
	q, err := m.queue(it.Queue)
	if err != nil {
		return nil, err
	}
	if msg.To = slices.DeleteFunc(msg.To, func(r Recipient) bool { return gone[r.Address] }); len(msg.To) > 0 {
		return taken, m.putMessage(&msg)
	}
	if err := errors.Join(m.takeOut(q, &msg), m.dropBody(msg.Body), m.arrange(q)); err != nil {
		return nil, err
	}
	return taken, m.putQueue(q)
}

// Twin puts one more message with the text of msg into its account's mailbox, for one of its
// recipients. It takes room as any other, and nobody is ever told what becomes of it.
func (m *Moves) Twin(msg Message, to mail.Address) (TargetResult, error) {
	msg.Queue = MailboxQueue(msg.Queue.Login())
	res, err := m.Charge(msg.Queue, msg.Size)
	if err != nil || res.Refusal != Accepted {
		return res, err
	}
	msg.ID, msg.To = m.NewID(), []Recipient{{Address: to, Notify: mail.NotifyNever}}
	msg.Arrived, msg.RetryAt, msg.Attempts, msg.Hold, msg.Noted = m.Now, 0, 0, nil, false
	if err := m.share(msg.Body); err != nil {
		return res, err
	}
	return res, m.insert(&msg)
}

// Join gives a recipient of msg to another message of its account's mailbox that has the same text, and reports
// whether that is one. It takes no more room.
func (m *Moves) Join(other mail.ID, msg *Message, to mail.Address) (bool, error) {
	twin, ok, err := Reader{R: m.Tx}.Message(MailboxQueue(msg.Queue.Login()), other)
	if undecodable(err) {
		return false, nil
	}
	if !ok || twin.Body != msg.Body || twin.Fields != msg.Fields || twin.Skip != msg.Skip || twin.Hold != nil ||
		len(twin.To) >= MaxRecipients || slices.ContainsFunc(twin.To, func(r Recipient) bool { return r.Address == to }) {
		return false, err
	}
	twin.To = append(twin.To, Recipient{Address: to, Notify: mail.NotifyNever})
	return true, m.putMessage(&twin)
}

// Pushing reports whether a session is at work on a queue. With stop it is asked to end after
// the message in flight, unless the customer's server has come for the mail itself.
func (m *Moves) Pushing(name QueueName, stop bool) (bool, error) {
	q, err := m.queue(name)
	if err != nil || !q.claimed(m.Now) {
		return false, err
	}
	if stop && q.Claim.Cause != CauseATRN {
		m.effect(EffectStop, name, CauseOperator)
	}
	return true, nil
}

// MakeWay reports whether mail of a queue may be on the wire. Then its session is asked to end, and no
// other begins for a moment, in which whoever wants to change something asks again. As for Act.
func (m *Moves) MakeWay(name QueueName) (busy bool, err error) {
	q, err := m.queue(name)
	if err != nil {
		return false, err
	}
	var out Acted
	if busy = q.claimed(m.Now); busy {
		out.Busy = []Item{{Queue: name}}
	}
	return busy, m.afterAct(q, &Act{}, &out)
}

// GiveBack lets a queue be tried that was lent until a time: an attempt that was put off to then
// begins now.
func (m *Moves) GiveBack(name QueueName, until mail.Time) error {
	q, err := m.queue(name)
	if err != nil || q.claimed(m.Now) || q.Next <= m.Now || q.Next > until {
		return err
	}
	if _, err := m.due(q, q.Cause); err != nil {
		return err
	}
	return m.putQueue(q)
}
