package spool

import (
	"errors"
	"fmt"
	"iter"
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
}

func (r *Removed) item() Item { return Item{Queue: r.Message.Queue, ID: r.Message.ID} }

// Return is a Settle of which some results are failures: what is returned is kept in the
// trash.
type Return Settle

// Since is the level of builds that know all that it says.
func (c Return) Since() int { return sinceTried(c.Tried) }

// Return records what a session learned.
func (m *Moves) Return(c Return) (Settled, error) {
	m.Keeps = true
	return m.Settle(Settle(c))
}

// TakeOut is an Act that removes or bounces messages, and keeps them in the trash below
// their queue.
type TakeOut Act

// TakeOut does the action.
func (m *Moves) TakeOut(c TakeOut) (Acted, error) {
	if c.Action != ActRemove && c.Action != ActBounce {
		return Acted{}, invalid("action %q takes nothing out of a queue", c.Action)
	}
	m.Keeps = true
	return m.Act(Act(c))
}

// trash takes a message out and keeps it where requeue finds it.
func (m *Moves) trash(q *Queue, msg *Message, c *Act) error {
	if err := m.takeOut(q, msg); err != nil {
		return err
	}
	r := Removed{Message: *msg, At: m.Now, By: c.By, Reason: c.Reason, Until: m.Now.Add(m.Set.TrashLife)}
	if m.Keeps || msg.Queue.IsQuarantine() { // whoever looks elsewhere knows no quarantine
		return m.bin(r)
	}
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
			r.Message.To = append(before.Message.To, r.Message.To...)
			r.Returned = append(before.Returned, r.Returned...)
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
	return m.Tx.Set(key, kv.Encode(r))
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

func (m *Moves) actOnRemoved(q *Queue, c *Act, it Item, out *Acted) error {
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
		return errors.Join(m.pass(&r.Message, PassedForGood, r.Message.To, c.By, c.Reason), m.dropTrash(key, it, r.Until), m.dropBody(r.Message.Body))
	}
	return m.requeue(q, key, &r, c, out)
}

// leastBack is how long mail stays that comes back into a quarantine: somebody wants to look at
// it, or to release it, and its life may have been over when it was removed.
const leastBack = 24 * time.Hour

// requeue brings a message back into its queue, or to the rest of it that is still there.
func (m *Moves) requeue(q *Queue, key []byte, r *Removed, c *Act, out *Acted) error {
	it := r.item()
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
	if err := errors.Join(m.dropTrash(key, it, r.Until), m.untell(r), m.pass(&r.Message, PassedIn, r.Message.To, c.By, c.Reason)); err != nil {
		return err
	}
	out.Done++
	msg := r.Message
	if there {
		rest.To, rest.RetryAt = append(rest.To, msg.To...), 0
		return errors.Join(m.putMessage(&rest), m.dropBody(msg.Body))
	}
	msg.RetryAt, msg.Hold = 0, nil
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
		return fmt.Sprintf("there is no account %s any more; add it again first: \"bsmtpd audit list --object account/%[1]s\" has what it was", login), nil
	}
	return "", nil
}

// untell takes back what the sender has not been told yet. Whoever was told that his
// message failed is not told so again.
func (m *Moves) untell(r *Removed) error {
	if len(r.Returned) == 0 || r.Message.From.IsNull() {
		return nil
	}
	untold, err := m.dropOwed(r)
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
func (m *Moves) dropOwed(r *Removed) (untold []mail.Address, err error) {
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
	return errors.Join(m.Tx.Delete(timedKey(trashExpiry, until, it.ID, it.Queue)), m.Tx.Delete(binWhereKey(it.ID, it.Queue)), m.Tx.Delete(key))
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
	return m.drop(trashExpiry, func(k []byte) bool {
		_, id, name, err := cutTimed(trashExpiry, k)
		return err == nil && id == it.ID && name == it.Queue
	})
}

func (m *Moves) expireTrash(limit int, out *Expired) (int, error) {
	keys, err := m.expired(trashExpiry, limit)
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

// Trash implements reading.
func (r Reader) Trash(from Item, err *error) iter.Seq[Removed] {
	return func(yield func(Removed) bool) {
		lower, upper := prefixRange([]byte(binPrefix))
		old, oldEnd := prefixRange([]byte(trashPrefix))
		if from != (Item{}) {
			lower = after(binKey(from.Queue, from.ID))
			// One that an older build removed stands behind all others.
			v, gerr := r.R.Get(trashKey(from.ID, from.Queue))
			if *err = gerr; gerr != nil {
				return
			}
			if v != nil {
				lower, old = upper, after(trashKey(from.ID, from.Queue))
			}
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			if rem, derr := decodeBinned(k, v); derr == nil && !yield(rem) {
				return
			}
		}
		if *err != nil {
			return
		}
		for k, v := range r.R.Scan(old, oldEnd, err) {
			if rem, derr := decodeTrash(k, v); derr == nil && !yield(rem) {
				return
			}
		}
	}
}

// TrashOf implements reading.
func (r Reader) TrashOf(q QueueName, from mail.ID, err *error) iter.Seq[Removed] {
	return func(yield func(Removed) bool) {
		var old []Removed // of older builds: they are gone some days after the upgrade
		lower, upper := prefixRange([]byte(trashPrefix))
		if from != 0 {
			lower = trashKey(from+1, "")
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			if string(k[min(len(k), len(trashPrefix)+8):]) != string(q) {
				continue
			}
			if rem, derr := decodeTrash(k, v); derr == nil {
				old = append(old, rem)
			}
		}
		if *err != nil {
			return
		}
		lower, upper = prefixRange(binKey(q, 0)[:len(binPrefix)+len(q)+1])
		if from != 0 {
			lower = after(binKey(q, from))
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			rem, derr := decodeBinned(k, v)
			if derr != nil {
				continue
			}
			for len(old) > 0 && old[0].Message.ID < rem.Message.ID {
				if !yield(old[0]) {
					return
				}
				old = old[1:]
			}
			if !yield(rem) {
				return
			}
		}
		for _, rem := range old {
			if *err != nil || !yield(rem) {
				return
			}
		}
	}
}

func decodeBinned(k, v []byte) (Removed, error) {
	rest := k[len(binPrefix):]
	if len(rest) < 9 || rest[len(rest)-9] != 0 {
		return Removed{}, brokenRow("the key of a removed message", fmt.Errorf("%q is not QUEUE, NUL and ID", k))
	}
	id, _, err := cutU64(rest[len(rest)-8:])
	if err != nil {
		return Removed{}, err
	}
	return decodeRemoved(v, mail.ID(id), QueueName(rest[:len(rest)-9]))
}

func decodeTrash(k, v []byte) (Removed, error) {
	id, rest, err := cutU64(k[len(trashPrefix):])
	if err != nil {
		return Removed{}, brokenRow("the key of a removed message", err)
	}
	return decodeRemoved(v, mail.ID(id), QueueName(rest))
}

// RemovedByID implements reading.
func (r Reader) RemovedByID(id mail.ID) (out []Removed, err error) {
	for _, prefix := range []string{binWhere, trashPrefix} {
		lower := u64([]byte(prefix), uint64(id))
		for k := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
			it := Item{Queue: QueueName(k[len(lower):]), ID: id}
			_, v, gerr := r.binned(it)
			if gerr != nil {
				return out, gerr
			}
			if rem, derr := decodeRemoved(v, id, it.Queue); v != nil && derr == nil {
				out = append(out, rem)
			}
		}
	}
	return out, err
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
			v.odd("a row below %q is about message %s in queue %s, which is not there", trashExpiry, id, name)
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
