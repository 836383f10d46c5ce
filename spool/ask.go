package spool

import (
	"time"

	"bsmtpd/mail"
)

// askEvery is how often an attempt begins because a customer asks for his mail.
const askEvery = time.Minute

// Ask makes a queue due because its customer asks for his mail: by ETRN, or by a message to
// himself (B7, B19).
type Ask struct {
	Queue QueueName `cbor:"1,keyasint"`
	Cause Cause     `cbor:"2,keyasint"`
}

// Asked answers an Ask.
type Asked struct {
	Messages int64  `cbor:"1,keyasint,omitempty"`
	Denial   Denial `cbor:"2,keyasint,omitempty"` // as of Triggered

	// Joined: an attempt began for this less than a minute ago. The next one begins when the
	// minute is over, for all who ask until then.
	Joined bool `cbor:"3,keyasint,omitempty"`
}

// Apply does it. Whoever asks again too soon is not forgotten: his server may have come up only
// after the attempt that he asked for first.
func (c Ask) Apply(m *Moves) (Asked, error) {
	q, err := m.queue(c.Queue)
	if err != nil {
		return Asked{}, err
	}
	if at := q.LastAttempt.Add(askEvery); q.LastCause.asked() && m.Now < at && q.Messages > 0 && !q.claimed(m.Now) && !q.held(m.Now) {
		if at = max(at, q.Quiet); q.Next != 0 && q.Next <= at {
			return Asked{Messages: q.Messages, Joined: true}, nil
		}
		if err := m.schedule(q, at, c.Cause); err != nil {
			return Asked{}, err
		}
		return Asked{Messages: q.Messages, Joined: true}, m.putQueue(q)
	}
	t, err := Trigger{Queue: c.Queue, Cause: c.Cause}.Apply(m)
	return Asked{Messages: t.Messages, Denial: t.Denial}, err
}

// asked reports a cause that a customer can bring about as often as he likes.
func (c Cause) asked() bool { return c == CauseWakeup || c == CauseETRN }

// TakeOver claims a queue for a connection that its customer has made (B20). A session that is at
// work is asked to end, and no other begins before the customer has asked once more.
type TakeOver struct {
	Queue QueueName     `cbor:"1,keyasint"`
	Node  string        `cbor:"2,keyasint"`
	Life  time.Duration `cbor:"3,keyasint"` // see Claim

	// Quiet is the Until of the answer before, which said Taken.
	Quiet mail.Time `cbor:"4,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (TakeOver) Result() (_ ClaimResult) { return }

// Apply does it. Of an answer that says Taken, Until is how long the queue is kept for whoever
// asks again with it.
func (c TakeOver) Apply(m *Moves) (ClaimResult, error) {
	if c.Life <= 0 {
		return ClaimResult{}, invalid("the claim of queue %s needs a positive duration", c.Queue)
	}
	q, err := m.queue(c.Queue)
	if err != nil {
		return ClaimResult{}, err
	}
	denial, _, err := m.denial(q, false)
	if err != nil {
		return ClaimResult{}, err
	}
	if denial == Taken {
		return askToEnd(m, q)
	}
	if c.Quiet != 0 && q.Quiet == c.Quiet { // else it is kept for somebody else
		q.Quiet = 0
	}
	q.Cause = CauseATRN // whatever the queue was due for, this is how its mail goes
	return (&Claim{Queue: c.Queue, Node: c.Node, Life: c.Life, Cause: CauseATRN}).claim(m, q)
}

// askToEnd asks the session at work on q to make room. One on such a connection as well goes on as
// long as its customer is there: he may have several servers, each with domains of its own.
func askToEnd(m *Moves, q *Queue) (ClaimResult, error) {
	if q.Claim.Cause == CauseATRN {
		m.effect(EffectDue, q.Name, CauseATRN) // whoever is gone has a moment to show that he is not
	} else {
		m.effect(EffectStop, q.Name, CauseATRN)
	}
	q.Quiet = max(q.Quiet, m.Now+quietFor)
	return ClaimResult{Denial: Taken, Until: q.Quiet}, m.putQueue(q)
}
