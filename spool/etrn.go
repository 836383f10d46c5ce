package spool

import (
	"time"

	"bsmtpd/mail"
)

// minRequestInterval is the minimum time between two delivery attempts that a customer requests.
const minRequestInterval = time.Minute

// RequestDelivery is the command that makes a queue due at a customer's request, made by ETRN or by a wake-up
// message (guarantees B7 and B19).
type RequestDelivery struct {
	Queue QueueName `cbor:"1,keyasint"`
	Cause Cause     `cbor:"2,keyasint"`
}

// RequestResult is the result of a RequestDelivery.
type RequestResult struct {
	Messages int64  `cbor:"1,keyasint,omitempty"`
	Denial   Denial `cbor:"2,keyasint,omitempty"` // as in TriggerResult

	// Coalesced means that a requested attempt began less than a minute ago. One attempt at the end of that minute
	// serves all requests made until then.
	Coalesced bool `cbor:"3,keyasint,omitempty"`
}

// Apply makes the queue due. A request within minRequestInterval of the last requested attempt is postponed rather
// than dropped, because the customer's server may have come up only after that attempt.
func (c RequestDelivery) Apply(txn *Txn) (RequestResult, error) {
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return RequestResult{}, err
	}
	at := q.LastAttempt.Add(minRequestInterval)
	isTooSoon := causes[q.LastCause].atWill && txn.Now < at
	if isTooSoon && q.Messages > 0 && !q.isClaimed(txn.Now) && !q.isHeld(txn.Now) {
		if at = max(at, q.ReservedUntil); q.Next == 0 || q.Next > at {
			q.schedule(at, c.Cause)
		}
		if err := txn.scheduler().handle(q, routeEvent{kind: eventLateTrigger, cause: c.Cause, at: at}); err != nil {
			return RequestResult{}, err
		}
		return RequestResult{Messages: q.Messages, Coalesced: true}, txn.putQueue(q)
	}
	t, err := Trigger{Queue: c.Queue, Cause: c.Cause}.Apply(txn)
	return RequestResult{Messages: t.Messages, Denial: t.Denial}, err
}

// TakeOver is the command that claims a queue for a customer's ATRN connection (guarantee B20). If a delivery
// session is running, it is asked to stop, and the queue is reserved so that the caller can repeat the command
// before another session starts.
type TakeOver struct {
	Queue QueueName     `cbor:"1,keyasint"`
	Node  string        `cbor:"2,keyasint"`
	TTL   time.Duration `cbor:"3,keyasint"` // as in Claim

	// ReservedUntil identifies the caller's reservation. It is the Until of the previous, AlreadyClaimed result.
	ReservedUntil mail.Time `cbor:"4,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (TakeOver) Result() (_ ClaimResult) { return }

// Apply claims or reserves the queue. If the result is AlreadyClaimed, its Until is the end of the reservation, and
// the caller passes it as ReservedUntil when it retries.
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
	if c.ReservedUntil != 0 && q.ReservedUntil == c.ReservedUntil { // any other reservation belongs to another caller
		q.ReservedUntil = 0
	}
	q.Cause = CauseATRN // overrides the cause for which the queue was due
	return (&Claim{Queue: c.Queue, Node: c.Node, TTL: c.TTL, Cause: CauseATRN}).claim(txn, q)
}

// preemptSession reserves q and asks its running session to stop. An ATRN session may continue as long as its
// client is still connected, because a customer may have several servers, each for different domains.
func preemptSession(txn *Txn, q *Queue) (ClaimResult, error) {
	if q.Claim.Cause == CauseATRN {
		txn.addEffect(EffectDue, q.Name, CauseATRN) // give the session's client a moment to show that it is alive
	} else {
		txn.addEffect(EffectStop, q.Name, CauseATRN)
	}
	q.ReservedUntil = max(q.ReservedUntil, txn.Now+reserveMicros)
	return ClaimResult{Denial: AlreadyClaimed, Until: q.ReservedUntil}, txn.putQueue(q)
}
