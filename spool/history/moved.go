package history

import (
	"bytes"
	"encoding/binary"
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The history of an account that comes from another cluster gets new IDs, so its attempts are older than their
// neighbors. Expiry and searches rely on attempts being sorted by time. A moved attempt therefore has a second time,
// that of its new ID, by which it is ordered and expires.

// movedTimeBytes is the length of that time, which ends the record.
const movedTimeBytes = 8

// Moved is an encoded attempt with its encoded events, oldest first, on its way to another cluster.
type Moved struct {
	Attempt []byte   `cbor:"1,keyasint"`
	Events  [][]byte `cbor:"2,keyasint,omitempty"`
}

// maxMovedEvents limits Moved.Events. Later events of the message are omitted.
const maxMovedEvents = MaxExpireBatch

// Export returns an attempt of an account. It returns nil if the attempt has expired, is undecodable or belongs to
// an earlier account with the same login.
func (r Reader) Export(login mail.Login, id AttemptID) (*Moved, error) {
	removedAt, err := r.R.Get(tombstoneKey(login))
	if err != nil || removedAt != nil && bytes.Compare(appendID(nil, id.ID), removedAt) >= 0 {
		return nil, err
	}
	v, err := r.R.Get(attemptKey(login, id))
	if err != nil {
		return nil, err
	}
	m := &Moved{Attempt: v}
	if id.Seq == 0 {
		keys := kv.Prefix(eventKey(login, id.ID))
		for _, e := range r.R.Scan(keys.From, keys.To, &err) {
			if m.Events = append(m.Events, bytes.Clone(e)); len(m.Events) == maxMovedEvents {
				break
			}
		}
	}
	if _, damaged := decodeEntry(login, id, m.Attempt, m.Events); err != nil || damaged != nil {
		return nil, err
	}
	return m, nil
}

// Import stores an attempt under an ID that was assigned at the given time. It neither counts nor publishes it.
// FinishImport must follow before the account's history is searched.
func (w *Writer) Import(login mail.Login, id AttemptID, assigned mail.Time, m Moved) error {
	e, err := decodeEntry(login, id, m.Attempt, m.Events)
	if err != nil {
		return err
	}
	if len(m.Events) > maxMovedEvents || id.Seq != 0 && len(m.Events) > 0 {
		return mail.Fail(mail.Invalid, "a moved attempt has too many events")
	}
	w.omitUnsupported(&e.Attempt) // the source may have been finalized during the move
	key, v := attemptKey(login, id), encodeAttempt(&e.Attempt, e.At)
	v[1] |= flagMoved
	err = errors.Join(w.Tx.Set(key, binary.BigEndian.AppendUint64(v, uint64(assigned))), w.Tx.Set(accountIndexKey(login, id), nil))
	if e.Headers.MessageID != "" {
		err = errors.Join(err, w.Tx.Set(messageIDIndexKey(e.Headers.MessageID, key), nil))
	}
	for i, event := range m.Events { // command 0 sorts before all events that this cluster records
		step := binary.BigEndian.AppendUint16(make([]byte, idBytes), uint16(i))
		err = errors.Join(err, w.Tx.Set(append(eventKey(login, id.ID), step...), event))
	}
	return err
}

// FinishImport makes the attempts searchable that were imported with IDs from first through last. It deletes the
// summaries of that range, which may have been written before the attempts.
func (w *Writer) FinishImport(first, last mail.ID) (err error) {
	var stale [][]byte
	for k, v := range w.Tx.Scan(appendID([]byte(summaryPrefix), last), kv.PrefixEnd([]byte(summaryPrefix)), &err) {
		if s, ok := openSummary(v); ok && bytes.Compare(s.newest, appendID(nil, first)) > 0 {
			break
		}
		stale = append(stale, bytes.Clone(k))
	}
	if err != nil {
		return err
	}
	newest, err := w.Tx.Get([]byte(newestMovedKey))
	if err != nil {
		return err
	}
	if id := appendID(nil, last); len(newest) != idBytes || bytes.Compare(id, newest) < 0 {
		newest = id
	}
	return errors.Join(kv.DeleteKeys(w.Tx, stale), w.Tx.Set([]byte(newestMovedKey), newest))
}

// Drop deletes one attempt of an account, with its events.
func (w *Writer) Drop(login mail.Login, id AttemptID) error {
	err := errors.Join(w.Tx.Delete(accountIndexKey(login, id)), w.deleteAttempt(attemptKey(login, id)))
	if err != nil || id.Seq != 0 {
		return err
	}
	return kv.DeletePrefix(w.Tx, eventKey(login, id.ID))
}

// searchStart returns the key at which a search for the attempts up to a time begins, or nil if there are none.
func (r Reader) searchStart(until mail.Time) ([]byte, error) {
	from, err := seekTime(r.R, until+2*MaxAttemptAge)
	if err != nil {
		return nil, err
	}
	if from != nil {
		from = from[:idEnd]
	}
	moved, err := r.R.Get([]byte(newestMovedKey))
	if key := append([]byte(attemptPrefix), moved...); len(moved) == idBytes && (from == nil || bytes.Compare(key, from) < 0) {
		from = key
	}
	return from, err
}
