package spool

import (
	"cmp"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// DeliveryProblem records that a queue's server rejects all mail because the server or the route is misconfigured.
// The mail stays queued until that is fixed. The record persists while the customer is offline, when
// Queue.LastReason shows a different error.
type DeliveryProblem struct {
	Queue      QueueName `cbor:"-"`
	Since      mail.Time `cbor:"1,keyasint"` // when the problem was first detected
	Rejection  Rejection `cbor:"2,keyasint"` // the most recently reported rejection
	NotifiedAt mail.Time `cbor:"3,keyasint,omitempty"`
}

// Rejection is a server's negative reply and its classification.
type Rejection struct {
	Category uint8      `cbor:"1,keyasint"` // replyclass.Class
	Reply    mail.Reply `cbor:"2,keyasint"`
	Remote   string     `cbor:"3,keyasint,omitempty"` // the server, as named in the route
	Info     fault.Info `cbor:"4,keyasint,omitzero"`  // needs FaultVersion; read it with Fault

	// IsPartial means that the server rejects only some mail, for a reason that concerns bsmtpd (rejection.Client). Other
	// mail is delivered as usual, and the rejected mail bounces after five days. It needs RejectionVersion.
	IsPartial bool `cbor:"5,keyasint,omitempty"`
}

// HasSameCause reports whether two rejections have the same category and reply code, and so need the same fix.
func (r Rejection) HasSameCause(other Rejection) bool {
	return r.Category == other.Category && r.Reply.Code == other.Reply.Code
}

// SetProblem is the command that records that a queue's server rejects all mail. A nil Rejection clears the
// problem, because the server has accepted mail again.
type SetProblem struct {
	Queue     QueueName  `cbor:"1,keyasint"`
	Rejection *Rejection `cbor:"2,keyasint,omitempty"`
	Reset     bool       `cbor:"3,keyasint,omitempty"` // start a new problem, because the route has changed since the first report
	Since     mail.Time  `cbor:"4,keyasint,omitempty"` // when a new partial problem began
}

// MinProtocol returns the protocol version that the command needs, or 0 if that of the previous release will do.
func (c SetProblem) MinProtocol() int {
	isPartial := c.Rejection != nil && c.Rejection.IsPartial
	if isPartial || c.Since != 0 {
		return RejectionVersion
	}
	return 0
}

// Apply records or clears the problem. No problem is recorded for a queue that no longer exists.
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
	if err != nil && !mail.IsUndecodable(err) { // a damaged record is replaced
		return err
	}
	if !ok || c.Reset {
		p = DeliveryProblem{Since: min(cmp.Or(c.Since, txn.Now), txn.Now)}
	}
	p.Rejection = *c.Rejection
	p.Rejection.Info = txn.storedInfo(p.Rejection.Info)
	p.Rejection.Reply.Text, p.Rejection.Remote = truncateText(p.Rejection.Reply.Text), truncateText(p.Rejection.Remote)
	txn.addEffect(EffectPendingDSN, c.Queue, CauseNone)
	return txn.Tx.Set(problemKey(c.Queue), kv.Encode(p))
}

// rejectsAllMail reports whether a queue has a problem that is not partial. A damaged record counts as one.
func (txn *Txn) rejectsAllMail(q QueueName) (bool, error) {
	p, ok, err := Reader{R: txn.Tx}.Problem(q)
	if mail.IsUndecodable(err) {
		return true, nil
	}
	return ok && !p.Rejection.IsPartial, err
}

// NotifyProblems is the command that queues a notice about delivery problems and marks them as notified, so that
// each is reported only once. Notice.SettlesDSN must be nil. The notice is exempt from its recipients' quotas.
type NotifyProblems struct {
	Queues []QueueName `cbor:"1,keyasint"`
	Notice Enqueue     `cbor:"2,keyasint"` // has no Targets if there are no addresses to notify
}

// MaxNotifyQueues is the maximum number of queues in one NotifyProblems.
const MaxNotifyQueues = 500

// Apply marks the problems as notified and queues the notice. If all of them are resolved or already reported, it
// queues nothing and returns an error of kind mail.NotFound.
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

// Problem returns the delivery problem of a queue, and reports whether there is one.
func (r Reader) Problem(q QueueName) (DeliveryProblem, bool, error) {
	v, err := r.R.Get(problemKey(q))
	if err != nil || v == nil {
		return DeliveryProblem{Queue: q}, false, err
	}
	p, err := decodeProblem(q, v)
	return p, err == nil, err
}

// Problems yields the delivery problems of all queues. It skips undecodable records.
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
