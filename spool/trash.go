package spool

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The trash holds mail that left a queue undelivered, because an operator removed it or because it bounced. Both
// kinds can be requeued for Settings.TrashRetention.

// TrashEntry is a message in the trash. If only some recipients bounced, it holds only those.
type TrashEntry struct {
	Message Message   `cbor:"1,keyasint"`
	At      mail.Time `cbor:"2,keyasint"`
	By      string    `cbor:"3,keyasint"` // the operator, or the server that rejected the message
	Reason  string    `cbor:"4,keyasint,omitempty"`
	Until   mail.Time `cbor:"5,keyasint"`

	// Bounced lists the recipients in Message.To that bounced, whether their DSN has been sent or is still pending.
	Bounced []mail.Address `cbor:"6,keyasint,omitempty"`

	Placements []Placement `cbor:"7,keyasint,omitempty"`

	DSN DSNStatus `cbor:"8,keyasint,omitempty"` // set if Bounced is; needs FaultVersion
}

// DSNStatus says whether the bounced recipients of a TrashEntry could cause a DSN.
type DSNStatus uint8

// The statuses. The values are stored and must not change.
const (
	DSNUnrecorded DSNStatus = 0 // see legacy_text.go
	DSNAllowed    DSNStatus = 1
	DSNWithheld   DSNStatus = 2 // the sender is forged
)

// dsnStatus returns the DSNStatus to store.
func (txn *Txn) dsnStatus(isWithheld bool) DSNStatus {
	switch {
	case !txn.Since(FaultVersion):
		return DSNUnrecorded
	case isWithheld:
		return DSNWithheld
	}
	return DSNAllowed
}

// allowedDSN reports whether the sender may have been notified about e's bounced recipients.
func (e *TrashEntry) allowedDSN(txn *Txn) bool {
	if e.DSN == DSNUnrecorded {
		return !txn.Since(DSNPolicyVersion) || !legacyWithheld(e.Reason)
	}
	return e.DSN == DSNAllowed
}

func (e *TrashEntry) item() Item { return Item{Queue: e.Message.Queue, ID: e.Message.ID} }

// SettleWithTrash is a Settle that keeps bounced mail in the trash. It is used when some results are failures.
type SettleWithTrash Settle

// MinProtocol returns the lowest protocol version that supports all fields set in c.
func (c SettleWithTrash) MinProtocol() int { return Settle(c).MinProtocol() }

// Apply records a session's delivery results and moves failed recipients to the trash.
func (c SettleWithTrash) Apply(txn *Txn) (SettleResult, error) {
	txn.TrashBounced = true
	return Settle(c).Apply(txn)
}

// ActWithTrash is an Act that removes or bounces messages and keeps them in the trash, keyed by their queue.
type ActWithTrash Act

// Apply removes or bounces the messages. It rejects any other action.
func (c ActWithTrash) Apply(txn *Txn) (ActResult, error) {
	if c.Action != ActRemove && c.Action != ActBounce {
		return ActResult{}, invalidf("action %q is neither remove nor bounce", c.Action)
	}
	txn.TrashBounced = true
	return Act(c).Apply(txn)
}

// moveToTrash moves a message from its queue to the trash, from which it can be requeued.
func (c *Act) moveToTrash(txn *Txn, q *Queue, msg *Message) error {
	r := TrashEntry{Message: *msg, At: txn.Now, By: c.By, Reason: c.Reason, Until: txn.Now.Add(txn.Settings.TrashRetention)}
	if err := r.recordPlacements(txn); err != nil {
		return err
	}
	if err := txn.dequeue(q, msg); err != nil {
		return err
	}
	if txn.TrashBounced || msg.Queue.IsQuarantine() { // builds that use the legacy layout have no quarantine
		return txn.putTrash(r)
	}
	r.Placements = nil
	r.Message.stripForLegacyTrash()
	if err := txn.Tx.Set(timedKey(trashExpiryPrefix, r.Until, msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	return txn.Tx.Set(legacyTrashKey(msg.ID, msg.Queue), kv.Encode(r))
}

// TrashStoredVersion is the protocol version from which the trash keeps all mail that is bounced from a mailbox.
const TrashStoredVersion = 24

// trashBounced puts the bounced recipients of a message into the trash. It skips outbound mail from the null
// sender unless it is forwarded, because an undeliverable notification is not worth the space.
// withheld is as in failure.
func (txn *Txn) trashBounced(msg *Message, to []Recipient, by string, withheld bool) error {
	isForwarded := func(r Recipient) bool { return r.Forwarding != nil }
	keep := !msg.From.IsNull() || msg.Queue.IsAccount() || slices.ContainsFunc(to, isForwarded)
	if txn.Since(TrashStoredVersion) {
		keep = keep || msg.Queue.IsMailbox() || msg.IsSenderUnknown()
	}
	if !keep {
		return nil
	}
	if err := txn.retainBody(msg.Body); err != nil {
		return err
	}
	reason := truncateText(rejectionNote(withheld) + to[0].LastReply.String())
	r := TrashEntry{Message: *msg, At: txn.Now, By: by, Reason: reason, Until: txn.Now.Add(txn.Settings.TrashRetention)}
	r.Message.To = to
	r.DSN = txn.dsnStatus(withheld)
	for i := range to {
		r.Bounced = append(r.Bounced, to[i].Address)
	}
	if err := r.recordPlacements(txn); err != nil {
		return err
	}
	return txn.putTrash(r)
}

// putTrash stores a trash entry, which takes over a body reference from the caller. Recipients of one message can
// fail at different times, so an existing entry for the message is merged into the new one.
func (txn *Txn) putTrash(r TrashEntry) error {
	it := r.item()
	key := trashKey(it.Queue, it.ID)
	v, err := txn.Tx.Get(key)
	if err != nil {
		return err
	}
	if v != nil {
		existing, derr := decodeTrashValue(v, it.ID, it.Queue)
		if derr != nil {
			if err := txn.setAsideTrash(key, it, derr); err != nil {
				return err
			}
		} else {
			if len(r.Bounced) == 0 && len(existing.Bounced) > 0 { // an operator's reason replaces the earlier one
				r.DSN = cmp.Or(existing.DSN, txn.dsnStatus(legacyWithheld(existing.Reason)))
			}
			r.merge(&existing, txn.Since(14))
			if err := errors.Join(txn.deleteTrash(key, it, existing.Until), txn.releaseBody(existing.Message.Body)); err != nil {
				return err
			}
		}
	}
	if err := txn.Tx.Set(timedKey(trashExpiryPrefix, r.Until, it.ID, it.Queue), nil); err != nil {
		return err
	}
	if err := txn.Tx.Set(trashIndexKey(it.ID, it.Queue), nil); err != nil {
		return err
	}
	record := kv.Encode(r)
	return errors.Join(txn.deletedIndex().add(&r, record), txn.Tx.Set(key, record))
}

// findTrash returns the key and value of a message's trash record, in either layout. The value is nil if there is
// none.
func (r Reader) findTrash(it Item) (key, v []byte, err error) {
	for _, key = range [][]byte{trashKey(it.Queue, it.ID), legacyTrashKey(it.ID, it.Queue)} {
		if v, err = r.R.Get(key); err != nil || v != nil {
			return key, v, err
		}
	}
	return key, nil, nil
}

func (c *Act) actOnTrash(txn *Txn, q *Queue, it Item, out *ActResult) error {
	key, v, err := Reader{R: txn.Tx}.findTrash(it)
	if err != nil {
		return err
	}
	if v == nil {
		out.Missing++
		return nil
	}
	r, err := decodeTrashValue(v, it.ID, it.Queue)
	if err != nil {
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", it.ID, err))
		return txn.setAsideTrash(key, it, err)
	}
	if c.Action == ActPurge {
		out.Done++
		if !it.Queue.IsDeleted() { // the history of deleted mail ends with what the customer did
			err = txn.reportDisposition(&r.Message, DispositionPurged, r.Message.To, c.By, c.Reason)
		}
		return errors.Join(err, txn.deleteTrash(key, it, r.Until), txn.releaseBody(r.Message.Body))
	}
	return c.requeue(txn, q, key, &r, out)
}

// minRequeuedLifetime is the minimum retention of mail that is restored to a quarantine. It leaves time to view or
// release a message that was about to expire when it was removed.
const minRequeuedLifetime = 24 * time.Hour

// requeue restores a trash entry to q. If the message is still queued for other recipients, the two are merged.
func (c *Act) requeue(txn *Txn, q *Queue, key []byte, r *TrashEntry, out *ActResult) error {
	it := Item{Queue: q.Name, ID: r.Message.ID}
	existing, exists, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if !exists {
		if refusal, err := txn.tryCharge(it, r.Message.Size); err != nil || refusal != "" {
			if refusal != "" {
				out.Refused = append(out.Refused, it.ID.String()+": "+refusal)
			}
			return err
		}
	}
	if err := errors.Join(txn.deleteTrash(key, r.item(), r.Until), r.cancelBounces(txn), r.restorePlacements(txn, q.Name)); err != nil {
		return err
	}
	msg := r.Message
	msg.Queue, msg.RetryAt = q.Name, 0
	if err := txn.reportDisposition(&msg, DispositionRequeued, msg.To, c.By, c.Reason); err != nil {
		return err
	}
	out.Done++
	if !txn.Since(14) {
		msg.Hold = nil
	}
	if msg.Hold.IsForSpam() { // otherwise it would expire again at once
		msg.Hold.At = txn.Now
	}
	for i := range msg.To { // the grace period for unknown users starts again; the field is zero before version 14
		msg.To[i].resetRetries()
	}
	if exists {
		if msg.Hold.Outranks(existing.Hold) { // a hold covers all recipients of a message
			if existing.Hold == nil {
				q.Held++
			}
			existing.Hold = msg.Hold
		}
		if q.Name.IsMailbox() && txn.Since(14) { // the customer may have moved another copy into this message
			present := addressSet(existing.To)
			msg.To = slices.DeleteFunc(msg.To, func(to Recipient) bool { return present[to.Address] })
		}
		existing.To, existing.RetryAt = append(existing.To, msg.To...), 0
		return errors.Join(txn.putMessage(&existing), txn.releaseBody(msg.Body))
	}
	if msg.Expires != 0 { // quarantined mail keeps its remaining lifetime; outbound mail gets a new one
		msg.Expires = max(txn.Now+msg.Expires-r.At, txn.Now.Add(minRequeuedLifetime))
		if it.Queue.IsOutbound() {
			msg.Expires = txn.Now.Add(txn.Settings.OutboundLifetime)
		}
	}
	if err := txn.putQueue(q); err != nil { // insert reloads the queue record
		return err
	}
	if err := txn.insert(&msg); err != nil {
		return err
	}
	fresh, err := txn.loadQueue(q.Name)
	if err != nil {
		return err
	}
	*q = *fresh
	return nil
}

// tryCharge charges a requeued or released message to its account's quota. It returns the reason for a refusal, or
// "" on success.
func (txn *Txn) tryCharge(it Item, size int64) (string, error) {
	login := it.Queue.Login()
	if login == "" {
		return "", nil
	}
	res, err := txn.Charge(it.Queue, size)
	switch {
	case mail.IsUndecodable(err):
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

// cancelBounces cancels the pending failure DSNs and returns of e's bounced recipients. If a recipient's DSN has
// already been sent, it disables further failure DSNs for that recipient.
func (e *TrashEntry) cancelBounces(txn *Txn) error {
	mayBePending := !e.Message.From.IsNull() || e.Message.HasForwarding()
	if len(e.Bounced) == 0 || !mayBePending {
		return nil
	}
	canceled, err := e.removeFromDSNs(txn)
	if err != nil {
		return err
	}
	if e.Message.From.IsNull() || !e.allowedDSN(txn) {
		return nil
	}
	for i := range e.Message.To {
		to := &e.Message.To[i]
		if slices.Contains(e.Bounced, to.Address) && !slices.Contains(canceled, to.Address) && to.Notify.OnFailure() {
			to.suppressFailureDSN()
		}
	}
	return nil
}

// removeFromDSNs removes e's bounced recipients from the message's pending DSNs and returns the removed addresses.
// A DSN's other recipients move to a new record, because a notification may currently be generated from the old
// one.
func (e *TrashEntry) removeFromDSNs(txn *Txn) (canceled []mail.Address, err error) {
	var dsns []PendingDSN
	lower := appendU64([]byte(dsnPrefix), uint64(e.Message.ID))
	for k, v := range txn.Tx.Scan(lower, kv.PrefixEnd(lower), &err) {
		if dsn, derr := decodeDSN(k, v); derr == nil && dsn.Key.Queue == e.Message.Queue {
			dsns = append(dsns, dsn)
		}
	}
	if err != nil {
		return nil, err
	}
	for _, dsn := range dsns {
		before := len(canceled)
		rest := slices.DeleteFunc(slices.Clone(dsn.To), func(to DSNRecipient) bool {
			match := to.Action == NotifyFailed && slices.Contains(e.Bounced, to.Address)
			if match {
				canceled = append(canceled, to.Address)
			}
			return match
		})
		if len(canceled) == before {
			continue
		}
		if len(rest) > 0 {
			remaining := newDSN(&e.Message, rest)
			remaining.Report = dsn.Report
			if err := txn.putDSN(remaining); err != nil {
				return nil, err
			}
		}
		if err := txn.deleteDSN(dsn.Key); err != nil {
			return nil, err
		}
	}
	return canceled, nil
}

func (txn *Txn) deleteTrash(key []byte, it Item, until mail.Time) error {
	return errors.Join(txn.deletedIndex().remove(it, until),
		txn.Tx.Delete(timedKey(trashExpiryPrefix, until, it.ID, it.Queue)), txn.Tx.Delete(trashIndexKey(it.ID, it.Queue)), txn.Tx.Delete(key))
}

func decodeTrashValue(v []byte, id mail.ID, q QueueName) (TrashEntry, error) {
	var r TrashEntry
	if err := kv.Decode(v, &r); err != nil {
		return r, damagedError(fmt.Sprintf("removed message %s", id), err)
	}
	r.Message.ID, r.Message.Queue = id, q
	return r, nil
}

// setAsideTrash sets aside an undecodable trash record and deletes its index entries.
func (txn *Txn) setAsideTrash(key []byte, it Item, decodeErr error) error {
	if err := errors.Join(txn.setAside(key, it.Queue, decodeErr), txn.Tx.Delete(trashIndexKey(it.ID, it.Queue))); err != nil {
		return err
	}
	return deleteKeysFunc(txn.Tx, trashExpiryPrefix, func(k []byte) bool {
		_, id, name, err := parseTimedKey(trashExpiryPrefix, k)
		return err == nil && id == it.ID && name == it.Queue
	})
}

func expireTrash(txn *Txn, limit int, out *ExpireResult) (int, error) {
	keys, err := expiredKeys(txn, trashExpiryPrefix, limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		at, id, name, err := parseTimedKey(trashExpiryPrefix, k)
		if err != nil { // a malformed key refers to no message
			if err := txn.Tx.Delete(k); err != nil {
				return 0, err
			}
			continue
		}
		it := Item{Queue: name, ID: id}
		key, v, err := Reader{R: txn.Tx}.findTrash(it)
		if err != nil {
			return 0, err
		}
		r, derr := decodeTrashValue(v, id, name)
		if derr != nil && v != nil { // its body reference is leaked
			if err := txn.setAside(key, name, derr); err != nil {
				return 0, err
			}
			out.Damaged++
		}
		if err := txn.deleteTrash(key, it, at); err != nil {
			return 0, err
		}
		if derr != nil {
			continue
		}
		if err := txn.releaseBody(r.Message.Body); err != nil {
			return 0, err
		}
		out.Trash++
	}
	return len(keys), nil
}

// verifyTrashExpiry reports entries in the trash expiry index that refer to no trash record.
func (v *verifier) verifyTrashExpiry() error {
	return v.each(trashExpiryPrefix, func(key, _ []byte) error {
		_, id, name, err := parseTimedKey("", key)
		if err != nil {
			v.warnf("a key below %q is damaged: %q", trashExpiryPrefix, key)
			return nil
		}
		_, record, err := v.findTrash(Item{Queue: name, ID: id})
		if err == nil && record == nil {
			v.warnf("a record under %q refers to missing message %s in queue %s", trashExpiryPrefix, id, name)
		}
		return err
	})
}

// trashBodyRefs calls addRef for the body of each trash entry. If report is set, it also reports undecodable
// entries.
func (v *verifier) trashBodyRefs(addRef func(id BodyID, size int64, owner string), report bool) error {
	each := func(prefix string, decode func(k, v []byte) (TrashEntry, error)) error {
		return v.each(prefix, func(key, value []byte) error {
			r, err := decode(append([]byte(prefix), key...), value)
			if err == nil {
				addRef(r.Message.Body, r.Message.BodySize(), fmt.Sprintf("removed message %s", r.Message.ID))
			} else if report {
				v.warnf("a removed message cannot be read: %s", err)
			}
			return nil
		})
	}
	return errors.Join(each(trashPrefix, decodeTrash), each(legacyTrashPrefix, decodeLegacyTrash))
}
