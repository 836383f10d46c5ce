package spool

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// addDSN records a pending DSN for some recipients of a message. The DSN takes over a body reference from the
// caller; a caller that has none to give uses addDSNRetainingBody.
func (txn *Txn) addDSN(msg *Message, to []DSNRecipient) error {
	seq, err := nextDSNSeq(txn.Tx)
	if err != nil {
		return err
	}
	dsn := PendingDSN{From: msg.From, Return: msg.Return, EnvID: msg.EnvID, Arrived: msg.Arrived, Created: txn.Now,
		Size: msg.BodySize(), Body: msg.Body, UTF8: msg.UTF8, EightBit: msg.EightBit, To: to, Authenticated: msg.Authenticated}
	for i := range dsn.To {
		dsn.To[i].Reply.Text = truncateText(dsn.To[i].Reply.Text)
	}
	txn.addEffect(EffectPendingDSN, msg.Queue, CauseNone)
	return txn.Tx.Set(dsnKey(DSNKey{ID: msg.ID, Queue: msg.Queue, Seq: seq}), kv.Encode(dsn))
}

// addDSNRetainingBody is like addDSN, but adds a body reference for the DSN.
func (txn *Txn) addDSNRetainingBody(msg *Message, to []DSNRecipient) error {
	if err := txn.retainBody(msg.Body); err != nil {
		return err
	}
	return txn.addDSN(msg, to)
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

// dsnRecipients returns a DSN entry for each recipient whose NOTIFY setting requests failure notifications. It
// returns nil if the sender is null.
func dsnRecipients(msg *Message, action NotifyAction, cause FailCause, reply func(*Recipient) mail.Reply, now mail.Time) []DSNRecipient {
	if msg.From.IsNull() {
		return nil
	}
	var out []DSNRecipient
	for i := range msg.To {
		if r := &msg.To[i]; r.Notify.OnFailure() {
			out = append(out, DSNRecipient{Address: r.Address, Original: r.Original, Action: action, Cause: cause,
				Reply: reply(r), LastAttempt: now})
		}
	}
	return out
}

// addRefusalDSN records a pending bounce for a target that was refused while other targets were accepted.
func (txn *Txn) addRefusalDSN(msg *Message, refusal Refusal) error {
	cause, reply := FailQuota, mail.Reply{Code: 552, Status: mail.Status{5, 2, 2}, Text: "the mailbox is full"}
	if refusal == NoAccount {
		cause, reply = FailAccount, mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: txn.Wording("the account no longer exists", "there is no such account any more")}
	}
	to := dsnRecipients(msg, NotifyFailed, cause, func(*Recipient) mail.Reply { return reply }, txn.Now)
	if len(to) == 0 {
		return nil
	}
	return txn.addDSN(msg, to)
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
func (c DiscardDSN) Apply(txn *Txn) error { return txn.deleteDSN(c.Key) }
