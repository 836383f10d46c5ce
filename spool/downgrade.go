package spool

import (
	"bytes"
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// DowngradeTrash puts what is in the trash where builds look that do not know trashPrefix, at
// most so many messages at a time, and says how many. They do not know that mail was
// returned either: brought back, it is mail that was removed, and no sender hears again that
// it failed.
func DowngradeTrash(txn *Txn, limit int) (moved int, err error) {
	type entry struct {
		key       []byte
		r         TrashEntry
		decodeErr error
	}
	var all []entry
	lower, upper := prefixRange([]byte(trashPrefix))
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		r, derr := decodeTrash(k, v)
		if all = append(all, entry{bytes.Clone(k), r, derr}); len(all) == limit {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	for _, e := range all {
		if e.decodeErr != nil {
			err = txn.setAsideTrash(e.key, e.r.item(), e.decodeErr)
		} else {
			err = downgradeTrashEntry(txn, e.key, e.r)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(all), nil
}

// DeleteAllProblems removes what is noted of queues whose server takes nothing, at most so many
// at a time, and says how many: it is found again.
func DeleteAllProblems(tx kv.Tx, limit int) (deleted int, err error) {
	return deletePrefix(tx, problemPrefix, limit)
}

func downgradeTrashEntry(txn *Txn, key []byte, r TrashEntry) error {
	it := r.item()
	if it.Queue.IsDeleted() { // an older build would push it, or show it to a later account
		return errors.Join(txn.deleteTrash(key, it, r.Until), txn.releaseBody(r.Message.Body))
	}
	for i := range r.Message.To {
		to := &r.Message.To[i]
		for _, bounced := range r.Bounced {
			if bounced == to.Address && to.Notify.OnFailure() {
				to.suppressFailureDSN()
			}
		}
	}
	r.Bounced, r.Placements = nil, nil
	r.Message.downgrade()
	queue := it.Queue
	if queue.IsQuarantine() {
		queue, r.Message.Expires = AccountQueue(queue.Login()), 0
	}
	id := it.ID
	queued, err := txn.Tx.Get(messageKey(queue, id))
	if err != nil {
		return err
	}
	if queued != nil { // brought back by those builds, this part would take the place of what waits
		id = txn.NewID()
	}
	legacyKey := legacyTrashKey(id, queue)
	v, err := txn.Tx.Get(legacyKey)
	if err != nil {
		return err
	}
	if existing, derr := decodeTrashValue(v, id, queue); v != nil && derr == nil { // another part of the message
		r.Message.To = append(existing.Message.To, r.Message.To...)
		if err := errors.Join(txn.deleteTrash(legacyKey, Item{Queue: queue, ID: id}, existing.Until), txn.releaseBody(existing.Message.Body)); err != nil {
			return err
		}
	}
	return errors.Join(txn.deleteTrash(key, it, r.Until),
		txn.Tx.Set(timedKey(trashExpiryPrefix, r.Until, id, queue), nil), txn.Tx.Set(legacyKey, kv.Encode(r)))
}

// suppressFailureDSN: the sender was told that mail to this recipient failed.
func (r *Recipient) suppressFailureDSN() {
	if r.Notify &= mail.NotifySuccess; r.Notify == 0 {
		r.Notify = mail.NotifyNever
	}
}

// downgrade makes a row of m that builds can read which do not know the filter.
func (m *Message) downgrade() {
	m.Size = m.BodySize()
	m.PrependHeaders, m.SkipBytes, m.Tracked, m.Sender, m.TLS, m.DelayWarned = "", 0, false, nil, 0, false
	for i := range m.To {
		m.To[i].UnknownSince = 0
	}
}

// DowngradeMessages puts messages as builds have them that know neither Message.Fields and Noted
// nor the quarantine: without those fields, and what is in quarantine in the trash of the account's
// queue. It looks at so many messages after one. last is the last of them; its zero value:
// there are no more.
func DowngradeMessages(txn *Txn, after Item, limit int) (changed int, last Item, err error) {
	lower, upper := prefixRange([]byte(messagePrefix))
	if after != (Item{}) {
		lower = append(messageKey(after.Queue, after.ID), 0)
	}
	var all []Message
	n := 0
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		queue, rest, _ := bytes.Cut(k[len(messagePrefix):], []byte{0})
		id, _, kerr := cutU64(rest)
		if kerr != nil {
			continue
		}
		last = Item{Queue: QueueName(queue), ID: mail.ID(id)}
		if msg, derr := decodeMessage(last.Queue, last.ID, v); derr == nil && (msg.PrependHeaders != "" || msg.Tracked || msg.Sender != nil || msg.TLS != 0 || msg.DelayWarned || msg.hasGracePeriod() || last.Queue.IsQuarantine()) {
			all = append(all, msg)
		}
		if n++; n == limit {
			break
		}
	}
	if n < limit {
		last = Item{}
	}
	for i := range all {
		err = errors.Join(err, downgradeMessage(txn, &all[i]))
	}
	return len(all), last, err
}

func downgradeMessage(txn *Txn, msg *Message) error {
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if !msg.Queue.IsQuarantine() {
		extraBytes := msg.Size - msg.BodySize()
		msg.downgrade()
		q.Bytes -= extraBytes
		return errors.Join(txn.refund(msg.Queue, extraBytes, 0), txn.putMessage(msg), txn.putQueue(q))
	}
	if err := txn.dequeue(q, msg); err != nil {
		return err
	}
	if err := txn.putQueue(q); err != nil {
		return err
	}
	r := TrashEntry{Message: *msg, At: txn.Now, By: "cluster downgrade", Reason: "it was in quarantine", Until: txn.Now.Add(txn.Settings.TrashRetention)}
	return downgradeTrashEntry(txn, trashKey(msg.Queue, msg.ID), r)
}

// DeleteAllAccepted deletes at most the given number of records, for a downgrade, and returns how many it deleted.
func DeleteAllAccepted(tx kv.Tx, limit int) (deleted int, err error) {
	return deletePrefix(tx, acceptedPrefix, limit)
}

// DeleteAllLifetimes drops those of all domains, at most so many.
func DeleteAllLifetimes(tx kv.Tx, limit int) (deleted int, err error) {
	return deletePrefix(tx, lifetimesPrefix, limit)
}

// DeleteAllDigestPositions removes what is noted of digests, at most so many rows at a time, and says how
// many. The release before would leave them behind when an account goes; and what was in
// quarantine is in the trash then.
func DeleteAllDigestPositions(tx kv.Tx, limit int) (deleted int, err error) {
	return deletePrefix(tx, digestPrefix, limit)
}

// DeleteAllHoldEnds drops all, at most so many: the release before does not keep them.
func DeleteAllHoldEnds(tx kv.Tx, limit int) (deleted int, err error) {
	return deletePrefix(tx, holdEndPrefix, limit)
}

// DeleteAllDelayDSNs drops what senders are still to hear about late mail, at most so many rows of it:
// the release before has no such news.
func DeleteAllDelayDSNs(txn *Txn, limit int) (deleted int, err error) {
	var keys []DSNKey
	lower, upper := prefixRange([]byte(dsnPrefix))
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		if dsn, derr := decodeDSN(k, v); derr == nil && dsn.isDelayWarning() {
			if keys = append(keys, dsn.Key); len(keys) == limit {
				break
			}
		}
	}
	for _, k := range keys {
		if err == nil {
			err = txn.deleteDSN(k)
		}
	}
	return len(keys), err
}
