package recipient

import (
	"cmp"
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// RemoteCopy is the copy of a forwarded message for one remote target.
type RemoteCopy struct {
	Copy      spool.Copy
	Recipient func(mail.Recipient) mail.Recipient // returns the target with its DSN parameters
}

// RemoteCopies holds a RemoteCopy for each remote target of a forward.
type RemoteCopies map[mail.Address]RemoteCopy

// SenderFunc returns the envelope sender for a message that an account or user mailbox forwards.
type SenderFunc func(forwarder mail.Login) (relay.ForwardSender, error)

// RemoteCopies returns the copies for the remote targets of a forwarded address, or nil if one has no usable envelope
// sender. Each is base with its own Delivered-To headers, envelope sender and account.
func (r *Result) RemoteCopies(base spool.Copy, senderOf SenderFunc) (RemoteCopies, error) {
	copies := RemoteCopies{}
	for _, t := range r.Expansion.Targets {
		if t.Destination.Account != nil {
			continue
		}
		sender, err := senderOf(cmp.Or(t.Forwarder, r.Holder().Login))
		if err != nil || sender.NoSender {
			return nil, err
		}
		c := base
		c.PrependHeaders = t.DeliveredToHeaders() + base.PrependHeaders
		c.From = sender.From
		c.OriginalFrom = sender.Original
		c.Sender = r.Sender()
		copies[t.To] = RemoteCopy{c, sender.Recipient}
	}
	return copies, nil
}

// StaysInAccount reports whether a final recipient is in the account of the address, as a forward's kept copy is.
func (r *Result) StaysInAccount() bool {
	return slices.ContainsFunc(r.Deliveries(mail.Recipient{}), func(d Delivery) bool { return r.IsOwn(d.Destination) })
}

// FindTarget returns the index of the target that the recipient can join if it needs the copy c, or -1. copies is
// parallel to targets.
//
// An inbound queue has one target. Outbound recipients share one only if their copies have the same sender and
// headers, but no address gets two copies from one sender.
func (d Delivery) FindTarget(targets []spool.Target, copies []spool.Copy, c spool.Copy) int {
	found := -1
	for i, t := range targets {
		switch {
		case t.Queue != d.Queue:
		case !t.Queue.IsOutbound():
			return i
		case !haveSameSender(&copies[i], &c):
		case d.isIn(t):
			return i
		case copies[i].PrependHeaders == c.PrependHeaders:
			found = i
		}
	}
	return found
}

// AddWithCopy adds the recipient to the target that FindTarget selects, or else appends a target with the copy c.
func (d Delivery) AddWithCopy(targets []spool.Target, copies []spool.Copy, c spool.Copy) ([]spool.Target, []spool.Copy) {
	i := d.FindTarget(targets, copies, c)
	if i < 0 {
		return append(targets, spool.Target{Queue: d.Queue, To: []mail.Recipient{d.To}}), append(copies, c)
	}
	d.join(&targets[i])
	return targets, copies
}

// join adds the recipient to t, unless its address is already there.
func (d Delivery) join(t *spool.Target) {
	for i := range t.To {
		if t.To[i].Address == d.To.Address {
			t.To[i].MergeForwarding(d.To)
			return
		}
	}
	t.To = append(t.To, d.To)
}

func (d Delivery) isIn(t spool.Target) bool {
	return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address == d.To.Address })
}

// haveSameSender reports whether two outbound copies have the same envelope sender and account.
func haveSameSender(a, b *spool.Copy) bool {
	var none spool.Sender
	return a.From == b.From && *cmp.Or(a.Sender, &none) == *cmp.Or(b.Sender, &none)
}
