package spool

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Queue returns the record of a queue, and reports whether it exists.
func (r Reader) Queue(name QueueName) (Queue, bool, error) {
	q, exists, err := r.readQueue(name)
	return *q, exists, err
}

func (r Reader) readQueue(name QueueName) (q *Queue, exists bool, err error) {
	q = &Queue{Name: name}
	v, err := r.R.Get(queueKey(name))
	if err != nil || v == nil {
		return q, false, err
	}
	err = q.decode(name, v)
	return q, err == nil, err
}

var (
	queueDecoder   = kv.NewDecoder[Queue]()
	messageDecoder = kv.NewDecoder[Message]()
)

func decodeQueue(name QueueName, v []byte) (q Queue, err error) {
	err = q.decode(name, v)
	return q, err
}

// decode replaces q with a stored record, or with an empty queue if that is damaged.
func (q *Queue) decode(name QueueName, v []byte) error {
	*q = Queue{}
	if err := queueDecoder(v, q); err != nil {
		*q = Queue{Name: name}
		return damagedError(fmt.Sprintf("queue %s", name), err)
	}
	q.Name = name
	return nil
}

// Queues yields the queues whose names sort after from, in order. It skips undecodable records and reports one in
// *err at the end.
func (r Reader) Queues(from QueueName, err *error) iter.Seq[Queue] {
	return r.scanQueues(from, false, err)
}

// QueuesWithHolds is like Queues, but may skip the queues that have neither a hold nor a held message. That is faster
// than decoding them, but detects less damage.
func (r Reader) QueuesWithHolds(from QueueName, err *error) iter.Seq[Queue] {
	return r.scanQueues(from, true, err)
}

func (r Reader) scanQueues(from QueueName, onlyHolds bool, err *error) iter.Seq[Queue] {
	return func(yield func(Queue) bool) {
		lower, upper := prefixRange([]byte(queuePrefix))
		if from != "" {
			lower = keyAfter(queueKey(from))
		}
		var decodeErr error
		var q Queue
		for k, v := range r.R.Scan(lower, upper, err) {
			if onlyHolds && lacksHolds(v) {
				continue
			}
			if derr := q.decode(QueueName(k[len(queuePrefix):]), v); derr != nil {
				decodeErr = derr
				continue
			}
			if !yield(q) {
				break
			}
		}
		if *err == nil {
			*err = decodeErr
		}
	}
}

// Message returns the record of a message in a queue, and reports whether it exists.
func (r Reader) Message(queue QueueName, id mail.ID) (Message, bool, error) {
	v, err := r.R.Get(messageKey(queue, id))
	if err != nil || v == nil {
		return Message{}, false, err
	}
	m, err := decodeMessage(queue, id, v)
	return m, err == nil, err
}

func decodeMessage(queue QueueName, id mail.ID, v []byte) (Message, error) {
	var m Message
	if err := messageDecoder(v, &m); err != nil {
		return m, damagedError(fmt.Sprintf("message %s in queue %s", id, queue), err)
	}
	m.ID, m.Queue = id, queue
	return m, nil
}

// Messages yields a queue's messages with IDs greater than from, in order of arrival. It skips undecodable records
// and reports one in *err at the end.
func (r Reader) Messages(queue QueueName, from mail.ID, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		prefix := messageKeyPrefix(queue)
		lower, upper := prefixRange(prefix)
		if from != 0 {
			lower = keyAfter(messageKey(queue, from))
		}
		var decodeErr error
		for k, v := range r.R.Scan(lower, upper, err) {
			id, _, derr := cutU64(k[len(prefix):])
			if derr != nil {
				decodeErr = damagedError(fmt.Sprintf("the key of a message in queue %s", queue), derr)
				continue
			}
			m, derr := decodeMessage(queue, mail.ID(id), v)
			if derr != nil {
				decodeErr = derr
				continue
			}
			if !yield(m) {
				break
			}
		}
		if *err == nil {
			*err = decodeErr
		}
	}
}

// NewestFirst yields a queue's messages with IDs less than before, or all of them if before is 0, in reverse order
// of arrival. Each step is a separate seek, so it is meant for the first page of a list.
func (r Reader) NewestFirst(queue QueueName, before mail.ID, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		prefix := messageKeyPrefix(queue)
		lower, upper := prefixRange(prefix)
		if before != 0 {
			upper = messageKey(queue, before)
		}
		var decodeErr error
		for {
			k, v, lerr := r.R.Last(lower, upper)
			if lerr != nil || k == nil {
				*err = cmp.Or(*err, lerr, decodeErr)
				return
			}
			upper = slices.Clone(k)
			id, _, derr := cutU64(k[len(prefix):])
			var m Message
			if derr == nil {
				m, derr = decodeMessage(queue, mail.ID(id), v)
			}
			if derr != nil {
				decodeErr = derr
				continue
			}
			if !yield(m) {
				*err = cmp.Or(*err, decodeErr)
				return
			}
		}
	}
}

// MessagesByID yields the messages of all queues from an ID on, in the order of their IDs. An error ends the sequence.
func (r Reader) MessagesByID(from mail.ID, err *error) iter.Seq[Message] {
	return func(yield func(Message) bool) {
		_, upper := prefixRange([]byte(idIndexPrefix))
		const queueAt = len(idIndexPrefix) + 8
		for k := range r.R.Scan(idIndexKey(from, ""), upper, err) {
			if len(k) < queueAt {
				continue
			}
			m, found, readErr := r.Message(QueueName(k[queueAt:]), mail.ID(binary.BigEndian.Uint64(k[len(idIndexPrefix):])))
			if readErr != nil {
				*err = readErr
			}
			if readErr != nil || found && !yield(m) {
				return
			}
		}
	}
}

// QueuesContaining returns the queues that contain the message with the given ID.
func (r Reader) QueuesContaining(id mail.ID) ([]QueueName, error) {
	prefix := appendU64([]byte(idIndexPrefix), uint64(id))
	lower, upper := prefix, appendU64([]byte(idIndexPrefix), uint64(id)+1)
	var out []QueueName
	var err error
	for k := range r.R.Scan(lower, upper, &err) {
		out = append(out, QueueName(k[len(prefix):]))
	}
	return out, err
}

// Due returns at most limit queues that are due at or before now, the most overdue first.
func (r Reader) Due(now mail.Time, limit int) (due []Due, err error) {
	for d := range r.Schedule(Due{}, now, &err) {
		if due = append(due, d); len(due) == limit {
			break
		}
	}
	return due, err
}

// Schedule yields the scheduled queues from the position after to the time end, the most overdue first.
func (r Reader) Schedule(after Due, end mail.Time, err *error) iter.Seq[Due] {
	lower, upper := keyAfter(schedKey(after.At, after.Queue)), appendU64([]byte(schedPrefix), uint64(end)+1)
	return func(yield func(Due) bool) {
		if string(lower) >= string(upper) {
			return
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			if d, derr := decodeDue(k, v); derr == nil && !yield(d) { // the sweep rewrites a damaged record
				return
			}
		}
	}
}

func decodeDue(k, v []byte) (Due, error) {
	at, rest, err := cutU64(k[len(schedPrefix):])
	if err == nil && len(v) != 1 {
		err = fmt.Errorf("a cause of %d bytes", len(v))
	}
	if err != nil {
		return Due{}, damagedError("a schedule record", err)
	}
	return Due{Queue: QueueName(rest), At: mail.Time(at), Cause: Cause(v[0])}, nil
}

// ScheduledQueues yields the queues that await an attempt, at any time. Its cost does not depend on the other queues.
func (r Reader) ScheduledQueues(err *error) iter.Seq[QueueName] {
	return func(yield func(QueueName) bool) {
		lower, upper := prefixRange([]byte(schedPrefix))
		for k, v := range r.R.Scan(lower, upper, err) {
			if d, derr := decodeDue(k, v); derr == nil && !yield(d.Queue) {
				return
			}
		}
	}
}

// NextDue returns the earliest time in the schedule, or 0 if the schedule is empty.
func (r Reader) NextDue() (mail.Time, error) {
	lower, upper := prefixRange([]byte(schedPrefix))
	var err error
	for k, v := range r.R.Scan(lower, upper, &err) {
		if d, derr := decodeDue(k, v); derr == nil {
			return d.At, nil
		}
	}
	return 0, err
}

// PendingDSNs returns at most limit pending DSNs after from, oldest message first. It skips undecodable records,
// and returns their error only if it found no other record.
func (r Reader) PendingDSNs(from DSNKey, limit int) ([]PendingDSN, error) {
	lower, upper := prefixRange([]byte(dsnPrefix))
	if from != (DSNKey{}) {
		lower = keyAfter(dsnKey(from))
	}
	var out []PendingDSN
	var err, decodeErr error
	for k, v := range r.R.Scan(lower, upper, &err) {
		dsn, derr := decodeDSN(k, v)
		if derr != nil {
			decodeErr = derr
			continue
		}
		out = append(out, dsn)
		if len(out) == limit {
			break
		}
	}
	if err == nil && len(out) == 0 {
		err = decodeErr
	}
	return out, err
}

func decodeDSN(k, v []byte) (PendingDSN, error) {
	var dsn PendingDSN
	id, rest, err := cutU64(k[len(dsnPrefix):])
	if err == nil {
		dsn.Key.ID = mail.ID(id)
		dsn.Key.Seq, rest, err = cutU64(rest)
	}
	if err == nil {
		dsn.Key.Queue = QueueName(rest)
		err = kv.Decode(v, &dsn)
	}
	if err != nil {
		return dsn, damagedError("a pending DSN", err)
	}
	return dsn, nil
}

// Suspensions returns all stored suspensions in the order of their scopes, including expired ones that Expire has not deleted yet.
func (r Reader) Suspensions() ([]Suspension, error) {
	lower, upper := prefixRange([]byte(suspendPrefix))
	var out []Suspension
	var err error
	for k, v := range r.R.Scan(lower, upper, &err) {
		out = append(out, decodeSuspension(SuspensionScope(k[len(suspendPrefix):]), v))
	}
	return out, err
}

// ActiveSuspension returns the suspension that stops a queue at now, or nil if there is none.
func (r Reader) ActiveSuspension(queue QueueName, now mail.Time) (*Suspension, error) {
	for _, scope := range []SuspensionScope{ScopeAll, SuspensionScope(queue)} {
		if s, err := r.SuspensionOf(scope, now); err != nil || s != nil {
			return s, err
		}
	}
	return nil, nil
}

// SuspensionOf returns the suspension of exactly this scope if it is active at now, and otherwise nil.
func (r Reader) SuspensionOf(scope SuspensionScope, now mail.Time) (*Suspension, error) {
	h, err := r.StoredSuspension(scope)
	if err != nil || h == nil {
		return nil, err
	}
	if h.Until != 0 && h.Until <= now {
		return nil, nil
	}
	return &Suspension{Scope: scope, Hold: *h}, nil
}

// ImportSuspension returns the active suspension that an import has set for an account, or nil. Unlike other
// suspensions, it also defers the submissions of the account and its user mailboxes.
func (r Reader) ImportSuspension(login mail.Login, now mail.Time) (*Suspension, error) {
	s, err := r.SuspensionOf(SuspensionScope(AccountQueue(login)), now)
	if s == nil || !s.IsFromImport() {
		return nil, err
	}
	return s, nil
}

// IsSuspendedByImport reports whether q is the queue of an account with an ImportSuspension. The last failures of such a
// queue need no attention, because no attempt can clear them. An unreadable suspension counts as none.
func (r Reader) IsSuspendedByImport(q QueueName, now mail.Time) bool {
	if !q.IsAccount() {
		return false
	}
	s, _ := r.ImportSuspension(q.Login(), now)
	return s != nil
}

// StoredSuspension returns the stored suspension of a scope, even if it has expired, or nil if there is none.
func (r Reader) StoredSuspension(scope SuspensionScope) (*Hold, error) {
	v, err := r.R.Get(suspendKey(scope))
	if err != nil || v == nil {
		return nil, err
	}
	s := decodeSuspension(scope, v)
	return &s.Hold, nil
}

// decodeSuspension decodes a suspension record. It treats an undecodable record as an indefinite suspension.
func decodeSuspension(scope SuspensionScope, v []byte) Suspension {
	s := Suspension{Scope: scope}
	if err := kv.Decode(v, &s.Hold); err != nil {
		s.Hold = Hold{Reason: "the record of this suspension is damaged; resume delivery if it is no longer needed"}
	}
	return s
}

// LastSweep returns when the last full sweep began, or 0 if there has been none.
func (r Reader) LastSweep() (mail.Time, error) {
	v, err := r.R.Get([]byte(sweepKey))
	if err != nil || v == nil {
		return 0, err
	}
	at, _, err := cutU64(v)
	return mail.Time(at), err
}

// CountUnscheduled counts the queues that have mail to deliver but are missing from the schedule. The count should
// be 0 (guarantee B24).
func (r Reader) CountUnscheduled() (int, error) {
	n := 0
	var err error
	for q := range r.Queues("", &err) {
		if !q.needsSchedule() {
			continue
		}
		if q.Next == 0 {
			n++
			continue
		}
		v, gerr := r.R.Get(schedKey(q.Next, q.Name))
		if gerr != nil {
			return 0, gerr
		}
		if len(v) != 1 { // missing or damaged; see decodeDue
			n++
		}
	}
	return n, err
}
