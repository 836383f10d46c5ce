package spool

import (
	"fmt"
	"slices"

	"bsmtpd/mail"
)

// SendOn releases a recipient of a message from a quarantine to where his account has his mail forwarded, as a message
// of its own: in one queue several senders could not stand for one.
type SendOn struct {
	Item    Item         `cbor:"1,keyasint"`
	Of      mail.Address `cbor:"2,keyasint"` // from whom it is kept
	Targets []Target     `cbor:"3,keyasint"`
	Copies  []Copy       `cbor:"4,keyasint"` // as Targets
	By      string       `cbor:"5,keyasint"`
	Reason  string       `cbor:"6,keyasint,omitempty"`

	Also []mail.Address `cbor:"7,keyasint,omitempty"` // likewise: their mail goes to some of the same people, who get it once
}

// Kept is the message as it would arrive for those whom c names, with the body that is here. What is
// not there any more is NotFound.
func (c *SendOn) Kept(m *Moves) (Arrive, error) {
	msg, err := c.keptFrom(m)
	if err != nil {
		return Arrive{}, err
	}
	e := msg.Envelope()
	e.To = nil
	return Arrive{Enqueue: Enqueue{Envelope: e, Targets: c.Targets, Size: msg.BodySize(), Shares: msg.Body}, Copies: c.Copies}, nil
}

// SentOn takes the recipient out of the quarantine. as is the message that he has in its place.
func (c *SendOn) SentOn(m *Moves, as mail.ID) error {
	msg, err := c.keptFrom(m)
	if err != nil {
		return err
	}
	words := "forwarded as message " + as.String()
	if c.Reason != "" {
		words = c.Reason + "; " + words
	}
	var free, rest []Recipient
	for _, r := range msg.To {
		if r.Address == c.Of || slices.Contains(c.Also, r.Address) {
			free = append(free, r)
		} else {
			rest = append(rest, r)
		}
	}
	if err := m.pass(msg, PassedFree, free, c.By, words); err != nil {
		return err
	}
	if len(rest) > 0 {
		msg.To = rest
		return m.putMessage(msg)
	}
	q, err := m.queue(msg.Queue)
	if err != nil {
		return err
	}
	if err := m.takeOut(q, msg); err != nil {
		return err
	}
	if err := m.dropBody(msg.Body); err != nil {
		return err
	}
	return m.putQueue(q)
}

func (c *SendOn) keptFrom(m *Moves) (*Message, error) {
	if !c.Item.Queue.IsQuarantine() {
		return nil, invalid("%s is not a quarantine", c.Item.Queue)
	}
	msg, ok, err := Reader{R: m.Tx}.Message(c.Item.Queue, c.Item.ID)
	if err != nil {
		return nil, err
	}
	if !ok || !slices.ContainsFunc(msg.To, func(r Recipient) bool { return r.Address == c.Of }) {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("message %s is no longer quarantined for <%s>", c.Item.ID, c.Of))
	}
	return &msg, nil
}
