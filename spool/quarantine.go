package spool

import (
	"fmt"
	"slices"

	"bsmtpd/mail"
)

// ReleaseQuarantine is the command that moves quarantined messages to the queues that would otherwise have received
// them.
type ReleaseQuarantine struct {
	Items  []ReleaseItem `cbor:"1,keyasint"`
	By     string        `cbor:"2,keyasint"`
	Reason string        `cbor:"3,keyasint,omitempty"`
}

// ReleaseItem is one message to release. The caller uses the directory to assign its recipients to Targets. A
// recipient that is in no target stays in the quarantine.
type ReleaseItem struct {
	Item    Item     `cbor:"1,keyasint"`
	Targets []Target `cbor:"2,keyasint"`

	// PrependHeaders and SkipBytes replace those of the quarantined Message.
	PrependHeaders string `cbor:"3,keyasint,omitempty"`
	SkipBytes      int64  `cbor:"4,keyasint,omitempty"`
}

// Apply releases the messages. A message that would exceed its account's quota stays in the quarantine, and
// ActResult.Refused gives the reason.
func (c ReleaseQuarantine) Apply(txn *Txn) (ActResult, error) {
	if len(c.Items) > MaxItems {
		return ActResult{}, invalidf("%d messages in one command; at most %d", len(c.Items), MaxItems)
	}
	var out ActResult
	for i := range c.Items {
		if err := c.releaseOne(txn, &c.Items[i], &out); err != nil {
			return ActResult{}, err
		}
	}
	return out, nil
}

func (c *ReleaseQuarantine) releaseOne(txn *Txn, ri *ReleaseItem, out *ActResult) error {
	if !ri.Item.Queue.IsQuarantine() {
		return invalidf("%s is not a quarantine", ri.Item.Queue)
	}
	msg, ok, err := Reader{R: txn.Tx}.Message(ri.Item.Queue, ri.Item.ID)
	switch {
	case mail.IsUndecodable(err):
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", ri.Item.ID, err))
		return txn.repairQueueByName(ri.Item.Queue)
	case err != nil:
		return err
	case !ok:
		out.Missing++
		return nil
	}
	if err := (&Copy{PrependHeaders: ri.PrependHeaders, SkipBytes: ri.SkipBytes}).validate(msg.BodySize()); err != nil {
		return err
	}
	rest := slices.Clone(msg.To)
	for i := range ri.Targets {
		released, refusal, err := ri.releaseTo(txn, &msg, rest, &ri.Targets[i])
		if err != nil {
			return err
		}
		if refusal != "" {
			out.Refused = append(out.Refused, msg.ID.String()+": "+refusal)
			continue
		}
		if err := txn.reportDisposition(&msg, DispositionReleased, released, c.By, c.Reason); err != nil {
			return err
		}
		rest = slices.DeleteFunc(rest, func(r Recipient) bool {
			return slices.ContainsFunc(released, func(f Recipient) bool { return f.Address == r.Address })
		})
	}
	if len(rest) == len(msg.To) {
		return nil
	}
	out.Done++
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if len(rest) > 0 {
		msg.To = rest
		return txn.putMessage(&msg)
	}
	if err := txn.dequeue(q, &msg); err != nil {
		return err
	}
	if err := txn.releaseBody(msg.Body); err != nil {
		return err
	}
	return txn.putQueue(q)
}

// releaseTo adds a quarantined message to t's queue, for the recipients that are both in t and in rest, the
// recipients not released yet. It returns those recipients, or the reason for a refusal.
func (ri *ReleaseItem) releaseTo(txn *Txn, msg *Message, rest []Recipient, t *Target) (to []Recipient, refusal string, err error) {
	if !t.Queue.Valid() || t.Queue.IsQuarantine() || t.Queue.Login() != msg.Queue.Login() {
		return nil, "", invalidf("a message in %s cannot be released to queue %q", msg.Queue, t.Queue)
	}
	for _, r := range rest {
		if slices.ContainsFunc(t.To, func(want mail.Recipient) bool { return want.Address == r.Address }) {
			to = append(to, r)
		}
	}
	if len(to) == 0 {
		return nil, "", nil
	}
	released := *msg
	released.Queue, released.To, released.PrependHeaders, released.SkipBytes, released.Expires = t.Queue, to, ri.PrependHeaders, ri.SkipBytes, 0
	released.Size = msg.BodySize() - ri.SkipBytes + int64(len(ri.PrependHeaders))
	existing, ok, err := Reader{R: txn.Tx}.Message(released.Queue, released.ID)
	if mail.IsUndecodable(err) { // set aside the damaged record that has the same key
		err = txn.repairQueueByName(released.Queue)
	}
	if err != nil {
		return nil, "", err
	}
	isUsers := existing.OriginalTo != "" || msg.OriginalTo != ""
	if ok && isUsers && released.Queue.IsMailbox() { // a user mailbox gets one copy
		return to, "", txn.reportDisposition(&released, DispositionDelivered, to, "", "")
	}
	if ok { // the message is already queued there for other recipients
		existing.To, existing.RetryAt = append(existing.To, to...), 0
		if existing.Queue.IsAccount() && txn.Since(RescanVersion) {
			existing.setRescan(Rescan{IsReleased: true, ReleasedVirus: existing.Rescanned().ReleasedVirus})
		}
		if err := txn.putMessage(&existing); err != nil {
			return nil, "", err
		}
		return to, "", triggerReleased(txn, released.Queue)
	}
	if refusal, err = txn.tryCharge(Item{Queue: released.Queue, ID: released.ID}, released.Size); err != nil || refusal != "" {
		return nil, refusal, err
	}
	if err := txn.retainBody(released.Body); err != nil {
		return nil, "", err
	}
	merged := released.mergeCopies()
	if err := txn.reportDisposition(&released, DispositionDelivered, merged, "", ""); err != nil {
		return nil, "", err
	}
	if err := txn.insert(&released); err != nil {
		return nil, "", err
	}
	return to, "", triggerReleased(txn, released.Queue)
}

// triggerReleased makes q due after a release, because a user is waiting for the message. The message is sorted by
// its original arrival, so a running session may already have passed it.
func triggerReleased(txn *Txn, q QueueName) error {
	_, err := Trigger{Queue: q, Cause: CauseOperator}.Apply(txn)
	return err
}
