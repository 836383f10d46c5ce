package spool

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// newDSN returns a pending DSN for some recipients of a message.
func newDSN(msg *Message, to []DSNRecipient) PendingDSN {
	dsn := PendingDSN{Key: DSNKey{ID: msg.ID, Queue: msg.Queue}, From: msg.From, Return: msg.Return, EnvID: msg.EnvID, Arrived: msg.Arrived,
		Size: msg.BodySize(), Body: msg.Body, UTF8: msg.UTF8, EightBit: msg.EightBit, To: to, Authenticated: msg.Authenticated}
	if msg.Hold.IsForVirus() {
		dsn.Return = mail.ReturnHeaders
		dsn.HasVirus = true
	}
	if dsn.HasForwarding() && !msg.Queue.IsOutbound() {
		dsn.PrependHeaders = msg.PrependHeaders
		dsn.SkipBytes = msg.SkipBytes
	}
	return dsn
}

// addDSN records a pending DSN for some recipients of a message.
func (txn *Txn) addDSN(msg *Message, to []DSNRecipient) error { return txn.putDSN(newDSN(msg, to)) }

// putDSN stores a pending DSN under a new sequence number, with its own reference to the body.
func (txn *Txn) putDSN(dsn PendingDSN) (err error) {
	if err := txn.retainBody(dsn.Body); err != nil {
		return err
	}
	if dsn.Key.Seq, err = nextDSNSeq(txn.Tx); err != nil {
		return err
	}
	dsn.Created = txn.Now
	for i := range dsn.To {
		dsn.To[i].Reply.Text = truncateText(dsn.To[i].Reply.Text)
	}
	txn.addEffect(EffectPendingDSN, dsn.Key.Queue, CauseNone)
	return txn.Tx.Set(dsnKey(dsn.Key), kv.Encode(dsn))
}

func nextDSNSeq(tx kv.Tx) (uint64, error) {
	v, err := tx.Get([]byte(dsnSeqKey))
	if err != nil {
		return 0, err
	}
	var n uint64
	if v != nil {
		if n, _, err = cutU64(v); err != nil {
			if n, err = lastDSNSeq(tx); err != nil {
				return 0, err
			}
		}
	}
	n++
	return n, tx.Set([]byte(dsnSeqKey), appendU64(nil, n))
}

// lastDSNSeq returns the highest sequence number of the existing pending DSNs. Deleted DSNs may have had higher
// numbers, but only the existing ones must be distinct.
func lastDSNSeq(tx kv.Tx) (last uint64, err error) {
	lower, upper := prefixRange([]byte(dsnPrefix))
	for k := range tx.Scan(lower, upper, &err) {
		if _, rest, kerr := cutU64(k[len(dsnPrefix):]); kerr == nil {
			if seq, _, kerr := cutU64(rest); kerr == nil {
				last = max(last, seq)
			}
		}
	}
	return last, err
}

// PendingDSN returns the pending DSN with the key k, or nil if it is missing or undecodable.
func (r Reader) PendingDSN(k DSNKey) (*PendingDSN, error) {
	v, err := r.R.Get(dsnKey(k))
	if err != nil || v == nil {
		return nil, err
	}
	dsn := &PendingDSN{Key: k}
	if kv.Decode(v, dsn) != nil {
		return nil, nil
	}
	return dsn, nil
}

// deleteDSN deletes a pending DSN that is being queued or discarded, and releases its body.
func (txn *Txn) deleteDSN(k DSNKey) error {
	v, err := txn.Tx.Get(dsnKey(k))
	if err != nil {
		return err
	}
	if v == nil {
		return &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("the DSN for %s is no longer pending", k.ID)}
	}
	var dsn PendingDSN
	if err := kv.Decode(v, &dsn); err != nil { // its body reference is leaked
		return txn.setAside(dsnKey(k), k.Queue, damagedError(fmt.Sprintf("the pending DSN for %s", k.ID), err))
	}
	if err := txn.Tx.Delete(dsnKey(k)); err != nil {
		return err
	}
	return txn.releaseBody(dsn.Body)
}

// Apply deletes the pending DSN without sending it.
func (c DiscardDSN) Apply(txn *Txn) error { return txn.discardDSN(c) }

// discardDSN deletes a pending DSN, and returns its forwarded copies unless another DSN has reported them.
func (txn *Txn) discardDSN(c DiscardDSN) error {
	dsn, err := Reader{R: txn.Tx}.PendingDSN(c.Key)
	if err != nil {
		return err
	}
	if dsn != nil && !c.Reported {
		if err := txn.addReturns(*dsn); err != nil {
			return err
		}
	}
	return txn.deleteDSN(c.Key)
}
