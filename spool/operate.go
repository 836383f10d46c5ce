package spool

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// quietFor is how long no session may begin on a queue whose session was asked
// to end for an operator's change. The change is proposed again much sooner.
const quietFor = 10_000_000 // µs

// Apply does an operator's action to messages. Items that are gone are counted,
// items that may be on the wire at this moment are handed back as Busy: what an
// operator removed must not arrive after he was told so.
func (c Act) Apply(m *Moves) (Acted, error) {
	if len(c.Items) > MaxItems {
		return Acted{}, invalid("%d messages in one command; at most %d", len(c.Items), MaxItems)
	}
	var out Acted
	touched := map[QueueName]*Queue{} // read by name only, never ranged over
	var order []*Queue
	for _, it := range c.Items {
		name := it.Queue.RestoreTarget()
		q := touched[name]
		if q == nil {
			var err error
			if q, err = m.queue(name); err != nil {
				return Acted{}, err
			}
			touched[name] = q
			order = append(order, q)
		}
		if err := c.actOne(m, q, it, &out); err != nil {
			return Acted{}, err
		}
	}
	for _, q := range order {
		if err := m.afterAct(q, &c, &out); err != nil {
			return Acted{}, err
		}
	}
	return out, nil
}

// Release is an Act that releases messages. Those to the world that were held are tried for a day at
// least, however old they are: a server that puts all mail off at first takes them the second time.
type Release Act

// Apply does the action.
func (c Release) Apply(m *Moves) (Acted, error) {
	if c.Action != ActRelease {
		return Acted{}, invalid("action %q is not a release", c.Action)
	}
	for _, it := range c.Items {
		msg, ok, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
		if err != nil && !undecodable(err) { // of a damaged row Act tells
			return Acted{}, err
		}
		least := m.Now.Add(heldLook)
		if err != nil || !ok || !it.Queue.IsOut() || msg.Hold == nil || msg.Expires >= least {
			continue
		}
		if err := errors.Join(m.Tx.Delete(timedKey(expiryPrefix, msg.Expires, it.ID, it.Queue)), m.expireLater(&msg, least)); err != nil {
			return Acted{}, err
		}
	}
	return Act(c).Apply(m)
}

func (m *Moves) afterAct(q *Queue, c *Act, out *Acted) error {
	if (c.Action == ActRelease || c.Action == ActRequeue) && m.Resumed != nil && q.Name.IsAccount() {
		if err := m.Resumed(m, q.Name); err != nil {
			return err
		}
	}
	if c.Action == ActRetry || c.Action == ActRelease || c.Action == ActRequeue {
		if _, err := m.due(q, CauseOperator); err != nil {
			return err
		}
	}
	busy := false
	for _, it := range out.Busy {
		busy = busy || it.Queue == q.Name
	}
	if busy {
		q.Quiet = m.Now + quietFor
		m.effect(EffectStop, q.Name, CauseOperator)
	} else if q.Quiet > m.Now && !q.claimed(m.Now) {
		q.Quiet = 0
		if q.Next > m.Now {
			if _, err := m.due(q, q.Cause); err != nil {
				return err
			}
		}
	}
	if err := m.arrange(q); err != nil {
		return err
	}
	return m.putQueue(q)
}

func (c *Act) actOne(m *Moves, q *Queue, it Item, out *Acted) error {
	if c.Action.OfRemoved() {
		return c.actOnRemoved(m, q, it, out)
	}
	msg, ok, err := Reader{R: m.Tx}.Message(it.Queue, it.ID)
	if undecodable(err) {
		out.Refused = append(out.Refused, fmt.Sprintf("%s: %v; it was set aside", it.ID, err))
		return m.mend(q)
	}
	if err != nil {
		return err
	}
	if !ok {
		out.Missing++
		return nil
	}
	if it.Queue.IsQuarantine() && c.Action != ActRemove {
		out.Refused = append(out.Refused, fmt.Sprintf("%s is in quarantine: release it from there, or remove it", it.ID))
		return nil
	}
	if q.claimed(m.Now) && (c.Action == ActHold || c.Action == ActBounce || c.Action == ActRemove) {
		out.Busy = append(out.Busy, it)
		return nil
	}
	out.Done++
	switch c.Action {
	case ActHold:
		if msg.Hold == nil {
			q.Held++
		}
		msg.Hold = &Hold{By: c.By, Reason: c.Reason, At: m.Now}
		return m.putMessage(&msg)
	case ActRelease, ActRetry:
		if c.Action == ActRelease && msg.Hold != nil {
			msg.Hold = nil
			q.Held = max(0, q.Held-1)
		}
		msg.RetryAt = 0
		return m.putMessage(&msg)
	case ActBounce:
		if err := m.pass(&msg, PassedBack, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		return m.giveUp(q, &msg, FailOperator, func(r *Recipient) mail.Reply {
			if r.Last.Code != 0 {
				return r.Last
			}
			return mail.Reply{Code: 554, Status: mail.Status{5, 4, 0}, Text: strings.TrimSuffix(m.Wording("delivery canceled by the administrator: ", "returned by the operator: ")+c.Reason, ": ")}
		})
	case ActRemove:
		if err := m.pass(&msg, PassedOut, msg.To, c.By, c.Reason); err != nil {
			return err
		}
		return c.trash(m, q, &msg)
	}
	return invalid("action %d is not known", c.Action)
}

// ByOperator is Removed.By of what an operator has returned.
const ByOperator = "an operator"

// giveUp takes a message out and owes its sender a bounce for all recipients
// that are left.
func (m *Moves) giveUp(q *Queue, msg *Message, cause FailCause, reply func(*Recipient) mail.Reply) error {
	if m.Keeps && cause == FailOperator {
		back := make([]Recipient, len(msg.To))
		for i, r := range msg.To {
			r.Last = reply(&msg.To[i])
			back[i] = r
		}
		if err := m.keepReturned(msg, back, ByOperator); err != nil {
			return err
		}
	}
	if err := m.takeOut(q, msg); err != nil { // after keepReturned, which reads the folder entries
		return err
	}
	to := reported(msg, NotifyFailed, cause, reply, m.Now)
	if len(to) == 0 {
		return m.dropBody(msg.Body)
	}
	return m.owe(msg, to) // the message's count of the body becomes the bounce's
}

// Apply holds a queue as a whole or lifts that. A session at work is asked
// to end after the message in flight.
func (c HoldQueue) Apply(m *Moves) error {
	if err := c.Queue.check(); err != nil {
		return err
	}
	q, err := m.queue(c.Queue)
	if err != nil {
		return err
	}
	if c.Ends {
		if err := m.holdEnds().keepEnd(Scope(q.Name), q.Hold); err != nil {
			return err
		}
		// A hold that is over when it comes only ends the one before, to whose end the next attempt was put off.
		c.Release = c.Release || c.Until != 0 && c.Until <= m.Now
	}
	if c.Release {
		q.Hold = nil
		if _, err := m.due(q, CauseOperator); err != nil {
			return err
		}
	} else {
		q.Hold = &Hold{By: c.By, Reason: c.Reason, At: m.Now, Until: c.Until}
		if q.claimed(m.Now) {
			m.effect(EffectStop, q.Name, CauseOperator)
		}
	}
	if err := m.arrange(q); err != nil {
		return err
	}
	return m.putQueue(q)
}

// Apply stops delivery by a rule, or lifts one. Queues under the rule keep
// their schedule; a claim for one is denied.
func (c Suspend) Apply(m *Moves) error {
	if c.Scope != ScopeAll && QueueName(c.Scope).check() != nil {
		return invalid("invalid scope %q; use \"all\" or a queue such as account/jansen", c.Scope)
	}
	before, err := Reader{R: m.Tx}.suspension(c.Scope)
	if err != nil {
		return err
	}
	if c.Ends {
		if err := m.holdEnds().keepEnd(c.Scope, before); err != nil {
			return err
		}
	}
	if !c.Resume {
		m.effect(EffectStop, QueueName(c.Scope), CauseOperator)
		return m.Tx.Set(suspendKey(c.Scope), kv.Encode(Hold{By: c.By, Reason: c.Reason, At: m.Now, Until: c.Until}))
	}
	if before == nil {
		return &mail.Error{Op: "spool", Kind: mail.NotFound, Err: fmt.Errorf("delivery of %s is not suspended", c.Scope)}
	}
	if err := m.Tx.Delete(suspendKey(c.Scope)); err != nil {
		return err
	}
	if q := QueueName(c.Scope); q.Valid() {
		_, err := Trigger{Queue: q, Cause: CauseOperator, By: c.By}.Apply(m)
		return err
	}
	m.effect(EffectResumed, "", CauseOperator) // were it lost, the queues would come back within Settings.Retry
	return nil
}
