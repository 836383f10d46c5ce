package spool

import (
	"bytes"
	"fmt"
	"iter"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An undecodable record must not affect other records (guarantee C15). It is set aside unchanged under
// damagedPrefix for inspection (kv.SetAside), and the totals that depend on it are recomputed. This is
// deterministic: the bytes came from the Raft log, so every replica has the same ones. Corruption of the local disk
// is different. It causes a *kv.DamageError, and the node stops (machine.Machine).
//
// Undecodable records are handled as follows:
//
//	q/        rebuilt from the messages. Its claim and hold are lost, so the queue
//	          counts as claimed for rebuiltClaimTTL
//	m/        set aside, and the quota refunded. The body is kept for manual recovery
//	B/        left in place, because without it the body would appear to have one chunk.
//	          References are no longer counted, so the body is eventually leaked
//	o/        set aside by Sweep, by DiscardDSN, or by the Enqueue that settles it
//	tr/, tq/  set aside when it is requeued or expires
//	x/        in force until an operator resumes, because a delay is safer than a wrong delivery
//	w/        recomputed
//
// Records under s/, e/, te/ and g/ with a malformed key are dropped. The sweep rewrites the schedule.

// rebuiltClaimTTL is how long a queue with a rebuilt record counts as claimed, because a session may still be
// running. It equals the default of delivery.claim_ttl.
const rebuiltClaimTTL = 10 * time.Minute

// rebuiltClaimNode is the placeholder node name in the claim of a rebuilt queue.
const rebuiltClaimNode = "unknown, for the row of the queue was damaged"

// DamagedRecord is an undecodable record that was set aside.
type DamagedRecord = kv.CorruptRecord

// DamagedRecords yields the records that were set aside, starting after the original key from.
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

// setAside moves an undecodable record under damagedPrefix and reports the damage.
func (txn *Txn) setAside(key []byte, q QueueName, decodeErr error) error {
	txn.reportDamage(q, decodeErr)
	return kv.SetAside(txn.Tx, key, int64(txn.Now))
}

// reportDamage emits an EffectDamaged to alert the operator to a damaged record.
func (txn *Txn) reportDamage(q QueueName, decodeErr error) {
	txn.Effects = append(txn.Effects, Effect{Kind: EffectDamaged, Queue: q, Login: q.Login(), Text: truncateText(decodeErr.Error())})
}

// refund returns quota to the account that owns q, if any. A damaged usage record is reported but is not an error,
// so that it cannot keep a message in its queue.
func (txn *Txn) refund(q QueueName, bytes, messages int64) error {
	if q.Login() == "" {
		return nil
	}
	err := txn.Refund(q, bytes, messages)
	if mail.IsUndecodable(err) {
		txn.reportDamage(q, err)
		return nil
	}
	return err
}

// rebuildQueue sets aside an undecodable queue record and rebuilds it from the queue's messages.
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
		q.schedule(q.Claim.Until, CauseTimer)
	}
	return q, txn.putQueue(q)
}

// unschedule scans the whole schedule and deletes all entries for a queue.
func unschedule(tx kv.Tx, name QueueName) error {
	return deleteKeysFunc(tx, schedPrefix, func(k []byte) bool {
		_, rest, err := cutU64(k[len(schedPrefix):])
		return err == nil && string(rest) == string(name)
	})
}

// deleteKeysFunc deletes the records under prefix whose key satisfies match.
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

// repairQueue sets aside a queue's damaged messages, recomputes its totals and refunds the difference. The caller
// must store q.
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

// recount recomputes q's totals from its messages, and sets aside the undecodable ones.
func (txn *Txn) recount(q *Queue) error {
	type badRecord struct {
		key       []byte
		decodeErr error
	}
	var damaged []badRecord
	var err error
	q.Messages, q.Bytes, q.Held = 0, 0, 0
	q.forgetPosition() // a salvage may have recovered older mail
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

// unindex deletes the index entries of a message that was set aside.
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

// Usage returns the total size and number of the messages in an account's queue and mailbox. Damaged messages do
// not count.
func (r Reader) Usage(login mail.Login) (bytes, messages int64, err error) {
	for _, name := range []QueueName{AccountQueue(login), MailboxQueue(login)} {
		var rerr error
		for m := range r.Messages(name, 0, &rerr) {
			messages++
			bytes += m.Size
		}
		if rerr != nil && !mail.IsUndecodable(rerr) {
			return 0, 0, rerr
		}
	}
	return bytes, messages, nil
}

// maxDSNScan is the maximum number of pending DSNs that one sweep checks for damage.
const maxDSNScan = 10_000

// repairDSNs sets aside undecodable pending DSNs, which would otherwise never be sent or discarded.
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
