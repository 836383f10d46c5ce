package spool

import (
	"slices"

	"bsmtpd/mail"
)

// ForwardQuarantined is the command that releases a quarantined message to a recipient's forwarding addresses. It
// creates a new message, because the destinations' queues may already have a copy with the original's ID.
type ForwardQuarantined struct {
	Item      Item         `cbor:"1,keyasint"`
	Recipient mail.Address `cbor:"2,keyasint"` // the quarantined recipient to release
	Targets   []Target     `cbor:"3,keyasint"`
	Copies    []Copy       `cbor:"4,keyasint"` // parallel to Targets
	By        string       `cbor:"5,keyasint"`
	Reason    string       `cbor:"6,keyasint,omitempty"`

	OtherRecipients []mail.Address `cbor:"7,keyasint,omitempty"` // also released; forwarding addresses that they share get only one copy
}

// Prepare returns the command that enqueues the message for c.Targets, sharing the stored body. It returns an error
// of kind mail.NotFound if the message is no longer quarantined for c.Recipient.
func (c *ForwardQuarantined) Prepare(txn *Txn) (EnqueueFiltered, error) {
	msg, err := c.loadMessage(txn)
	if err != nil {
		return EnqueueFiltered{}, err
	}
	e := msg.Envelope()
	e.To = nil
	return EnqueueFiltered{Enqueue: Enqueue{Envelope: e, Targets: c.Targets, Size: msg.BodySize(), SharedBody: msg.Body}, Copies: c.Copies}, nil
}

// Releases reports whether an address is one of the released recipients.
func (c *ForwardQuarantined) Releases(a mail.Address) bool {
	return a == c.Recipient || slices.Contains(c.OtherRecipients, a)
}

// Complete removes the released recipients from the quarantine. newID is the ID of the forwarded message.
func (c *ForwardQuarantined) Complete(txn *Txn, newID mail.ID) error {
	msg, err := c.loadMessage(txn)
	if err != nil {
		return err
	}
	reason := "forwarded as message " + newID.String()
	if c.Reason != "" {
		reason = c.Reason + "; " + reason
	}
	var released, rest []Recipient
	for _, r := range msg.To {
		if c.Releases(r.Address) {
			released = append(released, r)
		} else {
			rest = append(rest, r)
		}
	}
	d := Disposition{Kind: DispositionReleased, By: c.By, Reason: reason, ForwardedAs: newID, Quote: c.Reason}
	if err := txn.report(msg, released, d); err != nil {
		return err
	}
	if len(rest) > 0 {
		msg.To = rest
		return txn.putMessage(msg)
	}
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if err := txn.dequeue(q, msg); err != nil {
		return err
	}
	if err := txn.releaseBody(msg.Body); err != nil {
		return err
	}
	return txn.putQueue(q)
}

func (c *ForwardQuarantined) loadMessage(txn *Txn) (*Message, error) {
	if !c.Item.Queue.IsQuarantine() {
		return nil, invalidf("%s is not a quarantine", c.Item.Queue)
	}
	msg, ok, err := Reader{R: txn.Tx}.Message(c.Item.Queue, c.Item.ID)
	if err != nil {
		return nil, err
	}
	if !ok || !slices.ContainsFunc(msg.To, func(r Recipient) bool { return r.Address == c.Recipient }) {
		return nil, mail.Failf(mail.NotFound, "message %s is no longer quarantined for <%s>", c.Item.ID, c.Recipient)
	}
	return &msg, nil
}
