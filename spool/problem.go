package spool

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// DeliveryProblem is that a queue's server takes nothing, for a reason that is not the mail: the
// route or the server is set wrong. What waits is kept until somebody has mended that. The
// row stays while the customer is offline, when the queue's own last words are others.
type DeliveryProblem struct {
	Queue      QueueName `cbor:"-"`
	Since      mail.Time `cbor:"1,keyasint"` // when it was first seen
	Rejection  Rejection `cbor:"2,keyasint"` // when it was last news
	NotifiedAt mail.Time `cbor:"3,keyasint,omitempty"`
}

// Rejection is what a server said, and what that is about.
type Rejection struct {
	Category uint8      `cbor:"1,keyasint"` // replyclass.Class
	Reply    mail.Reply `cbor:"2,keyasint"`
	Remote   string     `cbor:"3,keyasint,omitempty"` // the server, as a route names it
}

// HasSameCause reports whether two findings ask for the same repair.
func (r Rejection) HasSameCause(other Rejection) bool {
	return r.Category == other.Category && r.Reply.Code == other.Reply.Code
}

// SetProblem says that a queue's server takes nothing, or (Found nil) that it has taken
// something again.
type SetProblem struct {
	Queue     QueueName  `cbor:"1,keyasint"`
	Rejection *Rejection `cbor:"2,keyasint,omitempty"`
	Reset     bool       `cbor:"3,keyasint,omitempty"` // the way to the server was changed since it was first said
}

// Apply notes it. A queue that has gone has no trouble.
func (c SetProblem) Apply(txn *Txn) error {
	if err := c.Queue.checkDeliverable(); err != nil {
		return err
	}
	v, err := txn.Tx.Get(queueKey(c.Queue))
	if err != nil {
		return err
	}
	if c.Rejection == nil || v == nil {
		return txn.Tx.Delete(problemKey(c.Queue))
	}
	p, ok, err := Reader{R: txn.Tx}.Problem(c.Queue)
	if err != nil && !isUndecodable(err) { // a damaged one is made anew
		return err
	}
	if !ok || c.Reset {
		p = DeliveryProblem{Since: txn.Now}
	}
	p.Rejection = *c.Rejection
	p.Rejection.Reply.Text, p.Rejection.Remote = truncateText(p.Rejection.Reply.Text), truncateText(p.Rejection.Remote)
	txn.addEffect(EffectPendingDSN, c.Queue, CauseNone)
	return txn.Tx.Set(problemKey(c.Queue), kv.Encode(p))
}

// NotifyProblems queues the letter that tells people of troubles, and notes that they were told, so
// that they get one. It has no Settles. The room of those who get it is not asked for.
type NotifyProblems struct {
	Queues []QueueName `cbor:"1,keyasint"`
	Notice Enqueue     `cbor:"2,keyasint"` // without Targets: there is nobody to tell
}

// MaxNotifyQueues bounds the queues of one Tell.
const MaxNotifyQueues = 500

// Apply does it. Of troubles that are over, or were told already, nobody hears: mail.NotFound.
func (c NotifyProblems) Apply(txn *Txn, body []byte) (EnqueueResult, error) {
	if len(c.Queues) == 0 || len(c.Queues) > MaxNotifyQueues || c.Notice.SettlesDSN != nil {
		return EnqueueResult{}, invalidf("a notification covers %d queues; it must cover 1 to %d, and cannot settle a pending DSN", len(c.Queues), MaxNotifyQueues)
	}
	unreported := 0
	for _, name := range c.Queues {
		p, ok, err := Reader{R: txn.Tx}.Problem(name)
		if err != nil {
			return EnqueueResult{}, err
		}
		if !ok || p.NotifiedAt != 0 {
			continue
		}
		unreported++
		p.NotifiedAt = txn.Now
		if err := txn.Tx.Set(problemKey(name), kv.Encode(p)); err != nil {
			return EnqueueResult{}, err
		}
	}
	if unreported == 0 {
		return EnqueueResult{}, &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("the delivery problem of queue %s is resolved or already reported", c.Queues[0])}
	}
	return txn.EnqueueNotice(c.Notice, body)
}

// Problem implements reading.
func (r Reader) Problem(q QueueName) (DeliveryProblem, bool, error) {
	v, err := r.R.Get(problemKey(q))
	if err != nil || v == nil {
		return DeliveryProblem{Queue: q}, false, err
	}
	p, err := decodeProblem(q, v)
	return p, err == nil, err
}

// Problems implements reading.
func (r Reader) Problems(err *error) iter.Seq[DeliveryProblem] {
	return func(yield func(DeliveryProblem) bool) {
		lower, upper := prefixRange([]byte(problemPrefix))
		for k, v := range r.R.Scan(lower, upper, err) {
			if p, derr := decodeProblem(QueueName(k[len(problemPrefix):]), v); derr == nil && !yield(p) {
				return
			}
		}
	}
}

func decodeProblem(q QueueName, v []byte) (DeliveryProblem, error) {
	p := DeliveryProblem{Queue: q}
	if err := kv.Decode(v, &p); err != nil {
		return DeliveryProblem{Queue: q}, damagedError(fmt.Sprintf("the delivery problem record of queue %s", q), err)
	}
	return p, nil
}
