package machine

import (
	"encoding/binary"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// plantedBugs are bugs that a run is to find. They sit at seams that the machine has
// anyway: its transaction, the commands it is given, the log, and what a replica is
// restored from. Both replicas have them alike where nothing else is said, so it is not
// their difference that gives them away.
type plantedBugs struct {
	ackEarly     bool // a command is answered before its entry is in the log
	skipSchedule bool // a row of the schedule is not written
	refundTwice  bool // what leaves a queue is taken off the usage twice
	settleUnsent bool // a message counts as sent that was not sent
	keepCharge   bool // what leaves a queue stays charged
	applyTwice   bool // an entry that was applied is applied again after a restart
	readClock    bool // each replica writes what its own clock says
	loseRecord   bool // a snapshot misses a row
	hideRecord   bool // rows that all share are written where each has its own
}

// bugInterval is how many entries lie between two that a bug strikes.
const bugInterval = 13

func (p *plantedBugs) wrap(tx kv.Tx, index uint64, replica string) kv.Tx {
	if p == nil || index%bugInterval != 0 || !p.skipSchedule && !p.refundTwice && !p.keepCharge && !p.readClock && !p.hideRecord {
		return tx
	}
	return &faultyTx{tx, p, replica}
}

// corruptSnapshot is what a replica is restored from.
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

// faultyTx is a transaction that does not do all that it is told.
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
		q.LastAttempt = q.LastAttempt.Add(time.Duration(f.replica[0]) * time.Microsecond) // how their clocks differ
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

// setUsage writes an account's usage, wrongly where it becomes less.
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

// corruptSettle lets a report of a session also speak of a message that it has not sent.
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

// rewindApplied lets a machine forget that it has applied its last entry.
func rewindApplied(tx kv.Tx) error {
	key := []byte("0/applied")
	v, err := tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	binary.BigEndian.PutUint64(v, binary.BigEndian.Uint64(v)-1)
	return tx.Set(key, v)
}
