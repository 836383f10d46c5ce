package spool

import (
	"time"

	"bsmtpd/mail"
)

// minRequestInterval is how often an attempt begins because a customer asks for his mail.
const minRequestInterval = time.Minute

// RequestDelivery makes a queue due because its customer asks for his mail: by ETRN, or by a message to
// himself (B7, B19).
type RequestDelivery struct {
	Queue QueueName `cbor:"1,keyasint"`
	Cause Cause     `cbor:"2,keyasint"`
}

// RequestResult answers an Ask.
type RequestResult struct {
	Messages int64  `cbor:"1,keyasint,omitempty"`
	Denial   Denial `cbor:"2,keyasint,omitempty"` // as of Triggered

	// Joined: an attempt began for this less than a minute ago. The next one begins when the
	// minute is over, for all who ask until then.
	Coalesced bool `cbor:"3,keyasint,omitempty"`
}

// Apply does it. Whoever asks again too soon is not forgotten: his server may have come up only
// after the attempt that he asked for first.
func (c RequestDelivery) Apply(txn *Txn) (RequestResult, error) {
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return RequestResult{}, err
	}
	if at := q.LastAttempt.Add(minRequestInterval); q.LastCause.isCustomerRequest() && txn.Now < at && q.Messages > 0 && !q.isClaimed(txn.Now) && !q.isHeld(txn.Now) {
		if at = max(at, q.ReservedUntil); q.Next != 0 && q.Next <= at {
			return RequestResult{Messages: q.Messages, Coalesced: true}, nil
		}
		if err := txn.schedule(q, at, c.Cause); err != nil {
			return RequestResult{}, err
		}
		return RequestResult{Messages: q.Messages, Coalesced: true}, txn.putQueue(q)
	}
	t, err := Trigger{Queue: c.Queue, Cause: c.Cause}.Apply(txn)
	return RequestResult{Messages: t.Messages, Denial: t.Denial}, err
}

// isCustomerRequest reports a cause that a customer can bring about as often as he likes.
func (c Cause) isCustomerRequest() bool { return c == CauseWakeup || c == CauseETRN }

// TakeOver claims a queue for a connection that its customer has made (B20). A session that is at
// work is asked to end, and no other begins before the customer has asked once more.
type TakeOver struct {
	Queue QueueName     `cbor:"1,keyasint"`
	Node  string        `cbor:"2,keyasint"`
	TTL   time.Duration `cbor:"3,keyasint"` // see Claim

	// ReservedUntil is the Until of the answer before, which said Taken.
	ReservedUntil mail.Time `cbor:"4,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (TakeOver) Result() (_ ClaimResult) { return }

// Apply does it. Of an answer that says Taken, Until is how long the queue is kept for whoever
// asks again with it.
func (c TakeOver) Apply(txn *Txn) (ClaimResult, error) {
	if c.TTL <= 0 {
		return ClaimResult{}, invalidf("the claim of queue %s needs a positive duration", c.Queue)
	}
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return ClaimResult{}, err
	}
	denial, _, err := txn.checkClaimable(q, false)
	if err != nil {
		return ClaimResult{}, err
	}
	if denial == AlreadyClaimed {
		return preemptSession(txn, q)
	}
	if c.ReservedUntil != 0 && q.ReservedUntil == c.ReservedUntil { // else it is kept for somebody else
		q.ReservedUntil = 0
	}
	q.Cause = CauseATRN // whatever the queue was due for, this is how its mail goes
	return (&Claim{Queue: c.Queue, Node: c.Node, TTL: c.TTL, Cause: CauseATRN}).claim(txn, q)
}

// preemptSession asks the session at work on q to make room. One on such a connection as well goes on as
// long as its customer is there: he may have several servers, each with domains of its own.
func preemptSession(txn *Txn, q *Queue) (ClaimResult, error) {
	if q.Claim.Cause == CauseATRN {
		txn.addEffect(EffectDue, q.Name, CauseATRN) // whoever is gone has a moment to show that he is not
	} else {
		txn.addEffect(EffectStop, q.Name, CauseATRN)
	}
	q.ReservedUntil = max(q.ReservedUntil, txn.Now+reserveMicros)
	return ClaimResult{Denial: AlreadyClaimed, Until: q.ReservedUntil}, txn.putQueue(q)
}
