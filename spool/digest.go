package spool

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Digest queues the letter that tells an account what is kept from it, and notes up to which
// message it tells, so that the account hears of each once.
type Digest struct {
	Queue  QueueName `cbor:"1,keyasint"`           // the account's quarantine
	After  mail.ID   `cbor:"2,keyasint,omitempty"` // up to where the account had been told when the letter was written
	UpTo   mail.ID   `cbor:"3,keyasint"`
	Notice Enqueue   `cbor:"4,keyasint"` // without Targets: there is nothing that is worth a letter
}

// DigestPosition is up to which message of its quarantine an account was told, and when. What an
// operator brings back there, and is older, counts as told.
type DigestPosition struct {
	UpTo mail.ID   `cbor:"1,keyasint"`
	At   mail.Time `cbor:"2,keyasint"`
}

// Apply does it. If the account was told of anything since the letter was written, nobody gets
// that: mail.NotFound. It has no Settles. Where nobody has taken the letter (ID 0) the account
// was not told.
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
	return out, txn.Tx.Set(digestKey(c.Queue), kv.Encode(DigestPosition{UpTo: c.UpTo, At: txn.Now}))
}

// DigestPosition implements reading. A row that does not decode counts as none: an account that hears
// twice is better off than one that does not hear.
func (r Reader) DigestPosition(queue QueueName) (DigestPosition, error) {
	v, err := r.R.Get(digestKey(queue))
	var d DigestPosition
	if err != nil || v == nil || kv.Decode(v, &d) != nil {
		return DigestPosition{}, err
	}
	return d, nil
}
