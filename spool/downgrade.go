package spool

import (
	"bytes"
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// FormerTrash puts what is in the trash where builds look that do not know binPrefix, at
// most so many messages at a time, and says how many. They do not know that mail was
// returned either: brought back, it is mail that was removed, and no sender hears again that
// it failed.
func FormerTrash(m *Moves, most int) (moved int, err error) {
	type binned struct {
		key []byte
		r   Removed
		bad error
	}
	var all []binned
	lower, upper := prefixRange([]byte(binPrefix))
	for k, v := range m.Tx.Scan(lower, upper, &err) {
		r, derr := decodeBinned(k, v)
		if all = append(all, binned{bytes.Clone(k), r, derr}); len(all) == most {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	for _, b := range all {
		if b.bad != nil {
			err = m.setAsideRemoved(b.key, b.r.item(), b.bad)
		} else {
			err = formerTrash(m, b.key, b.r)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(all), nil
}

// ForgetTroubles removes what is noted of queues whose server takes nothing, at most so many
// at a time, and says how many: it is found again.
func ForgetTroubles(tx kv.Tx, most int) (gone int, err error) {
	return forgetAll(tx, troublePrefix, most)
}

func formerTrash(m *Moves, key []byte, r Removed) error {
	it := r.item()
	if it.Queue.IsDeleted() { // an older build would push it, or show it to a later account
		return errors.Join(m.dropTrash(key, it, r.Until), m.dropBody(r.Message.Body))
	}
	for i := range r.Message.To {
		to := &r.Message.To[i]
		for _, told := range r.Returned {
			if told == to.Address && to.Notify.OnFailure() {
				to.neverAgain()
			}
		}
	}
	r.Returned, r.Placements = nil, nil
	r.Message.former()
	queue := it.Queue
	if queue.IsQuarantine() {
		queue, r.Message.Expires = AccountQueue(queue.Login()), 0
	}
	id := it.ID
	waits, err := m.Tx.Get(messageKey(queue, id))
	if err != nil {
		return err
	}
	if waits != nil { // brought back by those builds, this part would take the place of what waits
		id = m.NewID()
	}
	there := trashKey(id, queue)
	v, err := m.Tx.Get(there)
	if err != nil {
		return err
	}
	if before, derr := decodeRemoved(v, id, queue); v != nil && derr == nil { // another part of the message
		r.Message.To = append(before.Message.To, r.Message.To...)
		if err := errors.Join(m.dropTrash(there, Item{Queue: queue, ID: id}, before.Until), m.dropBody(before.Message.Body)); err != nil {
			return err
		}
	}
	return errors.Join(m.dropTrash(key, it, r.Until),
		m.Tx.Set(timedKey(trashExpiry, r.Until, id, queue), nil), m.Tx.Set(there, kv.Encode(r)))
}

// neverAgain: the sender was told that mail to this recipient failed.
func (r *Recipient) neverAgain() {
	if r.Notify &= mail.NotifySuccess; r.Notify == 0 {
		r.Notify = mail.NotifyNever
	}
}

// former makes a row of m that builds can read which do not know the filter.
func (m *Message) former() {
	m.Size = m.BodySize()
	m.Fields, m.Skip, m.Noted, m.Sender, m.TLS, m.Overdue = "", 0, false, nil, 0, false
	for i := range m.To {
		m.To[i].UnknownSince = 0
	}
}

// FormerCopies puts messages as builds have them that know neither Message.Fields and Noted
// nor the quarantine: without those fields, and what is in quarantine in the trash of the account's
// queue. It looks at so many messages after one. last is the last of them; its zero value:
// there are no more.
func FormerCopies(m *Moves, after Item, most int) (changed int, last Item, err error) {
	lower, upper := prefixRange([]byte(messagePrefix))
	if after != (Item{}) {
		lower = append(messageKey(after.Queue, after.ID), 0)
	}
	var all []Message
	n := 0
	for k, v := range m.Tx.Scan(lower, upper, &err) {
		queue, rest, _ := bytes.Cut(k[len(messagePrefix):], []byte{0})
		id, _, kerr := cutU64(rest)
		if kerr != nil {
			continue
		}
		last = Item{Queue: QueueName(queue), ID: mail.ID(id)}
		if msg, derr := decodeMessage(last.Queue, last.ID, v); derr == nil && (msg.Fields != "" || msg.Noted || msg.Sender != nil || msg.TLS != 0 || msg.Overdue || msg.inGrace() || last.Queue.IsQuarantine()) {
			all = append(all, msg)
		}
		if n++; n == most {
			break
		}
	}
	if n < most {
		last = Item{}
	}
	for i := range all {
		err = errors.Join(err, formerCopy(m, &all[i]))
	}
	return len(all), last, err
}

func formerCopy(m *Moves, msg *Message) error {
	q, err := m.queue(msg.Queue)
	if err != nil {
		return err
	}
	if !msg.Queue.IsQuarantine() {
		more := msg.Size - msg.BodySize()
		msg.former()
		q.Bytes -= more
		return errors.Join(m.refund(msg.Queue, more, 0), m.putMessage(msg), m.putQueue(q))
	}
	if err := m.takeOut(q, msg); err != nil {
		return err
	}
	if err := m.putQueue(q); err != nil {
		return err
	}
	r := Removed{Message: *msg, At: m.Now, By: "cluster downgrade", Reason: "it was in quarantine", Until: m.Now.Add(m.Set.TrashLife)}
	return formerTrash(m, binKey(msg.Queue, msg.ID), r)
}

// ForgetAccepted deletes at most the given number of records, for a downgrade, and returns how many it deleted.
func ForgetAccepted(tx kv.Tx, most int) (gone int, err error) {
	return forgetAll(tx, acceptedPrefix, most)
}

// ForgetAllAges drops those of all domains, at most so many.
func ForgetAllAges(tx kv.Tx, most int) (gone int, err error) { return forgetAll(tx, agesPrefix, most) }

// ForgetDigests removes what is noted of digests, at most so many rows at a time, and says how
// many. The release before would leave them behind when an account goes; and what was in
// quarantine is in the trash then.
func ForgetDigests(tx kv.Tx, most int) (gone int, err error) {
	return forgetAll(tx, digestPrefix, most)
}

// ForgetEnds drops all, at most so many: the release before does not keep them.
func ForgetEnds(tx kv.Tx, most int) (gone int, err error) { return forgetAll(tx, endPrefix, most) }

// ForgetOverdue drops what senders are still to hear about late mail, at most so many rows of it:
// the release before has no such news.
func ForgetOverdue(m *Moves, most int) (gone int, err error) {
	var keys []OwedKey
	lower, upper := prefixRange([]byte(owedPrefix))
	for k, v := range m.Tx.Scan(lower, upper, &err) {
		if o, derr := decodeOwed(k, v); derr == nil && o.aboutDelay() {
			if keys = append(keys, o.Key); len(keys) == most {
				break
			}
		}
	}
	for _, k := range keys {
		if err == nil {
			err = m.clearOwed(k)
		}
	}
	return len(keys), err
}
