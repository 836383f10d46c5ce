package spool

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The trash holds what left a queue without being delivered: what an operator removed,
// and what was returned to its sender. Both can be brought back for Settings.TrashLife.

// Removed is a message in the trash, or the part of it that was returned.
type Removed struct {
	Message Message   `cbor:"1,keyasint"`
	At      mail.Time `cbor:"2,keyasint"`
	By      string    `cbor:"3,keyasint"` // an operator, or the server that refused it
	Reason  string    `cbor:"4,keyasint,omitempty"`
	Until   mail.Time `cbor:"5,keyasint"`

	// Returned are those of Message.To whose sender was told that it failed, or is to be.
	Returned []mail.Address `cbor:"6,keyasint,omitempty"`

	Placements []Placement `cbor:"7,keyasint,omitempty"`
}

func (r *Removed) item() Item { return Item{Queue: r.Message.Queue, ID: r.Message.ID} }

// Return is a Settle of which some results are failures: what is returned is kept in the
// trash.
type Return Settle

// Since is the level of builds that know all that it says.
func (c Return) Since() int { return sinceResults(c.Results, c.Tried) }

// Apply records what a session learned.
func (c Return) Apply(m *Moves) (Settled, error) {
	m.Keeps = true
	return Settle(c).Apply(m)
}

// TakeOut is an Act that removes or bounces messages, and keeps them in the trash below
// their queue.
type TakeOut Act

// Apply does the action.
func (c TakeOut) Apply(m *Moves) (Acted, error) {
	if c.Action != ActRemove && c.Action != ActBounce {
		return Acted{}, invalid("action %q is neither remove nor bounce", c.Action)
	}
	m.Keeps = true
	return Act(c).Apply(m)
}

// trash takes a message out and keeps it where requeue finds it.
func (c *Act) trash(m *Moves, q *Queue, msg *Message) error {
	r := Removed{Message: *msg, At: m.Now, By: c.By, Reason: c.Reason, Until: m.Now.Add(m.Set.TrashLife)}
	if err := r.recordPlacements(m); err != nil {
		return err
	}
	if err := m.takeOut(q, msg); err != nil {
		return err
	}
	if m.Keeps || msg.Queue.IsQuarantine() { // whoever looks elsewhere knows no quarantine
		return m.bin(r)
	}
	r.Placements = nil
	r.Message.former() // older builds read it there, and StepBack does not look
	if err := m.Tx.Set(timedKey(trashExpiry, r.Until, msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	return m.Tx.Set(trashKey(msg.ID, msg.Queue), kv.Encode(r))
}

// keepReturned keeps the part of a message that is being returned. A notification that
// nobody wants back is not worth its room.
func (m *Moves) keepReturned(msg *Message, to []Recipient, by string) error {
	if msg.From.IsNull() && !msg.Queue.IsAccount() {
		return nil
	}
	if err := m.share(msg.Body); err != nil {
		return err
	}
	r := Removed{Message: *msg, At: m.Now, By: by, Reason: clip(to[0].Last.String()), Until: m.Now.Add(m.Set.TrashLife)}
	r.Message.To = to
	for i := range to {
		r.Returned = append(r.Returned, to[i].Address)
	}
	if err := r.recordPlacements(m); err != nil {
		return err
	}
	return m.bin(r)
}

// bin writes a row of the trash, whose use of the body the caller has counted. Recipients
// of one message fail one by one: they share a row.
func (m *Moves) bin(r Removed) error {
	it := r.item()
	key := binKey(it.Queue, it.ID)
	v, err := m.Tx.Get(key)
	if err != nil {
		return err
	}
	if v != nil {
		before, derr := decodeRemoved(v, it.ID, it.Queue)
		if derr != nil {
			if err := m.setAsideRemoved(key, it, derr); err != nil {
				return err
			}
		} else {
			r.merge(&before, m.Since(14))
			if err := errors.Join(m.dropTrash(key, it, before.Until), m.dropBody(before.Message.Body)); err != nil {
				return err
			}
		}
	}
	if err := m.Tx.Set(timedKey(trashExpiry, r.Until, it.ID, it.Queue), nil); err != nil {
		return err
	}
	if err := m.Tx.Set(binWhereKey(it.ID, it.Queue), nil); err != nil {
		return err
	}
	record := kv.Encode(r)
	return errors.Join(m.deletedIndex().add(&r, record), m.Tx.Set(key, record))
}

// binned finds a message in the trash; a nil value: it is not there.
func (r Reader) binned(it Item) (key, v []byte, err error) {
	for _, key = range [][]byte{binKey(it.Queue, it.ID), trashKey(it.ID, it.Queue)} {
		if v, err = r.R.Get(key); err != nil || v != nil {
			return key, v, err
		}
	}
	return key, nil, nil
}

func (c *Act) actOnRemoved(m *Moves, q *Queue, it Item, out *Acted) error {
	key, v, err := Reader{R: m.Tx}.binned(it)
	if err != nil {
		return err
	}
	if v == nil {
		out.Missing++
		return nil
	}
	r, err := decodeRemoved(v, it.ID, it.Queue)
	if err != nil {
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", it.ID, err))
		return m.setAsideRemoved(key, it, err)
	}
	if c.Action == ActPurge {
		out.Done++
		if !it.Queue.IsDeleted() { // the history of deleted mail ends with what the customer did
			err = m.pass(&r.Message, PassedForGood, r.Message.To, c.By, c.Reason)
		}
		return errors.Join(err, m.dropTrash(key, it, r.Until), m.dropBody(r.Message.Body))
	}
	return c.requeue(m, q, key, &r, out)
}

// leastBack is how long mail stays that comes back into a quarantine: somebody wants to look at
// it, or to release it, and its life may have been over when it was removed.
const leastBack = 24 * time.Hour

// requeue brings a message back into its queue, or to the rest of it that is still there.
func (c *Act) requeue(m *Moves, q *Queue, key []byte, r *Removed, out *Acted) error {
	it := Item{Queue: q.Name, ID: r.Message.ID}
	rest, there, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if err != nil && !undecodable(err) {
		return err
	}
	if !there {
		if why, err := m.noRoom(it, r.Message.Size); err != nil || why != "" {
			if why != "" {
				out.Refused = append(out.Refused, it.ID.String()+": "+why)
			}
			return err
		}
	}
	if err := errors.Join(m.dropTrash(key, r.item(), r.Until), r.untell(m), r.restorePlacements(m, q.Name)); err != nil {
		return err
	}
	msg := r.Message
	msg.Queue, msg.RetryAt = q.Name, 0
	if err := m.pass(&msg, PassedIn, msg.To, c.By, c.Reason); err != nil {
		return err
	}
	out.Done++
	if !m.Since(14) {
		msg.Hold = nil
	}
	for i := range msg.To { // the grace period for unknown users starts again; the field is zero before version 14
		msg.To[i].UnknownSince = 0
	}
	if there {
		if rest.Hold == nil && msg.Hold != nil { // a hold covers all recipients of a message
			rest.Hold = msg.Hold
			q.Held++
		}
		if q.Name.IsMailbox() && m.Since(14) { // the customer may have moved another copy into this message
			present := addressSet(rest.To)
			msg.To = slices.DeleteFunc(msg.To, func(to Recipient) bool { return present[to.Address] })
		}
		rest.To, rest.RetryAt = append(rest.To, msg.To...), 0
		return errors.Join(m.putMessage(&rest), m.dropBody(msg.Body))
	}
	if msg.Expires != 0 { // what was left of its life, or all of it
		msg.Expires = max(m.Now+msg.Expires-r.At, m.Now.Add(leastBack))
		if it.Queue.IsOut() {
			msg.Expires = m.Now.Add(m.Set.OutLife)
		}
	}
	if err := m.putQueue(q); err != nil { // insert reads the row anew
		return err
	}
	if err := m.insert(&msg); err != nil {
		return err
	}
	fresh, err := m.queue(q.Name)
	if err != nil {
		return err
	}
	*q = *fresh
	return nil
}

// noRoom charges an account for a message that comes back, or says why it cannot.
func (m *Moves) noRoom(it Item, size int64) (string, error) {
	login := it.Queue.Login()
	if login == "" {
		return "", nil
	}
	res, err := m.Charge(it.Queue, size)
	switch {
	case undecodable(err):
		return err.Error(), nil
	case err != nil:
		return "", err
	case res.Refusal == OverQuota:
		return fmt.Sprintf("account %s is full: it holds %s of %s; remove some of its mail, or raise its quota with \"bsmtpd account set %s --quota SIZE\"",
			login, mail.Size(res.Usage), mail.Size(res.Quota), login), nil
	case res.Refusal == NoAccount:
		return fmt.Sprintf("account %s was removed; add it again first, then requeue with --former-account; \"bsmtpd audit list --object account/%[1]s\" shows its settings", login), nil
	}
	return "", nil
}

// untell takes back what the sender has not been told yet. Whoever was told that his
// message failed is not told so again.
func (r *Removed) untell(m *Moves) error {
	if len(r.Returned) == 0 || r.Message.From.IsNull() {
		return nil
	}
	untold, err := r.dropOwed(m)
	if err != nil {
		return err
	}
	for i := range r.Message.To {
		to := &r.Message.To[i]
		if slices.Contains(r.Returned, to.Address) && !slices.Contains(untold, to.Address) && to.Notify.OnFailure() {
			to.neverAgain()
		}
	}
	return nil
}

// dropOwed takes returned recipients out of the bounces that are owed for their message.
// What is left of one is owed anew: somebody may be writing the old one.
func (r *Removed) dropOwed(m *Moves) (untold []mail.Address, err error) {
	var owed []Owed
	lower := u64([]byte(owedPrefix), uint64(r.Message.ID))
	for k, v := range m.Tx.Scan(lower, kv.PrefixEnd(lower), &err) {
		if o, derr := decodeOwed(k, v); derr == nil && o.Key.Queue == r.Message.Queue {
			owed = append(owed, o)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, o := range owed {
		before := len(untold)
		rest := slices.DeleteFunc(slices.Clone(o.To), func(to OwedRecipient) bool {
			mine := to.Action == NotifyFailed && slices.Contains(r.Returned, to.Address)
			if mine {
				untold = append(untold, to.Address)
			}
			return mine
		})
		if len(untold) == before {
			continue
		}
		if len(rest) > 0 {
			if err := m.oweKeeping(&r.Message, rest); err != nil {
				return nil, err
			}
		}
		if err := m.clearOwed(o.Key); err != nil {
			return nil, err
		}
	}
	return untold, nil
}

func (m *Moves) dropTrash(key []byte, it Item, until mail.Time) error {
	return errors.Join(m.deletedIndex().remove(it, until),
		m.Tx.Delete(timedKey(trashExpiry, until, it.ID, it.Queue)), m.Tx.Delete(binWhereKey(it.ID, it.Queue)), m.Tx.Delete(key))
}

func decodeRemoved(v []byte, id mail.ID, q QueueName) (Removed, error) {
	var r Removed
	if err := kv.Decode(v, &r); err != nil {
		return r, brokenRow(fmt.Sprintf("removed message %s", id), err)
	}
	r.Message.ID, r.Message.Queue = id, q
	return r, nil
}

// setAsideRemoved is setAside for a message in the trash.
func (m *Moves) setAsideRemoved(key []byte, it Item, why error) error {
	if err := errors.Join(m.setAside(key, it.Queue, why), m.Tx.Delete(binWhereKey(it.ID, it.Queue))); err != nil {
		return err
	}
	return dropKeys(m.Tx, trashExpiry, func(k []byte) bool {
		_, id, name, err := cutTimed(trashExpiry, k)
		return err == nil && id == it.ID && name == it.Queue
	})
}

func expireTrash(m *Moves, limit int, out *Expired) (int, error) {
	keys, err := expiredKeys(m, trashExpiry, limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		at, id, name, err := cutTimed(trashExpiry, k)
		if err != nil { // no message has such a key
			if err := m.Tx.Delete(k); err != nil {
				return 0, err
			}
			continue
		}
		it := Item{Queue: name, ID: id}
		key, v, err := Reader{R: m.Tx}.binned(it)
		if err != nil {
			return 0, err
		}
		r, derr := decodeRemoved(v, id, name)
		if derr != nil && v != nil { // its body is left over
			if err := m.setAside(key, name, derr); err != nil {
				return 0, err
			}
			out.Damaged++
		}
		if err := m.dropTrash(key, it, at); err != nil {
			return 0, err
		}
		if derr != nil {
			continue
		}
		if err := m.dropBody(r.Message.Body); err != nil {
			return 0, err
		}
		out.Trash++
	}
	return len(keys), nil
}

// trashExpiries looks for rows of the trash's end that are about nothing.
func (v *verifier) trashExpiries() error {
	return v.each(trashExpiry, func(key, _ []byte) error {
		_, id, name, err := cutTimed("", key)
		if err != nil {
			v.odd("a key below %q is damaged: %q", trashExpiry, key)
			return nil
		}
		_, row, err := v.binned(Item{Queue: name, ID: id})
		if err == nil && row == nil {
			v.odd("a record under %q refers to missing message %s in queue %s", trashExpiry, id, name)
		}
		return err
	})
}

// removed names the bodies that the trash needs.
func (v *verifier) removed(need func(id BodyID, size int64, by string), tell bool) error {
	each := func(prefix string, decode func(k, v []byte) (Removed, error)) error {
		return v.each(prefix, func(key, value []byte) error {
			r, err := decode(append([]byte(prefix), key...), value)
			if err == nil {
				need(r.Message.Body, r.Message.BodySize(), fmt.Sprintf("removed message %s", r.Message.ID))
			} else if tell {
				v.odd("a removed message cannot be read: %s", err)
			}
			return nil
		})
	}
	return errors.Join(each(binPrefix, decodeBinned), each(trashPrefix, decodeTrash))
}
