package spool

import (
	"errors"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// MaxRestoreBatch is the most messages in one command of a restore. Each takes a new ID, and a command may use 16.
const MaxRestoreBatch = 16

// RestoredMessage is a message from a backup that is to be stored again.
type RestoredMessage struct {
	Queue QueueName `cbor:"1,keyasint"`
	ID    mail.ID   `cbor:"2,keyasint"` // in the backup

	// Message is the record in the backup, with only the recipients that are to be restored.
	Message    Message       `cbor:"3,keyasint"`
	Placements []Placement   `cbor:"4,keyasint,omitempty"`
	Staged     BodyID        `cbor:"5,keyasint,omitempty"` // the staged body; 0 if the body accompanies the command
	Retention  time.Duration `cbor:"6,keyasint,omitempty"` // the time that quarantined mail had left
}

// IsHeld reports whether the message is restored on hold. That applies to all mail that would be delivered, because
// it may have been delivered since the backup.
func (m *RestoredMessage) IsHeld() bool { return m.Queue.IsPushed() || m.Message.Hold != nil }

// RestoreMessages stores messages of one account under new IDs, which it returns. The ID is 0 for a message that
// exceeds the quota. data is the concatenation of the bodies that are not staged. hold is for the messages that are
// restored on hold.
func (txn *Txn) RestoreMessages(login mail.Login, messages []RestoredMessage, data []byte, hold Hold) ([]mail.ID, error) {
	if len(messages) > MaxRestoreBatch {
		return nil, invalidf("%d messages in one command; at most %d", len(messages), MaxRestoreBatch)
	}
	locate, offset := txn.LocateChunk, 0
	defer func() { txn.LocateChunk = locate }()
	if locate != nil { // it assumes that a chunk begins where the command's data begins
		txn.LocateChunk = func(chunk []byte) body.LogPos {
			pos := locate(chunk)
			pos.Offset += uint32(offset)
			return pos
		}
	}
	ids := make([]mail.ID, len(messages))
	for i := range messages {
		m, chunk := &messages[i], []byte(nil)
		if size := m.Message.BodySize(); m.Staged == 0 && 0 <= size && size <= int64(len(data)-offset) {
			chunk = data[offset : offset+int(size)]
		}
		var err error
		if ids[i], err = m.restore(txn, login, chunk, hold); err != nil {
			return nil, err
		}
		offset += len(chunk)
	}
	if offset != len(data) {
		return nil, invalidf("the bodies have %d bytes and a declared size of %d", len(data), offset)
	}
	return ids, nil
}

func (m *RestoredMessage) restore(txn *Txn, login mail.Login, chunk []byte, hold Hold) (mail.ID, error) {
	msg := m.newMessage(txn, hold)
	upload := Enqueue{Targets: []Target{{Queue: m.Queue, To: msg.Envelope().To}}, Size: msg.BodySize(), Staged: m.Staged}
	headers := Copy{PrependHeaders: msg.PrependHeaders, SkipBytes: msg.SkipBytes}
	if err := errors.Join(upload.validate(txn, chunk), headers.validate(upload.Size)); err != nil {
		return 0, err
	}
	if !msg.BelongsTo(login) {
		return 0, invalidf("message %s in %s does not belong to account %s", m.ID, m.Queue, login)
	}
	if !m.Queue.IsOutbound() {
		if res, err := txn.Charge(m.Queue, msg.Size); err != nil || res.Refusal != Accepted {
			return 0, errors.Join(err, upload.dropStaged(txn))
		}
	}
	var err error
	if msg.Body, err = upload.storeBody(txn, chunk, msg.ID, 1); err != nil {
		return 0, err
	}
	switch {
	case m.Queue.IsQuarantine():
		err = txn.skipInDigest(m.Queue, msg.ID)
	case m.Queue.IsFetchable() && len(m.Placements) > 0 && txn.Folders != nil:
		err = txn.Folders.RestorePlacements(Item{Queue: m.Queue, ID: msg.ID}, m.Placements, true)
	}
	if err == nil {
		err = m.removeFromTrash(txn, m.Queue)
	}
	if err == nil && m.Queue.IsFetchable() {
		err = m.removeFromTrash(txn, DeletedQueue(login))
	}
	if err != nil {
		return 0, err
	}
	return msg.ID, txn.insert(&msg)
}

// BelongsTo reports whether m is in one of an account's queues, or is outbound mail sent under its login.
func (m *Message) BelongsTo(login mail.Login) bool {
	return m.Queue.Login() == login || m.Queue.IsOutbound() && m.Sender != nil && m.Sender.Login == login
}

// newMessage returns the record to store. The message arrives now, so its queue lifetime starts again. It causes no
// delay warning, and is not tracked, so it causes no events.
func (m *RestoredMessage) newMessage(txn *Txn, hold Hold) Message {
	msg := m.Message
	msg.ID, msg.Queue, msg.Arrived, msg.Origin = txn.NewID(), m.Queue, txn.Now, nil
	msg.RetryAt, msg.Attempts, msg.Expires, msg.Tracked, msg.DelayWarned = 0, 0, 0, false, true
	msg.To = make([]Recipient, len(m.Message.To))
	for i, to := range m.Message.To {
		msg.To[i] = Recipient{Address: to.Address, Original: to.Original, Notify: to.Notify}
		if txn.Since(ForwardingVersion) {
			msg.To[i].Forwarding = to.Forwarding
		}
		if m.Queue.IsMailbox() { // the customer has had this mail; a POP3 UIDL in Original must not be used again
			msg.To[i] = Recipient{Address: to.Address, Notify: mail.NotifyNever}
		}
	}
	if m.IsHeld() {
		if msg.Hold != nil { // a hold of its own could end, for example with a rule
			hold.Reason = truncateText(hold.Reason + "; held by " + msg.Hold.By + " at that time")
		}
		msg.replaceHold(hold)
	}
	switch {
	case m.Queue.IsOutbound():
		msg.Expires = txn.Now.Add(txn.Settings.OutboundLifetime)
	case m.Queue.IsQuarantine():
		msg.Expires = txn.Now.Add(max(m.Retention, minRequeuedLifetime))
	}
	return msg
}

// skipInDigest marks a message that is about to enter a quarantine as reported, so that it does not cause a digest.
// It does nothing if a digest is pending for other mail.
func (txn *Txn) skipInDigest(q QueueName, id mail.ID) error {
	r := Reader{R: txn.Tx}
	position, err := r.DigestPosition(q)
	if err != nil {
		return err
	}
	for range r.Messages(q, position.UpTo, &err) {
		return nil
	}
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	position.UpTo = id
	return txn.putDigestPosition(q, position)
}

// removeFromTrash takes the restored recipients out of the trash of q, so that a requeue does not duplicate them.
// The arrival time is compared because a cluster that was restored from a backup reuses IDs.
func (m *RestoredMessage) removeFromTrash(txn *Txn, q QueueName) error {
	it := Item{Queue: q, ID: m.ID}
	key, v, err := Reader{R: txn.Tx}.findTrash(it)
	if err != nil || v == nil {
		return err
	}
	e, err := decodeTrashValue(v, it.ID, q)
	if err != nil || e.Message.Arrived != m.Message.Arrived || e.Message.Body != m.Message.Body {
		return nil
	}
	restored := addressSet(m.Message.To)
	e.Message.To = slices.DeleteFunc(e.Message.To, func(to Recipient) bool { return restored[to.Address] })
	e.Bounced = slices.DeleteFunc(e.Bounced, func(to mail.Address) bool { return restored[to] })
	e.Placements = slices.DeleteFunc(e.Placements, func(p Placement) bool { return restored[p.To] })
	if err := txn.deleteTrash(key, it, e.Until); err != nil {
		return err
	}
	if len(e.Message.To) == 0 {
		return txn.releaseBody(e.Message.Body)
	}
	return txn.putTrash(e)
}

// DecodeMessageRecord decodes a record of a state stream whose key starts with "m/". The result has the queue and ID
// even if the value is damaged.
func DecodeMessageRecord(key, value []byte) (m Message, err error) {
	queue, id, err := parseMessageKey(key)
	if err == nil {
		m, err = decodeMessage(QueueName(queue), id, value)
	}
	m.Queue, m.ID = QueueName(queue), id
	return m, err
}

// The following methods store and delete the mail of an account that moves between clusters. The caller assigns the
// IDs and maintains the folders. They report no dispositions.

// ImportMessage stores a message whose body exists, with its attempts, hold and times.
func (txn *Txn) ImportMessage(msg *Message) error {
	res, err := txn.Charge(msg.Queue, msg.Size)
	if err != nil {
		return err
	}
	if res.Refusal != Accepted {
		return invalidf("queue %s cannot take message %s", msg.Queue, msg.ID)
	}
	return errors.Join(txn.retainBody(msg.Body), txn.insert(msg))
}

// ImportTrash stores a trash entry whose body exists.
func (txn *Txn) ImportTrash(e TrashEntry) error {
	return errors.Join(txn.retainBody(e.Message.Body), txn.putTrash(e))
}

// DropMessage deletes a message without keeping it in the trash.
func (txn *Txn) DropMessage(msg *Message) error {
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if err := errors.Join(txn.dequeue(q, msg), txn.releaseBody(msg.Body)); err != nil {
		return err
	}
	txn.reschedule(q)
	return txn.putQueue(q)
}

// DropTrash deletes a trash entry.
func (txn *Txn) DropTrash(e TrashEntry) error {
	it := e.item()
	return errors.Join(txn.deleteTrash(trashKey(it.Queue, it.ID), it, e.Until), txn.releaseBody(e.Message.Body))
}

// DropQueue deletes the record of a queue whose messages were dropped, even if its totals were wrong.
func (txn *Txn) DropQueue(name QueueName) error {
	q, err := txn.loadQueue(name)
	if err != nil {
		return err
	}
	return txn.deleteQueueRecords(q)
}
