package machine

import (
	"encoding/binary"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// plantedBugs selects deliberate bugs that a run must detect. They are injected at the state machine's existing
// boundaries: its transaction, its commands, the log, and the snapshot from which a replica is restored. Unless
// noted otherwise, both replicas have the same bug, so comparing them does not reveal it.
type plantedBugs struct {
	ackEarly     bool // a command is acknowledged before its log entry is durable
	skipSchedule bool // a schedule record is not written
	refundTwice  bool // a message that leaves a queue is refunded twice
	settleUnsent bool // an unsent message is settled as sent
	keepCharge   bool // a message that leaves a queue is not refunded
	applyTwice   bool // the last entry is applied again after a restart
	readClock    bool // each replica stores a time from its own clock
	loseRecord   bool // a snapshot lacks a record
	hideRecord   bool // replicated records are written under the replica-local prefix
}

// bugInterval is the distance between the log entries that faultyTx affects.
const bugInterval = 13

func (p *plantedBugs) wrap(tx kv.Tx, index uint64, replica string) kv.Tx {
	if p == nil || index%bugInterval != 0 || !p.skipSchedule && !p.refundTwice && !p.keepCharge && !p.readClock && !p.hideRecord {
		return tx
	}
	return &faultyTx{tx, p, replica}
}

// corruptSnapshot deletes a message record from a restored replica if loseRecord is set.
func (p *plantedBugs) corruptSnapshot(tx kv.Tx, src kv.Reader) error {
	if p == nil || !p.loseRecord {
		return nil
	}
	var err error
	for key := range src.Scan([]byte("m/"), []byte("m0"), &err) {
		return tx.Delete(key)
	}
	return err
}

// faultyTx is a transaction that drops or alters some writes, according to the planted bugs.
type faultyTx struct {
	kv.Tx
	bugs    *plantedBugs
	replica string
}

// Set implements kv.Tx.
func (f *faultyTx) Set(key, value []byte) error {
	switch {
	case f.bugs.skipSchedule && hasPrefix(key, "s/"):
		return nil
	case f.bugs.readClock && hasPrefix(key, "q/"):
		var q spool.Queue
		must(kv.Decode(value, &q))
		q.LastAttempt = q.LastAttempt.Add(time.Duration(f.replica[0]) * time.Microsecond) // simulates a different clock on each replica
		return f.Tx.Set(key, kv.Encode(&q))
	case f.bugs.hideRecord && hasPrefix(key, "z/"):
		return f.Tx.Set([]byte(spool.LocalPrefix+string(key[2:])), value)
	case hasPrefix(key, "u/"):
		var next quota.Usage
		must(kv.Decode(value, &next))
		return f.setUsage(key, next)
	}
	return f.Tx.Set(key, value)
}

// Delete implements kv.Tx.
func (f *faultyTx) Delete(key []byte) error {
	if hasPrefix(key, "u/") {
		return f.setUsage(key, quota.Usage{})
	}
	return f.Tx.Delete(key)
}

// setUsage stores an account's usage, applying the planted bugs to refunds.
func (f *faultyTx) setUsage(key []byte, next quota.Usage) error {
	before, err := quota.Get(f.Tx, mail.Login(key[2:]))
	must(err)
	if next.Messages < before.Messages {
		switch {
		case f.bugs.keepCharge:
			return nil
		case f.bugs.refundTwice:
			next.Bytes = max(0, next.Bytes-(before.Bytes-next.Bytes))
			next.Messages = max(0, next.Messages-(before.Messages-next.Messages))
		}
	}
	if next == (quota.Usage{}) {
		return f.Tx.Delete(key)
	}
	return f.Tx.Set(key, kv.Encode(next))
}

// corruptSettle sometimes adds a Sent result for a message that the session has not sent, if settleUnsent is set.
func (p *plantedBugs) corruptSettle(c *spool.Settle, reader spool.Reader, wasSent func(mail.ID) bool) {
	if p == nil || !p.settleUnsent || len(c.Results) == 0 || c.Session%3 != 0 {
		return
	}
	var err error
	for m := range reader.Messages(c.Queue, 0, &err) {
		if wasSent(m.ID) {
			continue
		}
		r := spool.Result{ID: m.ID}
		for _, to := range m.To {
			r.To = append(r.To, spool.RecipientResult{Address: to.Address, Status: spool.Sent})
		}
		c.Results = append(c.Results, r)
		break
	}
	must(err)
}

// rewindApplied decrements the stored applied index, so that the last entry is applied again.
func rewindApplied(tx kv.Tx) error {
	key := []byte("0/applied")
	v, err := tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	binary.BigEndian.PutUint64(v, binary.BigEndian.Uint64(v)-1)
	return tx.Set(key, v)
}
