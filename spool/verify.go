package spool

import (
	"bytes"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Fault is something that is wrong with the rows.
type Fault struct {
	// Lost: mail cannot be delivered because of it. Otherwise it is bookkeeping:
	// a sweep or an operator puts it right, or it takes room and no more.
	Lost bool
	Text string
}

// Verified is what a Verify has looked at.
type Verified struct {
	Queues, Messages, Bodies int64
	Bytes                    int64 // of bodies
}

// Verify looks at every row of the spool and tells each fault. progress may be nil;
// it is called now and then with the number of rows seen. Memory stays bounded
// however much there is: see verifyBodies.
//
// A damaged file hides the rows behind it, so faults may then be too few or too
// many; the error says which files those are.
func (r Reader) Verify(fault func(Fault), progress func(rows int64), others ...Needs) (Verified, error) {
	v := &verifier{Reader: r, fault: fault, progress: progress, beside: others}
	err := errors.Join(v.messages(), v.queues(), v.others(), v.verifyBodies(maxBodiesAtOnce))
	return v.seen, err
}

// Needs names each body that somebody keeps beside the spool: its size, and for people who needs it.
type Needs func(need func(id BodyID, size int64, by string)) error

type verifier struct {
	Reader
	beside   []Needs
	fault    func(Fault)
	progress func(int64)
	rows     int64
	seen     Verified
}

// progressEvery is how many rows are seen between two calls of progress.
const progressEvery = 1000

func (v *verifier) lost(format string, args ...any) {
	v.fault(Fault{true, fmt.Sprintf(format, args...)})
}

func (v *verifier) odd(format string, args ...any) {
	v.fault(Fault{false, fmt.Sprintf(format, args...)})
}

// row counts one that is seen.
func (v *verifier) row() {
	if v.rows++; v.progress != nil && v.rows%progressEvery == 0 {
		v.progress(v.rows)
	}
}

// each goes through the rows of a prefix. key is what follows it.
func (v *verifier) each(prefix string, row func(key, value []byte) error) error {
	lower, upper := prefixRange([]byte(prefix))
	var err error
	for k, value := range v.R.Scan(lower, upper, &err) {
		v.row()
		if rerr := row(k[len(prefix):], value); rerr != nil {
			return rerr
		}
	}
	return err
}

// has tells a fault where a row that must be there is not.
func (v *verifier) has(key []byte, format string, args ...any) error {
	row, err := v.R.Get(key)
	if err == nil && row == nil {
		v.odd(format, args...)
	}
	return err
}

// messages goes through all messages queue by queue, and compares what each queue
// holds with what its row says.
func (v *verifier) messages() error {
	var name QueueName
	var count, size, held int64
	sound := true
	end := func() error {
		if name == "" {
			return nil
		}
		q, ok, err := v.Queue(name)
		switch {
		case mail.KindOf(err) == mail.Broken && !kv.IsDamage(err): // told by queues
		case err != nil:
			return err
		case !ok:
			v.lost("queue %s has %d messages but no queue record, so it would never be delivered", name, count)
		case sound && (q.Messages != count || q.Bytes != size):
			v.odd("queue %s records %d messages and %d bytes, but holds %d and %d", name, q.Messages, q.Bytes, count, size)
		case sound && q.Held != held:
			v.miscounted(q, held)
		}
		return nil
	}
	err := v.each(messagePrefix, func(key, value []byte) error {
		queue, rest, _ := bytes.Cut(key, []byte{0})
		if QueueName(queue) != name {
			if err := end(); err != nil {
				return err
			}
			name, count, size, held, sound = QueueName(queue), 0, 0, 0, true
		}
		n, _, err := cutU64(rest)
		if err != nil {
			sound = false
			v.lost("the key of a message in queue %s is damaged: %q", name, key)
			return nil
		}
		m, err := decodeMessage(name, mail.ID(n), value)
		if err != nil {
			sound = false
			v.lost("%s", err)
			return nil
		}
		count++
		size += m.Size
		if m.Hold != nil {
			held++
		}
		v.seen.Messages++
		if len(m.To) == 0 {
			v.odd("message %s in queue %s has no recipient", m.ID, name)
		}
		err = v.has(whereKey(m.ID, name), "message %s in queue %s is not in the index by ID", m.ID, name)
		if m.Expires != 0 && err == nil {
			err = v.has(timedKey(expiryPrefix, m.Expires, m.ID, name), "message %s in queue %s would never expire", m.ID, name)
		}
		return err
	})
	return errors.Join(err, end())
}

// miscounted tells of a queue whose row has another number of held messages than
// there are. While it is too great a login may start no push; the timer does.
func (v *verifier) miscounted(q Queue, held int64) {
	v.odd("queue %s records %d held messages, but has %d; a login may not trigger delivery correctly", q.Name, q.Held, held)
}

// queues goes through the queues' rows.
func (v *verifier) queues() error {
	return v.each(queuePrefix, func(key, value []byte) error {
		q, err := decodeQueue(QueueName(key), value)
		if err != nil {
			v.lost("%s", err)
			return nil
		}
		v.seen.Queues++
		if q.Messages == 0 && q.Held != 0 {
			v.miscounted(q, 0)
		}
		if q.Messages > 0 {
			lower, upper := prefixRange(messagesKey(q.Name))
			last, _, err := v.R.Last(lower, upper)
			if err != nil {
				return err
			}
			if last == nil {
				v.lost("queue %s records %d messages and %d bytes, but is empty", q.Name, q.Messages, q.Bytes)
			}
		}
		switch {
		case q.Next != 0:
			return v.has(schedKey(q.Next, q.Name), "queue %s is missing from the schedule; the next sweep adds it", q.Name)
		case q.needsNext():
			v.odd("queue %s holds mail but has no next attempt; the next sweep schedules one", q.Name)
		}
		return nil
	})
}

// others goes through the rows that point to messages and queues.
func (v *verifier) others() error {
	points := func(prefix string, timed bool, to func(mail.ID, QueueName) []byte) error {
		return v.each(prefix, func(key, _ []byte) error {
			if timed && len(key) >= 8 {
				key = key[8:]
			}
			n, rest, err := cutU64(key)
			if err != nil {
				v.odd("a key below %q is damaged: %q", prefix, key)
				return nil
			}
			return v.has(to(mail.ID(n), QueueName(rest)), "a record under %q refers to missing message %s in queue %s", prefix, mail.ID(n), rest)
		})
	}
	message := func(id mail.ID, q QueueName) []byte { return messageKey(q, id) }
	return errors.Join(
		points(wherePrefix, false, message),
		points(expiryPrefix, true, message),
		points(binWhere, false, func(id mail.ID, q QueueName) []byte { return binKey(q, id) }),
		v.trashExpiries(),
		v.each(schedPrefix, func(key, value []byte) error {
			d, err := decodeDue(append([]byte(schedPrefix), key...), value)
			if err != nil {
				v.odd("%s", err)
				return nil
			}
			q, ok, err := v.Queue(d.Queue)
			if err == nil && (!ok || q.Next != d.At) {
				v.odd("the schedule and the record of queue %s disagree on the next attempt", d.Queue)
			}
			if kv.IsDamage(err) {
				return err
			}
			return nil
		}),
		v.each(troublePrefix, func(key, value []byte) error {
			if _, err := decodeTrouble(QueueName(key), value); err != nil {
				v.odd("%s", err)
			}
			return v.has(queueKey(QueueName(key)), "a delivery problem is recorded for nonexistent queue %s", key)
		}),
		v.each(digestPrefix, func(key, value []byte) error {
			if err := kv.Decode(value, new(Digested)); err != nil {
				v.odd("%s", brokenRow(fmt.Sprintf("the digest position of %s", key), err))
			}
			return nil
		}),
		v.each(agesPrefix, func(key, value []byte) error {
			if err := kv.Decode(value, new(DomainAges)); err != nil {
				v.odd("%s", brokenRow(fmt.Sprintf("the queue lifetime of %q", key), err))
			}
			return nil
		}),
		v.each(suspendPrefix, func(key, value []byte) error {
			var h Hold
			if err := kv.Decode(value, &h); err != nil {
				v.odd("%s", brokenRow(fmt.Sprintf("suspension of %s", key), err))
			}
			return nil
		}),
	)
}

// maxBodiesAtOnce bounds the bodies whose users are counted at once, and with them
// the memory of a Verify: some 60 bytes each.
const maxBodiesAtOnce = 1 << 19

// verifyBodies compares each body with the messages, owed bounces and removed
// messages that need it.
func (v *verifier) verifyBodies(atOnce int) error {
	bodies, bytes, err := v.Bodies().Verify(body.VerifyOptions{EachRef: v.users, BatchSize: atOnce, ReportLoss: v.lost, ReportLeak: v.odd, OnRecord: v.row})
	v.seen.Bodies += bodies
	v.seen.Bytes += bytes
	return err
}

// users names every need of a body. With tell it tells of rows that cannot be
// decoded, other than messages.
func (v *verifier) users(need func(id BodyID, size int64, by string), tell bool) error {
	var others error
	for _, needs := range v.beside {
		if err := needs(need); !undecodable(err) {
			others = errors.Join(others, err)
		} else if tell {
			v.odd("%s", err)
		}
	}
	return errors.Join(
		others,
		v.each(messagePrefix, func(key, value []byte) error {
			queue, rest, _ := bytes.Cut(key, []byte{0})
			n, _, err := cutU64(rest)
			if err != nil {
				return nil
			}
			if m, err := decodeMessage(QueueName(queue), mail.ID(n), value); err == nil {
				need(m.Body, m.BodySize(), fmt.Sprintf("message %s in queue %s", m.ID, queue))
			}
			return nil
		}),
		v.each(owedPrefix, func(key, value []byte) error {
			o, err := decodeOwed(append([]byte(owedPrefix), key...), value)
			if err == nil {
				need(o.Body, o.Size, fmt.Sprintf("the pending DSN for %s", o.Key.ID))
			} else if tell {
				v.lost("%s", err)
			}
			return nil
		}),
		v.removed(need, tell),
	)
}
