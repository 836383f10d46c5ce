package spool

import (
	"fmt"
	"slices"

	"bsmtpd/mail"
)

// LetOut takes messages out of quarantines, into the queues where they would have gone.
type LetOut struct {
	Items  []LetOutItem `cbor:"1,keyasint"`
	By     string       `cbor:"2,keyasint"`
	Reason string       `cbor:"3,keyasint,omitempty"`
}

// LetOutItem is one message. Which of its recipients belong to which queue is the
// directory's to say. A recipient whom no target names stays in the quarantine.
type LetOutItem struct {
	Item    Item     `cbor:"1,keyasint"`
	Targets []Target `cbor:"2,keyasint"`

	// In the place of those that it had, as in Message.
	Fields string `cbor:"3,keyasint,omitempty"`
	Skip   int64  `cbor:"4,keyasint,omitempty"`
}

// Apply releases messages. One that its account has no room for stays where it is, and
// Refused tells why.
func (c LetOut) Apply(m *Moves) (Acted, error) {
	if len(c.Items) > MaxItems {
		return Acted{}, invalid("%d messages in one command; at most %d", len(c.Items), MaxItems)
	}
	var out Acted
	for i := range c.Items {
		if err := c.letOut(m, &c.Items[i], &out); err != nil {
			return Acted{}, err
		}
	}
	return out, nil
}

func (of *LetOut) letOut(m *Moves, c *LetOutItem, out *Acted) error {
	if !c.Item.Queue.IsQuarantine() {
		return invalid("%s is not a quarantine", c.Item.Queue)
	}
	msg, ok, err := Reader{R: m.Tx}.Message(c.Item.Queue, c.Item.ID)
	switch {
	case undecodable(err):
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", c.Item.ID, err))
		return m.mendQueue(c.Item.Queue)
	case err != nil:
		return err
	case !ok:
		out.Missing++
		return nil
	}
	if err := (&Copy{Fields: c.Fields, Skip: c.Skip}).check(msg.BodySize()); err != nil {
		return err
	}
	rest := slices.Clone(msg.To)
	for i := range c.Targets {
		free, why, err := c.freed(m, &msg, rest, &c.Targets[i])
		if err != nil {
			return err
		}
		if why != "" {
			out.Refused = append(out.Refused, msg.ID.String()+": "+why)
			continue
		}
		if err := m.pass(&msg, PassedFree, free, of.By, of.Reason); err != nil {
			return err
		}
		rest = slices.DeleteFunc(rest, func(r Recipient) bool {
			return slices.ContainsFunc(free, func(f Recipient) bool { return f.Address == r.Address })
		})
	}
	if len(rest) == len(msg.To) {
		return nil
	}
	out.Done++
	q, err := m.queue(msg.Queue)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		msg.To = rest
		return m.putMessage(&msg)
	}
	if err := m.takeOut(q, &msg); err != nil {
		return err
	}
	if err := m.dropBody(msg.Body); err != nil {
		return err
	}
	return m.putQueue(q)
}

// freed puts a quarantined message into the queue of those of its recipients whom a target
// names, or says why it cannot. rest are those that are left.
func (c *LetOutItem) freed(m *Moves, msg *Message, rest []Recipient, t *Target) (to []Recipient, why string, err error) {
	if !t.Queue.Valid() || t.Queue.IsQuarantine() || t.Queue.Login() != msg.Queue.Login() {
		return nil, "", invalid("a message in %s cannot be released to queue %q", msg.Queue, t.Queue)
	}
	for _, r := range rest {
		if slices.ContainsFunc(t.To, func(want mail.Recipient) bool { return want.Address == r.Address }) {
			to = append(to, r)
		}
	}
	if len(to) == 0 {
		return nil, "", nil
	}
	free := *msg
	free.Queue, free.To, free.Fields, free.Skip, free.Expires = t.Queue, to, c.Fields, c.Skip, 0
	free.Size = msg.BodySize() - c.Skip + int64(len(c.Fields))
	there, ok, err := Reader{R: m.Tx}.Message(free.Queue, free.ID)
	if undecodable(err) { // its place is taken
		err = m.mendQueue(free.Queue)
	}
	if err != nil {
		return nil, "", err
	}
	if ok { // others of its recipients have it there
		there.To, there.RetryAt = append(there.To, to...), 0
		if err := m.putMessage(&there); err != nil {
			return nil, "", err
		}
		return to, "", tryFreed(m, free.Queue)
	}
	if why, err = m.noRoom(Item{Queue: free.Queue, ID: free.ID}, free.Size); err != nil || why != "" {
		return nil, why, err
	}
	if err := m.share(free.Body); err != nil {
		return nil, "", err
	}
	if err := m.insert(&free); err != nil {
		return nil, "", err
	}
	return to, "", tryFreed(m, free.Queue)
}

// tryFreed: a session at work may have passed the place of the message, which is that of its
// arrival, and somebody waits for it.
func tryFreed(m *Moves, q QueueName) error {
	_, err := Trigger{Queue: q, Cause: CauseOperator}.Apply(m)
	return err
}
