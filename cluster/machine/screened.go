package machine

import (
	"errors"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Screened is a command that puts stored mail into other queues, together with the rules that match this mail. It is
// rejected with rulebook.ErrStale if a rule has been added since. Otherwise the mail, its holds and its mirror copies are
// stored in one transaction. See doc/design/queue.md.
type Screened[C any] struct {
	Command C                  `cbor:"1,keyasint"`
	Rules   rulebook.Screening `cbor:"2,keyasint,omitzero"`
}

// handleScreened is handleWithBody for a Screened command.
func handleScreened[C, R any](apply func(*txn, C, *rulebook.Screening, []byte) (R, error)) handler {
	return handleWithBody(func(tx *txn, c Screened[C], body []byte) (out R, err error) {
		if err := c.Rules.Check(tx.Tx); err != nil {
			return out, err
		}
		return apply(tx, c.Command, &c.Rules, body)
	})
}

// MirroredRelease releases messages from quarantines and stores their mirror copies. The targets in Copies and in
// the rule matches are indexes into the concatenated targets of all items.
type MirroredRelease struct {
	Release spool.ReleaseQuarantine `cbor:"1,keyasint"`
	Copies  []catalog.StagedCopy    `cbor:"2,keyasint,omitempty"`
}

// MirroredForward is a ForwardQuarantined that also stores the mirror copies of the forwarded message.
type MirroredForward struct {
	Forward ForwardQuarantined   `cbor:"1,keyasint"`
	Copies  []catalog.StagedCopy `cbor:"2,keyasint,omitempty"`
}

func (tx *txn) screenedForward(c MirroredForward, rules *rulebook.Screening, _ []byte) (spool.EnqueueResult, error) {
	out, err := tx.forwardQuarantined(c.Forward)
	if err != nil {
		return out, err
	}
	targets := c.Forward.Release.Targets
	return out, errors.Join(rules.ApplyHolds(&tx.Txn, acceptedItems(targets, &out)), tx.storeMirrorCopies(catalog.WithMissing(c.Copies, targets), &out))
}

func (tx *txn) screenedRequeue(c spool.Act, rules *rulebook.Screening, _ []byte) (spool.ActResult, error) {
	if c.Action != spool.ActRequeue {
		return spool.ActResult{}, mail.Fail(mail.Invalid, "only a requeue is matched against the rules")
	}
	out, queued, err := tx.trackQueued(c.Items, func() (spool.ActResult, error) { return applyAct(tx, c) })
	if err != nil {
		return out, err
	}
	return out, rules.ApplyHolds(&tx.Txn, queued)
}

func (tx *txn) screenedRelease(c MirroredRelease, rules *rulebook.Screening, _ []byte) (spool.ActResult, error) {
	var items []spool.Item
	var targets []spool.Target
	for _, it := range c.Release.Items {
		for _, t := range it.Targets {
			items, targets = append(items, spool.Item{Queue: t.Queue, ID: it.Item.ID}), append(targets, t)
		}
	}
	out, queued, err := tx.trackQueued(items, func() (spool.ActResult, error) { return releaseQuarantine(tx, c.Release) })
	if err != nil {
		return out, err
	}
	if err := tx.applyStaged(catalog.WithMissing(c.Copies, targets), queued); err != nil {
		return out, err
	}
	return out, rules.ApplyHolds(&tx.Txn, queued)
}

// applyStaged stores the mirror copies of a command. queued is parallel to the command's targets.
func (tx *txn) applyStaged(copies []catalog.StagedCopy, queued []spool.Item) error {
	for _, staged := range copies {
		var id mail.ID
		if staged.Target >= 0 && staged.Target < len(queued) {
			id = queued[staged.Target].ID
		}
		if err := staged.Apply(&tx.Txn, id); err != nil {
			return err
		}
	}
	return nil
}

// trackQueued calls change and returns the items that it queued or added recipients to. queued is parallel to
// items, with the zero Item for all others.
func (tx *txn) trackQueued(items []spool.Item, change func() (spool.ActResult, error)) (out spool.ActResult, queued []spool.Item, err error) {
	before := make([]int, len(items))
	for i, it := range items {
		msg, err := tx.queuedMessage(it)
		if err != nil {
			return out, nil, err
		}
		before[i] = len(msg.To)
	}
	if out, err = change(); err != nil {
		return out, nil, err
	}
	queued = make([]spool.Item, len(items))
	for i, it := range items {
		msg, err := tx.queuedMessage(it)
		if err != nil {
			return out, nil, err
		}
		if len(msg.To) > before[i] {
			queued[i] = it
		}
	}
	return out, queued, nil
}

// acceptedItems returns the new message in the queue of each target, or the zero Item where the target was refused.
func acceptedItems(targets []spool.Target, out *spool.EnqueueResult) []spool.Item {
	items := make([]spool.Item, len(targets))
	for i, t := range targets {
		if out.ID != 0 && out.Targets[i].Refusal == spool.Accepted {
			items[i] = spool.Item{Queue: t.Queue, ID: out.IDOf(i)}
		}
	}
	return items
}

// reopenRules keeps requeued messages from being stranded with the hold of a rule that has ended.
func (tx *txn) reopenRules(requeued []spool.Item) error {
	for _, it := range requeued {
		it.Queue = it.Queue.RestoreTarget()
		msg, err := tx.queuedMessage(it)
		if err == nil {
			err = rulebook.Reopen(&tx.Txn, msg.Hold)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queuedMessage returns a queued message, or the zero Message if it is missing or damaged.
func (tx *txn) queuedMessage(it spool.Item) (spool.Message, error) {
	msg, ok, err := spool.Reader{R: tx.Tx}.Message(it.Queue, it.ID)
	isMissing := err == nil && !ok
	if isMissing || mail.IsUndecodable(err) {
		return spool.Message{}, nil
	}
	return msg, err
}
