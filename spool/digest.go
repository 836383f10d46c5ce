package spool

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Digest is the command that queues a quarantine digest for an account. It also records the last message that the
// digest covers, so that each message is reported only once.
type Digest struct {
	Queue  QueueName `cbor:"1,keyasint"`           // the account's quarantine
	After  mail.ID   `cbor:"2,keyasint,omitempty"` // DigestPosition.UpTo when the digest was composed
	UpTo   mail.ID   `cbor:"3,keyasint"`
	Notice Enqueue   `cbor:"4,keyasint"` // has no Targets if there is nothing to report
}

// DigestPosition records the last quarantined message that a digest has covered, and when. An older message that an
// operator restores to the quarantine counts as already reported.
type DigestPosition struct {
	UpTo mail.ID   `cbor:"1,keyasint"`
	At   mail.Time `cbor:"2,keyasint"`
}

// Apply queues the digest and advances the digest position. If the position has changed since the digest was
// composed, it queues nothing and returns an error of kind mail.NotFound. If every target refuses the digest (ID
// 0), the position does not advance. Notice.SettlesDSN must be nil.
func (c Digest) Apply(txn *Txn, body []byte) (EnqueueResult, error) {
	if !c.Queue.Valid() || !c.Queue.IsQuarantine() || c.UpTo <= c.After || c.Notice.SettlesDSN != nil {
		return EnqueueResult{}, invalidf("invalid digest of %q from %s to %s: it must cover a quarantine, and cannot settle a pending DSN", c.Queue, c.After, c.UpTo)
	}
	prev, err := Reader{R: txn.Tx}.DigestPosition(c.Queue)
	if err != nil {
		return EnqueueResult{}, err
	}
	if prev.UpTo != c.After {
		return EnqueueResult{}, &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("%s has already received a quarantine digest up to %s", c.Queue.Login(), prev.UpTo)}
	}
	out, err := txn.EnqueueNotice(c.Notice, body)
	if err != nil || out.ID == 0 && len(c.Notice.Targets) > 0 {
		return out, err
	}
	return out, txn.putDigestPosition(c.Queue, DigestPosition{UpTo: c.UpTo, At: txn.Now})
}

func (txn *Txn) putDigestPosition(queue QueueName, p DigestPosition) error {
	return txn.Tx.Set(digestKey(queue), kv.Encode(p))
}

// DigestPosition returns the digest position of a quarantine. An undecodable record is treated as missing, because
// reporting a message twice is better than never reporting it.
func (r Reader) DigestPosition(queue QueueName) (DigestPosition, error) {
	v, err := r.R.Get(digestKey(queue))
	var d DigestPosition
	if err != nil || v == nil || kv.Decode(v, &d) != nil {
		return DigestPosition{}, err
	}
	return d, nil
}
