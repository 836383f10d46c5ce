package spool

import (
	"errors"
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Mail that a customer deletes stays in the trash under the name "deleted/<login>". That name is
// not a queue. Requeuing such a message puts it into the account's mailbox, so it is never pushed.
// The trash of deleted mail is not charged to the quota, and has a size limit for each account.

const deletedPrefix = "deleted/"

// minDeletedSize is the least that one message counts toward the size limit. It bounds the number of records.
const minDeletedSize = 4 << 10

// DeletedQueue names the part of the trash that holds what an account's customer has deleted.
func DeletedQueue(login mail.Login) QueueName { return QueueName(deletedPrefix + string(login)) }

// IsDeleted reports whether q is a DeletedQueue.
func (q QueueName) IsDeleted() bool { return strings.HasPrefix(string(q), deletedPrefix) }

// RestoreTarget returns the queue into which mail from the trash of q is restored.
func (q QueueName) RestoreTarget() QueueName {
	if q.IsDeleted() {
		return MailboxQueue(q.Login())
	}
	return q
}

// deletedSize returns how much a message and its encoded record count toward the size limit.
func deletedSize(msg *Message, record []byte) int64 {
	return max(msg.Size+int64(len(record)), minDeletedSize)
}

// trashDeleted puts the copies of some recipients into the trash, and evicts the account's oldest deleted mail
// above opts.MaxTrashBytes. It must be called before the copies leave their queue.
func (txn *Txn) trashDeleted(msg *Message, to []mail.Address, opts RemoveOptions) error {
	if opts.MaxTrashBytes <= 0 || txn.Settings.TrashRetention <= 0 || !txn.Since(14) {
		return nil
	}
	r := TrashEntry{Message: *msg, At: txn.Now, By: truncateText(opts.By), Reason: truncateText(opts.Reason), Until: txn.Now.Add(txn.Settings.TrashRetention)}
	r.Message.To, r.Message.RetryAt, r.Message.Attempts = nil, 0, 0
	for _, address := range to { // the customer has had this mail, so it must never bounce
		r.Message.To = append(r.Message.To, Recipient{Address: address, Notify: mail.NotifyNever})
	}
	if err := r.recordPlacements(txn); err != nil {
		return err
	}
	if deletedSize(msg, kv.Encode(r)) > opts.MaxTrashBytes { // it would evict everything, and then itself
		return nil
	}
	r.Message.Queue = DeletedQueue(msg.Queue.Login())
	if err := txn.retainBody(msg.Body); err != nil {
		return err
	}
	if err := txn.putTrash(r); err != nil {
		return err
	}
	return txn.evictDeleted(r.Message.Queue, opts.MaxTrashBytes)
}

// evictDeleted destroys the oldest deleted mail of an account until the rest fits the limit.
func (txn *Txn) evictDeleted(q QueueName, limit int64) error {
	used, err := txn.deletedIndex().total(q)
	if err != nil || used <= limit {
		return err
	}
	var oldest []deletedEntry
	for e := range txn.deletedIndex().entries(q, &err) {
		oldest = append(oldest, e)
		if used -= e.size; used <= limit {
			break
		}
	}
	if err != nil {
		return err
	}
	return txn.destroyDeleted(q, oldest)
}

// PurgeDeleted destroys all deleted mail of an account.
func (txn *Txn) PurgeDeleted(login mail.Login) (err error) {
	q := DeletedQueue(login)
	all := slices.Collect(txn.deletedIndex().entries(q, &err))
	if err != nil || len(all) == 0 {
		return err
	}
	return errors.Join(txn.destroyDeleted(q, all), txn.Tx.Delete(deletedBytesKey(q)))
}

func (txn *Txn) destroyDeleted(q QueueName, entries []deletedEntry) error {
	for _, e := range entries {
		it, key := Item{Queue: q, ID: e.id}, trashKey(q, e.id)
		v, err := txn.Tx.Get(key)
		if err != nil {
			return err
		}
		r, derr := decodeTrashValue(v, e.id, q)
		switch {
		case v == nil: // it was damaged and has been set aside
			err = txn.deletedIndex().remove(it, e.until)
		case derr != nil:
			err = errors.Join(txn.setAside(key, q, derr), txn.deleteTrash(key, it, e.until))
		default:
			err = errors.Join(txn.deletedIndex().remove(it, e.until), txn.deleteTrash(key, it, r.Until), txn.releaseBody(r.Message.Body))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// deletedIndex lists each account's deleted mail in order of expiry, and maintains its total size.
type deletedIndex struct{ tx kv.Tx }

func (txn *Txn) deletedIndex() deletedIndex { return deletedIndex{txn.Tx} }

// deletedEntry is one record in the index of an account's deleted mail.
type deletedEntry struct {
	until mail.Time
	id    mail.ID
	size  int64
}

// entries returns the index of an account's deleted mail, in order of expiry.
func (x deletedIndex) entries(q QueueName, err *error) iter.Seq[deletedEntry] {
	return func(yield func(deletedEntry) bool) {
		prefix := deletedIndexPrefix + string(q) + "\x00"
		lower, upper := prefixRange([]byte(prefix))
		for k, v := range x.tx.Scan(lower, upper, err) {
			until, id, _, kerr := parseTimedKey(prefix, k)
			size, _, _ := cutU64(v) // a damaged size counts as 0
			if kerr == nil && !yield(deletedEntry{until, id, int64(size)}) {
				return
			}
		}
	}
}

// total returns how much of its size limit an account uses. A damaged total is recomputed from the index.
func (x deletedIndex) total(q QueueName) (total int64, err error) {
	v, err := x.tx.Get(deletedBytesKey(q))
	if err != nil || v == nil {
		return 0, err
	}
	if n, _, derr := cutU64(v); derr == nil {
		return int64(n), nil
	}
	for e := range x.entries(q, &err) {
		total += e.size
	}
	return total, err
}

// addTotal changes an account's total. It must be called before the index changes.
func (x deletedIndex) addTotal(q QueueName, delta int64) error {
	total, err := x.total(q)
	if err != nil {
		return err
	}
	if total += delta; total <= 0 {
		return x.tx.Delete(deletedBytesKey(q))
	}
	return x.tx.Set(deletedBytesKey(q), appendU64(nil, uint64(total)))
}

// add adds a trash record to the index, if it holds deleted mail.
func (x deletedIndex) add(r *TrashEntry, record []byte) error {
	if !r.Message.Queue.IsDeleted() {
		return nil
	}
	size := deletedSize(&r.Message, record)
	return errors.Join(x.addTotal(r.Message.Queue, size), x.tx.Set(deletedIndexKey(r.item(), r.Until), appendU64(nil, uint64(size))))
}

// remove takes a trash record out of the index, if it is there.
func (x deletedIndex) remove(it Item, until mail.Time) error {
	if !it.Queue.IsDeleted() {
		return nil
	}
	key := deletedIndexKey(it, until)
	v, err := x.tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	size, _, _ := cutU64(v)
	return errors.Join(x.addTotal(it.Queue, -int64(size)), x.tx.Delete(key))
}

// Deleted yields the mail that customers have deleted, account by account, starting after from.
func (r Reader) Deleted(from Item, err *error) iter.Seq[TrashEntry] {
	return func(yield func(TrashEntry) bool) {
		lower, upper := prefixRange([]byte(trashPrefix + deletedPrefix))
		if from.Queue.IsDeleted() {
			lower = keyAfter(trashKey(from.Queue, from.ID))
		}
		r.scanTrash(lower, upper, err, yield)
	}
}
