package machine

import (
	"errors"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Screened is a command that puts mail into queues, together with the rules that match this mail. It is rejected with
// rulebook.ErrStale if a rule has been added since. Otherwise the mail, its holds and its mirror copies are stored in
// one transaction. See doc/design/queue.md.
type Screened[C any] struct {
	Command C                  `cbor:"1,keyasint"`
	Rules   rulebook.Screening `cbor:"2,keyasint,omitzero"`
}

// screened is handleWithBody for a Screened command.
func screened[C, R any](apply func(*moves, C, *rulebook.Screening, []byte) (R, error)) deed {
	return handleWithBody(func(m *moves, c Screened[C], beside []byte) (out R, err error) {
		if err := c.Rules.Check(m.Tx); err != nil {
			return out, err
		}
		return apply(m, c.Command, &c.Rules, beside)
	})
}

// MirroredLetOut releases messages from quarantines and stores their mirror copies. Copies and rule marks index the
// targets of all items, counted in order.
type MirroredLetOut struct {
	LetOut spool.ReleaseQuarantine `cbor:"1,keyasint"`
	Copies []catalog.StagedCopy    `cbor:"2,keyasint,omitempty"`
}

// MirroredSendOn is a SendOn that stores the mirror copies of the forwarded message.
type MirroredSendOn struct {
	SendOn SendOn               `cbor:"1,keyasint"`
	Copies []catalog.StagedCopy `cbor:"2,keyasint,omitempty"`
}

// screenedEnqueue stores outbound mail whose domain has become a mailbox domain here.
func (m *moves) screenedEnqueue(c spool.Enqueue, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	out, err := m.Enqueue(c, body)
	if err != nil {
		return out, err
	}
	return out, rules.Hold(&m.Txn, accepted(c.Targets, &out))
}

func (m *moves) screenedSendOn(c MirroredSendOn, rules *rulebook.Screening, _ []byte) (spool.EnqueueResult, error) {
	out, err := m.sendOn(c.SendOn)
	if err != nil {
		return out, err
	}
	targets := c.SendOn.Release.Targets
	return out, errors.Join(rules.Hold(&m.Txn, accepted(targets, &out)), m.keepCopies(catalog.WithMissing(c.Copies, targets), &out))
}

// screenedResend queues a mirror copy. It inherits the hold of the original message, whose rule may have ended.
func (m *moves) screenedResend(c Resend, rules *rulebook.Screening, body []byte) (spool.EnqueueResult, error) {
	out, err := m.resend(c, body)
	if err != nil || out.ID == 0 {
		return out, err
	}
	entered := accepted(c.Message.Enqueue.Targets, &out)
	hold, err := m.originalHold(&c.Of)
	if err != nil {
		return out, err
	}
	if hold != nil {
		msg, _, err := spool.Reader{R: m.Tx}.Message(entered[0].Queue, entered[0].ID)
		if err != nil {
			return out, err
		}
		if err := errors.Join(m.HoldEnqueued(&msg, hold), rulebook.Reopen(&m.Txn, hold)); err != nil {
			return out, err
		}
	}
	return out, rules.Hold(&m.Txn, entered)
}

// originalHold returns the hold that the original of a mirror copy has in its account's queue, mailbox or trash.
func (m *moves) originalHold(c *catalog.MarkResent) (hold *spool.Hold, err error) {
	id, err := catalog.Reader{R: m.Tx}.OriginalID(c.Ref, c.Copy)
	if err != nil {
		return nil, err
	}
	removed, err := spool.Reader{R: m.Tx}.TrashByID(id)
	if err != nil {
		return nil, err
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Ref.Login), spool.MailboxQueue(c.Ref.Login)} {
		msg, err := m.queued(spool.Item{Queue: q, ID: id})
		if err != nil {
			return nil, err
		}
		for i := range removed {
			if removed[i].Message.Queue == q && msg.Hold == nil {
				msg.Hold = removed[i].Message.Hold
			}
		}
		if msg.Hold != nil && rulebook.Passing(hold) {
			hold = msg.Hold
		}
	}
	return hold, nil
}

func (m *moves) screenedRequeue(c spool.Act, rules *rulebook.Screening, _ []byte) (spool.ActResult, error) {
	if c.Action != spool.ActRequeue {
		return spool.ActResult{}, mail.Fail(mail.Invalid, "only a requeue is matched against the rules")
	}
	out, entered, err := m.entering(c.Items, func() (spool.ActResult, error) { return applyAct(m, c) })
	if err != nil {
		return out, err
	}
	return out, rules.Hold(&m.Txn, entered)
}

func (m *moves) screenedLetOut(c MirroredLetOut, rules *rulebook.Screening, _ []byte) (spool.ActResult, error) {
	var items []spool.Item
	var targets []spool.Target
	for _, it := range c.LetOut.Items {
		for _, t := range it.Targets {
			items, targets = append(items, spool.Item{Queue: t.Queue, ID: it.Item.ID}), append(targets, t)
		}
	}
	out, entered, err := m.entering(items, func() (spool.ActResult, error) { return letOut(m, c.LetOut) })
	if err != nil {
		return out, err
	}
	for _, one := range catalog.WithMissing(c.Copies, targets) {
		var of mail.ID
		if one.Target >= 0 && one.Target < len(entered) {
			of = entered[one.Target].ID
		}
		if err := one.Apply(&m.Txn, of); err != nil {
			return out, err
		}
	}
	return out, rules.Hold(&m.Txn, entered)
}

// entering applies a change and returns those of items that it has queued or given more recipients. The others are
// replaced by the zero Item.
func (m *moves) entering(items []spool.Item, change func() (spool.ActResult, error)) (out spool.ActResult, entered []spool.Item, err error) {
	before := make([]int, len(items))
	for i, it := range items {
		msg, err := m.queued(it)
		if err != nil {
			return out, nil, err
		}
		before[i] = len(msg.To)
	}
	if out, err = change(); err != nil {
		return out, nil, err
	}
	entered = make([]spool.Item, len(items))
	for i, it := range items {
		msg, err := m.queued(it)
		if err != nil {
			return out, nil, err
		}
		if len(msg.To) > before[i] {
			entered[i] = it
		}
	}
	return out, entered, nil
}

// accepted returns the new message in the queue of each target, or the zero Item where the target was refused.
func accepted(targets []spool.Target, out *spool.EnqueueResult) []spool.Item {
	items := make([]spool.Item, len(targets))
	for i, t := range targets {
		if out.ID != 0 && out.Targets[i].Refusal == spool.Accepted {
			items[i] = spool.Item{Queue: t.Queue, ID: out.ID}
		}
	}
	return items
}

// reopenRules keeps requeued messages from being stranded with the hold of a rule that has ended.
func (m *moves) reopenRules(requeued []spool.Item) error {
	for _, it := range requeued {
		it.Queue = it.Queue.RestoreTarget()
		msg, err := m.queued(it)
		if err == nil {
			err = rulebook.Reopen(&m.Txn, msg.Hold)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queued returns a queued message, or the zero Message if it is missing or damaged.
func (m *moves) queued(it spool.Item) (spool.Message, error) {
	msg, ok, err := spool.Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if rulebook.Undecodable(err) || err == nil && !ok {
		return spool.Message{}, nil
	}
	return msg, err
}
