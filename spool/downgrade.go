package spool

import (
	"bytes"
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// DowngradeTrash moves at most limit trash entries to legacyTrashPrefix, for builds that do not support
// trashPrefix, and returns how many it processed. Those builds have no TrashEntry.Bounced either. Bounced mail
// therefore becomes ordinary removed mail with failure DSNs disabled, so that requeuing it cannot cause a second
// bounce.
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
	r.DSN = DSNUnrecorded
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
	if queued != nil { // under the same ID, an older build's requeue would overwrite the queued message
		id = txn.NewID()
	}
	legacyKey := legacyTrashKey(id, queue)
	v, err := txn.Tx.Get(legacyKey)
	if err != nil {
		return err
	}
	if existing, derr := decodeTrashValue(v, id, queue); v != nil && derr == nil { // merge with other recipients of the same message
		r.Message.To = append(existing.Message.To, r.Message.To...)
		if err := errors.Join(txn.deleteTrash(legacyKey, Item{Queue: queue, ID: id}, existing.Until), txn.releaseBody(existing.Message.Body)); err != nil {
			return err
		}
	}
	return errors.Join(txn.deleteTrash(key, it, r.Until),
		txn.Tx.Set(timedKey(trashExpiryPrefix, r.Until, id, queue), nil), txn.Tx.Set(legacyKey, kv.Encode(r)))
}

// suppressFailureDSN disables failure and delay DSNs for a recipient whose failure has already been reported to the
// sender.
func (r *Recipient) suppressFailureDSN() {
	if r.Notify &= mail.NotifySuccess; r.Notify == 0 {
		r.Notify = mail.NotifyNever
	}
}

func (m *Message) needsDowngrade() bool {
	hasRetries := slices.ContainsFunc(m.To, func(r Recipient) bool {
		return r.UnknownSince != 0 || r.Deferral != Deferral{} || r.LastFault != fault.None
	})
	hasRuleHold := m.Hold != nil && m.Hold.Rule != 0
	return hasRetries || hasRuleHold || m.UsesRescan() || m.HasForwarding() || m.OriginalTo != "" ||
		m.PrependHeaders != "" || m.Tracked || m.Sender != nil || m.Authenticated || m.TLS != 0 || m.DelayWarned || m.Queue.IsQuarantine()
}

// DowngradeQueues clears the fields of protocol version 24 and later in at most limit queues, and returns how many it changed.
func DowngradeQueues(txn *Txn, limit int) (changed int, err error) {
	var queues []Queue
	for q := range (Reader{R: txn.Tx}).Queues("", &err) {
		hasRetries := q.RetryAt != 0 || q.WorksOffline || q.FastRetryAt != 0 || q.Refusals != Refusals{}
		hasRecalls := q.Claim != nil && len(q.Claim.Recalls) > 0
		if hasRetries || hasRecalls || q.Concurrency != (Concurrency{}) || q.LastFault != (fault.Info{}) {
			queues = append(queues, q)
		}
		if len(queues) == limit {
			break
		}
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	for _, q := range queues {
		q.RetryAt, q.WorksOffline = 0, false
		q.FastRetryAt = 0
		q.Refusals = Refusals{}
		q.Concurrency = Concurrency{}
		q.LastFault = fault.Info{}
		if q.Claim != nil {
			q.Claim.Recalls = nil
		}
		err = errors.Join(err, txn.putQueue(&q))
	}
	return len(queues), err
}

// downgrade clears the fields of m that builds without filter support cannot decode.
func (m *Message) downgrade() {
	m.Size = m.BodySize()
	m.Authenticated = false
	m.OriginalTo = ""
	m.Rescan = nil
	m.ClearFaults()
	if h := m.Hold; h != nil {
		m.Hold = &Hold{By: h.By, Reason: h.Reason, At: h.At, Until: h.Until}
	}
	m.PrependHeaders, m.SkipBytes, m.Tracked, m.Sender, m.TLS, m.DelayWarned = "", 0, false, nil, 0, false
	for i := range m.To {
		m.To[i].resetRetries()
		m.To[i].Forwarding = nil
	}
}

// DowngradeMessages rewrites messages for builds that have neither the quarantine nor fields such as
// Message.PrependHeaders and Message.Tracked. It clears those fields, and moves quarantined mail to the trash of
// the account's queue.
//
// It scans at most limit messages following after. It returns how many it changed, and the item to continue after,
// which is zero at the end.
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
		if msg, derr := decodeMessage(last.Queue, last.ID, v); derr == nil && msg.needsDowngrade() {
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

// DowngradeDSNs changes at most limit pending DSNs that builds at an older protocol version do not support, and returns
// how many. It deletes delay warnings and success DSNs from mailboxes, and clears the newer fields in the others.
// The message of a pending return remains in the trash.
func DowngradeDSNs(txn *Txn, limit int) (changed int, err error) {
	var dsns []PendingDSN
	lower, upper := prefixRange([]byte(dsnPrefix))
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		dsn, derr := decodeDSN(k, v)
		if derr != nil {
			continue
		}
		hasFault := slices.ContainsFunc(dsn.To, func(r DSNRecipient) bool { return r.Fault != fault.None })
		if dsn.isDelayWarning() || dsn.Authenticated || dsn.Report != nil || dsn.HasForwarding() || dsn.HasVirus || hasFault {
			dsns = append(dsns, dsn)
		}
		if len(dsns) == limit {
			break
		}
	}
	isDelivered := func(r DSNRecipient) bool { return r.Action == NotifyDelivered }
	for _, dsn := range dsns {
		switch {
		case err != nil:
		case dsn.isDelayWarning(), slices.ContainsFunc(dsn.To, isDelivered):
			err = txn.deleteDSN(dsn.Key)
		case dsn.Report != nil && !dsn.isBounceForCustomer():
			err = txn.deleteDSN(dsn.Key)
		default:
			dsn.downgrade()
			err = txn.Tx.Set(dsnKey(dsn.Key), kv.Encode(dsn))
		}
	}
	return len(dsns), err
}

// isBounceForCustomer reports whether d is a return whose envelope sender is an address of the forwarding customer.
func (d *PendingDSN) isBounceForCustomer() bool {
	return d.IsReturn() && !d.From.IsNull() && d.To[0].Forwarding.Unverified
}

// downgrade clears the fields of d that older builds cannot decode.
func (d *PendingDSN) downgrade() {
	d.Authenticated = false
	d.Report = nil
	d.HasVirus = false
	d.PrependHeaders = ""
	d.SkipBytes = 0
	for i := range d.To {
		d.To[i].Forwarding = nil
		d.To[i].Fault = fault.None
	}
}
