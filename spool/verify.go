package spool

import (
	"bytes"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Inconsistency is an inconsistency found by Reader.Verify.
type Inconsistency struct {
	// Lost means that the fault makes mail undeliverable. Other faults affect only bookkeeping: a sweep or an
	// operator can repair them, or they merely waste space.
	Lost bool
	Text string

	OnlyRemoved bool // the loss affects only mail in the trash
}

// VerifyResult counts what Reader.Verify has checked.
type VerifyResult struct {
	Queues, Messages, Bodies int64
	Bytes                    int64 // total size of the bodies
}

// Verify checks the spool's records and calls fault for each inconsistency. If progress is not nil, it is called
// periodically with the number of records read. Memory use is bounded regardless of the spool's size; see
// verifyBodies.
//
// A damaged file hides records, so Verify may then miss faults or report false ones. The returned error names such
// files.
func (r Reader) Verify(fault func(Inconsistency), progress func(records int64), externalRefs ...BodyRefs) (VerifyResult, error) {
	v := &verifier{Reader: r, fault: fault, progress: progress, externalRefs: externalRefs}
	err := errors.Join(v.verifyMessages(), v.verifyQueues(), v.verifyIndexes(), v.verifyBodies(maxBodyBatch))
	return v.result, err
}

// BodyRefs enumerates the body references held outside the spool. It calls addRef for each, with the body's
// expected size and a human-readable description of the owner.
type BodyRefs func(addRef func(id BodyID, size int64, owner string)) error

// verifier holds the state of one call to Reader.Verify.
type verifier struct {
	Reader
	externalRefs []BodyRefs
	fault        func(Inconsistency)
	progress     func(int64)
	records      int64
	result       VerifyResult
}

// progressInterval is the number of records between two calls of verifier.progress.
const progressInterval = 1000

func (v *verifier) lostf(format string, args ...any) {
	v.fault(Inconsistency{Lost: true, Text: fmt.Sprintf(format, args...)})
}

func (v *verifier) lostRemovedf(format string, args ...any) {
	v.fault(Inconsistency{Lost: true, OnlyRemoved: true, Text: fmt.Sprintf(format, args...)})
}

func (v *verifier) warnf(format string, args ...any) {
	v.fault(Inconsistency{Text: fmt.Sprintf(format, args...)})
}

// countRecord counts one record and periodically reports progress.
func (v *verifier) countRecord() {
	if v.records++; v.progress != nil && v.records%progressInterval == 0 {
		v.progress(v.records)
	}
}

// each calls visit for every record under prefix, with the prefix removed from the key.
func (v *verifier) each(prefix string, visit func(key, value []byte) error) error {
	lower, upper := prefixRange([]byte(prefix))
	var err error
	for k, value := range v.R.Scan(lower, upper, &err) {
		v.countRecord()
		if rerr := visit(k[len(prefix):], value); rerr != nil {
			return rerr
		}
	}
	return err
}

// requireKey reports a fault with the given text if key does not exist.
func (v *verifier) requireKey(key []byte, format string, args ...any) error {
	record, err := v.R.Get(key)
	if err == nil && record == nil {
		v.warnf(format, args...)
	}
	return err
}

// verifyMessages checks all messages, and compares each queue's actual totals with its record.
func (v *verifier) verifyMessages() error {
	var name QueueName
	var count, size, held int64
	intact := true
	finishQueue := func() error {
		if name == "" {
			return nil
		}
		q, ok, err := v.Queue(name)
		switch {
		case mail.IsUndecodable(err): // verifyQueues reports this
		case err != nil:
			return err
		case !ok:
			v.lostf("queue %s has %d messages but no queue record, so it would never be delivered", name, count)
		case intact && (q.Messages != count || q.Bytes != size):
			v.warnf("queue %s records %d messages and %d bytes, but holds %d and %d", name, q.Messages, q.Bytes, count, size)
		case intact && q.Held != held:
			v.warnHeldCount(q, held)
		}
		return nil
	}
	err := v.each(messagePrefix, func(key, value []byte) error {
		queue, rest, _ := bytes.Cut(key, []byte{0})
		if QueueName(queue) != name {
			if err := finishQueue(); err != nil {
				return err
			}
			name, count, size, held, intact = QueueName(queue), 0, 0, 0, true
		}
		n, _, err := cutU64(rest)
		if err != nil {
			intact = false
			v.lostf("the key of a message in queue %s is damaged: %q", name, key)
			return nil
		}
		m, err := decodeMessage(name, mail.ID(n), value)
		if err != nil {
			intact = false
			v.lostf("%s", err)
			return nil
		}
		count++
		size += m.Size
		if m.Hold != nil {
			held++
		}
		v.result.Messages++
		if len(m.To) == 0 {
			v.warnf("message %s in queue %s has no recipient", m.ID, name)
		}
		err = v.requireKey(idIndexKey(m.ID, name), "message %s in queue %s is not in the index by ID", m.ID, name)
		if m.Expires != 0 && err == nil {
			err = v.requireKey(timedKey(expiryPrefix, m.Expires, m.ID, name), "message %s in queue %s would never expire", m.ID, name)
		}
		return err
	})
	return errors.Join(err, finishQueue())
}

// warnHeldCount reports a queue whose Held count is wrong. While the count is too high, a login may fail to start a
// push, but the retry timer still does.
func (v *verifier) warnHeldCount(q Queue, held int64) {
	v.warnf("queue %s records %d held messages, but has %d; a login may not trigger delivery correctly", q.Name, q.Held, held)
}

// verifyQueues checks that the queue records decode, have the messages they count, and are scheduled.
func (v *verifier) verifyQueues() error {
	return v.each(queuePrefix, func(key, value []byte) error {
		q, err := decodeQueue(QueueName(key), value)
		if err != nil {
			v.lostf("%s", err)
			return nil
		}
		v.result.Queues++
		if q.Messages == 0 && q.Held != 0 {
			v.warnHeldCount(q, 0)
		}
		if q.Messages > 0 {
			lower, upper := prefixRange(messageKeyPrefix(q.Name))
			last, _, err := v.R.Last(lower, upper)
			if err != nil {
				return err
			}
			if last == nil {
				v.lostf("queue %s records %d messages and %d bytes, but is empty", q.Name, q.Messages, q.Bytes)
			}
		}
		switch {
		case q.Next != 0:
			return v.requireKey(schedKey(q.Next, q.Name), "queue %s is missing from the schedule; the next sweep adds it", q.Name)
		case q.needsSchedule():
			v.warnf("queue %s holds mail but has no next attempt; the next sweep schedules one", q.Name)
		}
		return nil
	})
}

// verifyIndexes checks the indexes and the other records that refer to messages and queues.
func (v *verifier) verifyIndexes() error {
	checkIndex := func(prefix string, timed bool, targetKey func(mail.ID, QueueName) []byte) error {
		return v.each(prefix, func(key, _ []byte) error {
			if timed && len(key) >= 8 {
				key = key[8:]
			}
			n, rest, err := cutU64(key)
			if err != nil {
				v.warnf("a key below %q is damaged: %q", prefix, key)
				return nil
			}
			return v.requireKey(targetKey(mail.ID(n), QueueName(rest)), "a record under %q refers to missing message %s in queue %s", prefix, mail.ID(n), rest)
		})
	}
	message := func(id mail.ID, q QueueName) []byte { return messageKey(q, id) }
	return errors.Join(
		checkIndex(idIndexPrefix, false, message),
		checkIndex(expiryPrefix, true, message),
		checkIndex(trashIndexPrefix, false, func(id mail.ID, q QueueName) []byte { return trashKey(q, id) }),
		v.verifyTrashExpiry(),
		v.each(schedPrefix, func(key, value []byte) error {
			d, err := decodeDue(append([]byte(schedPrefix), key...), value)
			if err != nil {
				v.warnf("%s", err)
				return nil
			}
			q, ok, err := v.Queue(d.Queue)
			if err == nil && (!ok || q.Next != d.At) {
				v.warnf("the schedule and the record of queue %s disagree on the next attempt", d.Queue)
			}
			if kv.IsDamage(err) {
				return err
			}
			return nil
		}),
		v.each(problemPrefix, func(key, value []byte) error {
			if _, err := decodeProblem(QueueName(key), value); err != nil {
				v.warnf("%s", err)
			}
			return v.requireKey(queueKey(QueueName(key)), "a delivery problem is recorded for nonexistent queue %s", key)
		}),
		v.each(digestPrefix, func(key, value []byte) error {
			if err := kv.Decode(value, new(DigestPosition)); err != nil {
				v.warnf("%s", damagedError(fmt.Sprintf("the digest position of %s", key), err))
			}
			return nil
		}),
		v.each(lifetimesPrefix, func(key, value []byte) error {
			if err := kv.Decode(value, new(DomainLifetimes)); err != nil {
				v.warnf("%s", damagedError(fmt.Sprintf("the queue lifetime of %q", key), err))
			}
			return nil
		}),
		v.each(suspendPrefix, func(key, value []byte) error {
			var h Hold
			if err := kv.Decode(value, &h); err != nil {
				v.warnf("%s", damagedError(fmt.Sprintf("suspension of %s", key), err))
			}
			return nil
		}),
	)
}

// maxBodyBatch limits the number of bodies whose references are counted in one pass. This bounds the memory of
// Verify, at about 60 bytes per body.
const maxBodyBatch = 1 << 19

// verifyBodies checks each body against the messages, pending DSNs and trash entries that refer to it.
func (v *verifier) verifyBodies(batchSize int) error {
	bodies, bytes, err := v.Bodies().Verify(body.VerifyOptions{EachRef: v.bodyRefs, BatchSize: batchSize,
		ReportLoss: v.lostf, ReportRemovedLoss: v.lostRemovedf, ReportLeak: v.warnf, OnRecord: v.countRecord})
	v.result.Bodies += bodies
	v.result.Bytes += bytes
	return err
}

// bodyRefs calls add for every reference to a body. If report is set, it also reports undecodable records other
// than messages.
func (v *verifier) bodyRefs(add func(id BodyID, size int64, owner string, isRemoved bool), report bool) error {
	addRef := func(id BodyID, size int64, owner string) { add(id, size, owner, false) }
	addRemoved := func(id BodyID, size int64, owner string) { add(id, size, owner, true) }
	var externalErr error
	for _, refs := range v.externalRefs {
		if err := refs(addRef); !mail.IsUndecodable(err) {
			externalErr = errors.Join(externalErr, err)
		} else if report {
			v.warnf("%s", err)
		}
	}
	return errors.Join(
		externalErr,
		v.each(messagePrefix, func(key, value []byte) error {
			queue, rest, _ := bytes.Cut(key, []byte{0})
			n, _, err := cutU64(rest)
			if err != nil {
				return nil
			}
			if m, err := decodeMessage(QueueName(queue), mail.ID(n), value); err == nil {
				addRef(m.Body, m.BodySize(), fmt.Sprintf("message %s in queue %s", m.ID, queue))
			}
			return nil
		}),
		v.each(dsnPrefix, func(key, value []byte) error {
			o, err := decodeDSN(append([]byte(dsnPrefix), key...), value)
			if err == nil {
				addRef(o.Body, o.Size, fmt.Sprintf("the pending DSN for %s", o.Key.ID))
			} else if report {
				v.lostf("%s", err)
			}
			return nil
		}),
		v.trashBodyRefs(addRemoved, report),
	)
}
