package spool

import (
	"bytes"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// SalvageQueue receives the readable bodies whose envelope and queue are both lost.
const SalvageQueue QueueName = outboundPrefix + "salvage.invalid"

// unknownRecipient replaces the recipients of a lost envelope.
const unknownRecipient mail.Address = "unknown@salvage.invalid"

// Finding describes data that a salvage could not preserve unchanged.
type Finding struct {
	Kind  FindingKind `json:"kind"`
	ID    string      `json:"id,omitempty"` // message ID, if any
	Queue QueueName   `json:"queue,omitempty"`
	Text  string      `json:"text"`
}

// FindingKind classifies a Finding.
type FindingKind string

// The kinds of findings.
const (
	FindingLost  FindingKind = "lost"  // the mail is lost
	FindingHeld  FindingKind = "held"  // the mail is on hold for the operator to review
	FindingCheck FindingKind = "check" // settings or other records may be missing or outdated
)

// Salvage makes the spool consistent after records were lost. It keeps every message whose body is
// readable, and rebuilds the indexes and counts. Its Tx must write through (kv.Direct).
type Salvage struct {
	*Txn
	Report func(Finding)

	// Gaps are the key ranges in which records may be missing, outdated or already deleted.
	Gaps kv.Gaps

	// IsOutdated reports whether the damage may hide the newest version of a record.
	IsOutdated func(key []byte) bool

	// Envelope returns a message's sender and recipients according to the history.
	Envelope func(Item) (from mail.Address, to []mail.Address)

	// Original returns a message as it was first stored, and its body, or nil if the log no longer has them.
	Original func(Item) (*Message, []byte)

	// RestoreBody writes the chunks of a message's body that the log still has.
	RestoreBody func(*Message) error

	// Untraced returns the messages that may be queued according to the history, except the known ones.
	Untraced func(known func(Item) bool) []Item
}

// HideMessage deletes the record of a message and nothing else. It is for a Tx that is discarded.
func HideMessage(tx kv.Tx, it Item) error { return tx.Delete(messageKey(it.Queue, it.ID)) }

func (s Salvage) reportf(kind FindingKind, it Item, format string, args ...any) {
	s.Report(Finding{kind, it.ID.String(), it.Queue, fmt.Sprintf(format, args...)})
}

// Prepare makes the records consistent enough to apply the rest of the Raft log. It does not delete any message as
// lost yet, because the log may show that it was delivered.
func (s Salvage) Prepare(externalRefs BodyRefs) error {
	bodies := body.Recount{Tx: s.Tx, Now: s.Now}
	if err := bodies.Reset(); err != nil {
		return err
	}
	if err := s.dropDelivered(); err != nil {
		return err
	}
	if err := s.holdOutdated(); err != nil {
		return err
	}
	if err := s.restoreBodies(bodies); err != nil {
		return err
	}
	if err := s.indexUntraced(); err != nil {
		return err
	}
	if err := s.restoreEnvelopes(bodies); err != nil {
		return err
	}
	if err := bodies.Reset(); err != nil {
		return err
	}
	if err := s.reindex(bodies, externalRefs, false); err != nil {
		return err
	}
	messagesCertain := !s.Gaps.Overlaps(kv.Prefix(messagePrefix))
	err := bodies.Finish(func(id BodyID, _ int64) (body.OrphanAction, error) {
		if messagesCertain && s.Gaps.Overlaps(body.Keys(id)) && !s.Gaps.Overlaps(body.RefCountKeys()) { // its deletion was lost
			return body.Discard, nil
		}
		return body.Park, nil
	})
	if err != nil {
		return err
	}
	return s.recountQueues()
}

// Finish removes the messages whose body is unreadable, and holds the bodies that belong to no message.
func (s Salvage) Finish(externalRefs BodyRefs) error {
	bodies := body.Recount{Tx: s.Tx, Now: s.Now}
	if err := bodies.Reset(); err != nil {
		return err
	}
	if err := s.reindex(bodies, externalRefs, true); err != nil {
		return err
	}
	err := bodies.Finish(func(id BodyID, size int64) (body.OrphanAction, error) {
		it := Item{Queue: SalvageQueue, ID: id}
		s.reportf(FindingHeld, it, "a body of %d bytes has lost its envelope and its queue; it may have been delivered already", size)
		return body.Adopted, s.index(s.placeholder(it, size))
	})
	if err != nil {
		return err
	}
	if err := s.recountQueues(); err != nil {
		return err
	}
	return s.holdOutdatedQueues()
}

// eachMessage calls visit for each message record. It sets aside records with a malformed key.
func (s Salvage) eachMessage(visit func(key []byte, it Item, value []byte) error) error {
	return kv.Each(s.Tx, kv.Prefix(messagePrefix), func(key, value []byte) error {
		queue, rest, _ := bytes.Cut(key[len(messagePrefix):], []byte{0})
		id, _, err := cutU64(rest)
		if err != nil {
			return s.setAside(key, QueueName(queue), err)
		}
		return visit(key, Item{Queue: QueueName(queue), ID: mail.ID(id)}, value)
	})
}

// dropDelivered deletes the messages that are only there because the record of their deletion was lost.
// The index by ID shows which these are.
func (s Salvage) dropDelivered() error {
	return s.eachMessage(func(key []byte, it Item, _ []byte) error {
		if !s.Gaps.Contains(key) || s.Gaps.Contains(idIndexKey(it.ID, it.Queue)) {
			return nil
		}
		indexed, err := s.Tx.Get(idIndexKey(it.ID, it.Queue))
		if err != nil || indexed != nil {
			return err
		}
		return s.Tx.Delete(key)
	})
}

// holdOutdated holds the queued messages whose newest record is unreadable, because that may have had a hold.
func (s Salvage) holdOutdated() error {
	return s.eachMessage(func(key []byte, it Item, value []byte) error {
		if !it.Queue.IsPushed() || !s.IsOutdated(key) {
			return nil
		}
		msg, err := decodeMessage(it.Queue, it.ID, value)
		if err != nil || msg.Hold != nil && msg.Hold.Until == 0 {
			return nil
		}
		s.reportf(FindingHeld, it, "its envelope may be outdated: it may have been on hold, and some recipients may have it already")
		s.hold(&msg)
		return s.Tx.Set(key, kv.Encode(msg))
	})
}

// holdOutdatedQueues holds the non-empty queues whose newest record is unreadable, because that may have had a
// hold.
func (s Salvage) holdOutdatedQueues() error {
	return kv.Each(s.Tx, kv.Prefix(queuePrefix), func(key, _ []byte) error {
		q, err := s.loadQueue(QueueName(key[len(queuePrefix):]))
		if err != nil || !q.Name.IsPushed() || q.Messages == 0 || q.Hold != nil && q.Hold.Until == 0 || !s.IsOutdated(key) {
			return err
		}
		s.Report(Finding{Kind: FindingHeld, Queue: q.Name, Text: "the queue's record is unreadable, and it may have been on hold; if not, release the queue"})
		return HoldQueue{Queue: q.Name, By: "salvage", Reason: "its record was lost to disk damage; it may have been on hold"}.Apply(s.Txn)
	})
}

// restoreBodies restores lost body chunks from the Raft log.
func (s Salvage) restoreBodies(bodies body.Recount) error {
	return s.eachMessage(func(_ []byte, it Item, value []byte) error {
		msg, err := decodeMessage(it.Queue, it.ID, value)
		if err != nil || !bodies.MayLackChunks(s.Gaps, msg.Body) {
			return nil
		}
		if size, ok, err := bodies.Size(msg.Body); err != nil || ok && size == msg.BodySize() {
			return err
		}
		return s.RestoreBody(&msg)
	})
}

// indexUntraced restores the index records of messages whose record is lost too, for restoreEnvelopes.
// In a small table of an earlier release, one block can hold both.
func (s Salvage) indexUntraced() error {
	if !s.Gaps.Overlaps(kv.Prefix(messagePrefix)) || !s.Gaps.Overlaps(kv.Prefix(idIndexPrefix)) {
		return nil
	}
	perAccount := func(it Item) Item { // a message moves between the queues of an account
		if login := it.Queue.Login(); login != "" {
			it.Queue = AccountQueue(login)
		}
		return it
	}
	known := map[Item]bool{}
	err := s.eachMessage(func(_ []byte, it Item, _ []byte) error {
		known[perAccount(it)] = true
		return nil
	})
	for _, it := range s.Untraced(func(it Item) bool { return known[perAccount(it)] }) {
		if key := idIndexKey(it.ID, it.Queue); err == nil && s.Gaps.Contains(key) {
			err = s.Tx.Set(key, nil)
		}
	}
	return err
}

// restoreEnvelopes finds the lost message records through the index by ID.
func (s Salvage) restoreEnvelopes(bodies body.Recount) error {
	return kv.Each(s.Tx, kv.Prefix(idIndexPrefix), func(key, _ []byte) error {
		id, queue, err := cutU64(key[len(idIndexPrefix):])
		it := Item{Queue: QueueName(queue), ID: mail.ID(id)}
		if err != nil || !s.Gaps.Contains(messageKey(it.Queue, it.ID)) {
			return nil
		}
		if v, err := s.Tx.Get(messageKey(it.Queue, it.ID)); err != nil || v != nil {
			return err
		}
		if msg, chunk := s.Original(it); msg != nil && !s.hasOtherBody(msg.Body, chunk, bodies) {
			s.reportf(FindingHeld, it, "its envelope was restored from the log; some recipients may have it already")
			s.hold(msg)
			if err := bodies.Restore(msg.Body, 0, chunk); err != nil {
				return err
			}
			return s.Tx.Set(messageKey(it.Queue, it.ID), kv.Encode(msg))
		}
		size, ok, err := bodies.Size(it.ID) // a body of one chunk has the ID of its message
		if err != nil || !ok {
			s.reportf(FindingLost, it, "its envelope is unreadable; if its body is readable, that is in queue %s", SalvageQueue)
			return err
		}
		msg := s.placeholder(it, size)
		if msg.To[0].Address == unknownRecipient {
			s.reportf(FindingHeld, it, "its envelope is unreadable, and its sender and recipients are unknown")
		} else {
			s.reportf(FindingHeld, it, "its envelope was restored from the history; some recipients may have it already")
		}
		return s.Tx.Set(messageKey(it.Queue, it.ID), kv.Encode(msg))
	})
}

// hasOtherBody reports whether body id is readable and differs from chunk, the data returned by Original.
func (s Salvage) hasOtherBody(id BodyID, chunk []byte, bodies body.Recount) bool {
	if _, ok, _ := bodies.Size(id); !ok {
		return false
	}
	if remote, _ := (body.Reader{R: s.Tx}).RemoteChunk(body.ChunkID{Body: id}); remote != nil {
		return !remote.Matches(chunk)
	}
	stored, _ := Reader{R: s.Tx}.Bodies().ReadSmall(id, int64(len(chunk)))
	return !bytes.Equal(stored, chunk)
}

// placeholder returns a message for a body whose envelope is lost.
func (s Salvage) placeholder(it Item, size int64) *Message {
	msg := &Message{ID: it.ID, Queue: it.Queue, Body: it.ID, Size: size, Arrived: s.Now}
	var to []mail.Address
	if it.Queue != SalvageQueue {
		msg.From, to = s.Envelope(it)
	}
	if msg.Tracked = len(to) > 0; !msg.Tracked {
		to = []mail.Address{unknownRecipient}
	}
	for _, address := range to {
		msg.To = append(msg.To, Recipient{Address: address})
	}
	s.hold(msg)
	if it.Queue.hasExpiry() {
		msg.Expires = s.Now.Add(s.Settings.OutboundLifetime)
	}
	return msg
}

// hold holds a message whose record was lost, because it may have been held before.
func (s Salvage) hold(msg *Message) {
	if !msg.Queue.IsQuarantine() {
		msg.Hold = &Hold{By: "salvage", Reason: "its record was lost to disk damage; check the recipients", At: s.Now}
	}
}

// index writes a message and its index records.
func (s Salvage) index(msg *Message) error {
	err := errors.Join(s.Tx.Set(messageKey(msg.Queue, msg.ID), kv.Encode(msg)), s.Tx.Set(idIndexKey(msg.ID, msg.Queue), nil))
	if err != nil || msg.Expires == 0 {
		return err
	}
	return s.Tx.Set(timedKey(expiryPrefix, msg.Expires, msg.ID, msg.Queue), nil)
}

// reindex rebuilds the indexes and counts the references to bodies. With prune it deletes the records
// whose body is unreadable.
func (s Salvage) reindex(bodies body.Recount, externalRefs BodyRefs, prune bool) error {
	for _, prefix := range []string{idIndexPrefix, expiryPrefix, trashIndexPrefix, trashExpiryPrefix, deletedIndexPrefix, deletedBytesPrefix} {
		if err := kv.DeleteAll(s.Tx, kv.Prefix(prefix)); err != nil {
			return err
		}
	}
	// use counts a reference, or deletes the record and returns false.
	use := func(key []byte, msg *Message, what string) (bool, error) {
		size, ok, err := bodies.Size(msg.Body)
		if err != nil {
			return false, err
		}
		if intact := ok && size == msg.BodySize(); intact || !prune {
			return true, bodies.AddRef(msg.Body)
		}
		deleted, err := s.deletedWithBody(key, msg.Body)
		if err != nil {
			return false, err
		}
		if !deleted {
			s.reportf(FindingLost, Item{Queue: msg.Queue, ID: msg.ID}, "the body of this %s is unreadable: from <%s>%s, %d bytes, arrived %s",
				what, msg.From, firstRecipient(msg), msg.Size, msg.Arrived.Std().Format("2006-01-02 15:04:05 MST"))
		}
		return false, s.Tx.Delete(key)
	}
	err := s.eachMessage(func(key []byte, it Item, value []byte) error {
		msg, err := decodeMessage(it.Queue, it.ID, value)
		if err != nil {
			s.reportf(FindingLost, it, "its envelope does not decode; if its body is readable, that is in queue %s", SalvageQueue)
			return s.setAside(key, it.Queue, err)
		}
		if keep, err := use(key, &msg, "message"); err != nil || !keep {
			return err
		}
		return s.index(&msg)
	})
	if err != nil {
		return err
	}
	if err := s.reindexTrash(trashPrefix, decodeTrash, use); err != nil {
		return err
	}
	if err := s.reindexTrash(legacyTrashPrefix, decodeLegacyTrash, use); err != nil {
		return err
	}
	err = kv.Each(s.Tx, kv.Prefix(dsnPrefix), func(key, value []byte) error {
		o, err := decodeDSN(key, value)
		if err != nil {
			return s.setAside(key, "", err)
		}
		_, err = use(key, &Message{ID: o.Key.ID, Queue: o.Key.Queue, From: o.From, Body: o.Body, Size: o.Size, Arrived: o.Arrived}, "pending DSN")
		return err
	})
	if err != nil {
		return err
	}
	return s.countExternalRefs(bodies, externalRefs, prune)
}

// countExternalRefs counts the references to bodies from outside the spool. With prune it reports the unreadable bodies.
func (s Salvage) countExternalRefs(bodies body.Recount, externalRefs BodyRefs, prune bool) error {
	var useErr error
	err := externalRefs(func(id BodyID, size int64, owner string) {
		if have, ok, _ := bodies.Size(id); prune && (!ok || have != size) {
			s.Report(Finding{Kind: FindingLost, Text: "the body of " + owner + " is unreadable"})
		}
		useErr = errors.Join(useErr, bodies.AddRef(id))
	})
	return errors.Join(mail.IgnoreUndecodable(err), useErr)
}

// deletedWithBody reports whether a record in a gap refers to a body that has certainly been deleted.
func (s Salvage) deletedWithBody(key []byte, id BodyID) (bool, error) {
	bodies := body.Recount{Tx: s.Tx}
	if !s.Gaps.Contains(key) || bodies.MayLackChunks(s.Gaps, id) {
		return false, nil
	}
	found, err := bodies.HasChunks(id)
	return !found, err
}

// CanHideMessages reports whether the gaps may hide a message without any trace.
func CanHideMessages(gaps kv.Gaps) bool {
	from, to := body.ChunkKeyRange()
	return gaps.Overlaps(kv.Prefix(messagePrefix)) && gaps.Overlaps(kv.Prefix(idIndexPrefix)) && gaps.Overlaps(kv.Range{From: from, To: to})
}

func firstRecipient(msg *Message) string {
	switch len(msg.To) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf(" to <%s>", msg.To[0].Address)
	}
	return fmt.Sprintf(" to <%s> and %d more", msg.To[0].Address, len(msg.To)-1)
}

func (s Salvage) reindexTrash(prefix string, decode func(k, v []byte) (TrashEntry, error), use func([]byte, *Message, string) (bool, error)) error {
	return kv.Each(s.Tx, kv.Prefix(prefix), func(key, value []byte) error {
		r, err := decode(key, value)
		if err != nil {
			return s.setAside(key, "", err)
		}
		it := r.item()
		if keep, err := use(key, &r.Message, "removed message"); err != nil || !keep {
			return err
		}
		if prefix == trashPrefix {
			err = errors.Join(s.Tx.Set(trashIndexKey(it.ID, it.Queue), nil), s.deletedIndex().add(&r, value))
		}
		return errors.Join(err, s.Tx.Set(timedKey(trashExpiryPrefix, r.Until, it.ID, it.Queue), nil))
	})
}

// recountQueues gives each queue with messages a record, and rebuilds the counts and the schedule.
func (s Salvage) recountQueues() error {
	var last QueueName
	err := s.eachMessage(func(_ []byte, it Item, _ []byte) error {
		if it.Queue == last {
			return nil
		}
		last = it.Queue
		if v, err := s.Tx.Get(queueKey(last)); err != nil || v != nil {
			return err
		}
		return s.Tx.Set(queueKey(last), kv.Encode(Queue{}))
	})
	if err != nil {
		return err
	}
	if err := kv.DeleteAll(s.Tx, kv.Prefix(schedPrefix)); err != nil {
		return err
	}
	err = kv.Each(s.Tx, kv.Prefix(queuePrefix), func(key, _ []byte) error {
		q, err := s.loadQueue(QueueName(key[len(queuePrefix):]))
		if err != nil {
			return err
		}
		if err := s.recount(q); err != nil {
			return err
		}
		q.schedule(q.Next, q.Cause) // rewrites a lost schedule record
		s.reschedule(q)
		return s.putQueue(q)
	})
	if err != nil {
		return err
	}
	return kv.Each(s.Tx, kv.Prefix(problemPrefix), func(key, _ []byte) error {
		if v, err := s.Tx.Get(queueKey(QueueName(key[len(problemPrefix):]))); err != nil || v != nil {
			return err
		}
		return s.Tx.Delete(key)
	})
}
