package spool

import (
	"bytes"
	"fmt"
	"iter"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A row that does not decode must stop nothing but itself (C15). It is set aside
// under damagedPrefix as it is, for somebody to look at, and what it was the sum of
// is counted anew (kv.SetAside). Every replica does so alike, for every replica has the same
// bytes there: they came from the log. Bytes that only this disk lost are no such
// row: they are a *kv.DamageError, and the node stops (machine.Machine).
//
//	q/   made anew from the messages. Who was at work on it, and whether it was
//	     held, is not known: it counts as claimed for rebuiltClaimTTL
//	m/   set aside, the room refunded. Its body stays, for whoever mends the row
//	B/   stays: without it the body would look like one of a single chunk. Its
//	     users come and go uncounted, and the body is left over in the end
//	o/   set aside by the sweep, by Waive and by the Enqueue that settles it
//	tr/, tq/  set aside when somebody wants it back, or at its end
//	x/   in force until somebody resumes: better no delivery than a wrong one
//	w/   counted anew
//	s/, e/, te/, g/ with a bad key: dropped; the sweep writes the schedule anew

// rebuiltClaimTTL is how long a queue whose row was lost counts as claimed: a session
// may be at work. It is claim_life's default.
const rebuiltClaimTTL = 10 * time.Minute

// rebuiltClaimNode is whose claim that is.
const rebuiltClaimNode = "unknown, for the row of the queue was damaged"

// DamagedRecord is a row that was set aside.
type DamagedRecord = kv.CorruptRecord

// DamagedRecords gives the rows that were set aside, after a key.
func (r Reader) DamagedRecords(from string, err *error) iter.Seq[DamagedRecord] {
	return func(yield func(DamagedRecord) bool) {
		lower, upper := prefixRange([]byte(damagedPrefix))
		if from != "" {
			lower = keyAfter([]byte(damagedPrefix + from))
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			a := DamagedRecord{Key: string(k[len(damagedPrefix):])}
			if derr := kv.Decode(v, &a); derr != nil {
				a.Reason, a.Value = derr.Error(), bytes.Clone(v)
			}
			if !yield(a) {
				return
			}
		}
	}
}

// isUndecodable reports an error about a row that is there and says nothing.
func isUndecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// setAside moves a row that does not decode out of the way.
func (txn *Txn) setAside(key []byte, q QueueName, decodeErr error) error {
	txn.reportDamage(q, decodeErr)
	return kv.SetAside(txn.Tx, key, int64(txn.Now))
}

// reportDamage tells the operator of a row that is damaged.
func (txn *Txn) reportDamage(q QueueName, decodeErr error) {
	txn.Effects = append(txn.Effects, Effect{Kind: EffectDamaged, Queue: q, Login: q.Login(), Text: truncateText(decodeErr.Error())})
}

// refund gives room back. A row of usage that is damaged keeps no message in its
// queue.
func (txn *Txn) refund(q QueueName, bytes, messages int64) error {
	if q.Login() == "" {
		return nil
	}
	err := txn.Refund(q, bytes, messages)
	if isUndecodable(err) {
		txn.reportDamage(q, err)
		return nil
	}
	return err
}

// rebuildQueue makes a queue's row anew.
func (txn *Txn) rebuildQueue(name QueueName, decodeErr error) (*Queue, error) {
	if err := txn.setAside(queueKey(name), name, decodeErr); err != nil {
		return nil, err
	}
	q := &Queue{Name: name}
	if err := txn.recount(q); err != nil {
		return nil, err
	}
	if name.IsPushed() {
		if err := unschedule(txn.Tx, name); err != nil {
			return nil, err
		}
		q.Claim = &ActiveClaim{Node: rebuiltClaimNode, Since: txn.Now, Until: txn.Now.Add(rebuiltClaimTTL), Cause: CauseTimer}
		if err := txn.schedule(q, q.Claim.Until, CauseTimer); err != nil {
			return nil, err
		}
	}
	return q, txn.putQueue(q)
}

// unschedule drops a queue's rows of the schedule, wherever they stand.
func unschedule(tx kv.Tx, name QueueName) error {
	return deleteKeysFunc(tx, schedPrefix, func(k []byte) bool {
		_, rest, err := cutU64(k[len(schedPrefix):])
		return err == nil && string(rest) == string(name)
	})
}

// deleteKeysFunc deletes the rows of a prefix whose key is one of those.
func deleteKeysFunc(tx kv.Tx, prefix string, match func(key []byte) bool) error {
	var keys [][]byte
	var err error
	lower, upper := prefixRange([]byte(prefix))
	for k := range tx.Scan(lower, upper, &err) {
		if match(k) {
			keys = append(keys, bytes.Clone(k))
		}
	}
	if err != nil {
		return err
	}
	for _, k := range keys {
		if err := tx.Delete(k); err != nil {
			return err
		}
	}
	return nil
}

// repairQueue sets the damaged messages of a queue aside and counts the rest anew. The
// caller holds the queue's row and writes it back.
func (txn *Txn) repairQueue(q *Queue) error {
	before := *q
	if err := txn.recount(q); err != nil {
		return err
	}
	messages, size := max(0, before.Messages-q.Messages), max(0, before.Bytes-q.Bytes)
	if messages == 0 && size == 0 {
		return nil
	}
	return txn.refund(q.Name, size, messages)
}

// recount makes a queue's figures anew from its messages, and sets those aside that
// do not decode.
func (txn *Txn) recount(q *Queue) error {
	type badRecord struct {
		key       []byte
		decodeErr error
	}
	var damaged []badRecord
	var err error
	q.Messages, q.Bytes, q.Held = 0, 0, 0
	prefix := messageKeyPrefix(q.Name)
	lower, upper := prefixRange(prefix)
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		id, _, derr := cutU64(k[len(prefix):])
		if derr != nil {
			damaged = append(damaged, badRecord{bytes.Clone(k), damagedError(fmt.Sprintf("the key of a message in queue %s", q.Name), derr)})
			continue
		}
		msg, derr := decodeMessage(q.Name, mail.ID(id), v)
		if derr != nil {
			damaged = append(damaged, badRecord{bytes.Clone(k), derr})
			continue
		}
		q.Messages++
		q.Bytes += msg.Size
		if msg.Hold != nil {
			q.Held++
		}
	}
	if err != nil {
		return err
	}
	for _, b := range damaged {
		if err := txn.setAside(b.key, q.Name, b.decodeErr); err != nil {
			return err
		}
		if id, _, err := cutU64(b.key[len(prefix):]); err == nil {
			if err := txn.unindex(mail.ID(id), q.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// unindex drops what the indexes say about a message that was set aside.
func (txn *Txn) unindex(id mail.ID, q QueueName) error {
	if err := txn.notifyChange(Item{Queue: q, ID: id}, nil); err != nil {
		return err
	}
	if err := txn.Tx.Delete(idIndexKey(id, q)); err != nil || !q.hasExpiry() {
		return err
	}
	return deleteKeysFunc(txn.Tx, expiryPrefix, func(k []byte) bool {
		_, i, name, err := parseTimedKey(expiryPrefix, k)
		return err == nil && i == id && name == q
	})
}

// Usage sums up what an account's queue and mailbox hold; damaged messages do not
// count.
func (r Reader) Usage(login mail.Login) (bytes, messages int64, err error) {
	for _, name := range []QueueName{AccountQueue(login), MailboxQueue(login)} {
		var rerr error
		for m := range r.Messages(name, 0, &rerr) {
			messages++
			bytes += m.Size
		}
		if rerr != nil && !isUndecodable(rerr) {
			return 0, 0, rerr
		}
	}
	return bytes, messages, nil
}

// maxDSNScan bounds the search for damaged owed bounces in one sweep.
const maxDSNScan = 10_000

// repairDSNs sets owed bounces aside that nobody could tell or waive.
func (txn *Txn) repairDSNs() error {
	var damaged [][]byte
	var decodeErrs []error
	var err error
	n := 0
	lower, upper := prefixRange([]byte(dsnPrefix))
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		if _, derr := decodeDSN(k, v); derr != nil {
			damaged, decodeErrs = append(damaged, bytes.Clone(k)), append(decodeErrs, derr)
		}
		if n++; n == maxDSNScan || len(damaged) == MaxItems {
			break
		}
	}
	for i := 0; err == nil && i < len(damaged); i++ {
		err = txn.setAside(damaged[i], "", decodeErrs[i])
	}
	return err
}
