package spool

import (
	"slices"

	"bsmtpd/mail"
)

// Apply records what a session learned. What it says was sent has left, and is
// believed even of a session whose claim has passed to another; a failure or a
// deferral only of the session that holds the claim.
func (c Settle) Apply(m *Moves) (Settled, error) {
	q, err := m.queue(c.Queue)
	if err != nil {
		return Settled{}, err
	}
	out, err := c.settleAll(m, q)
	if err != nil {
		return Settled{}, err
	}
	if err := m.arrange(q); err != nil {
		return Settled{}, err
	}
	return out, m.putQueue(q)
}

// settleAll records results of a session on q, whose row the caller arranges and
// writes back.
func (c Settle) settleAll(m *Moves, q *Queue) (Settled, error) {
	results := c.Results
	if len(results) > MaxResults {
		return Settled{}, invalid("%d results in one command; at most %d", len(results), MaxResults)
	}
	out := Settled{Stale: !q.worked(c.Session)}
	for i := range results {
		removed, owed, err := settleOne(m, q, &results[i], out.Stale, c.Tried)
		if undecodable(err) { // it must not keep the others from being settled
			out.Damaged++
			continue
		}
		if err != nil {
			return Settled{}, err
		}
		if removed {
			out.Removed++
		}
		out.Owed += owed
	}
	if out.Damaged > 0 {
		if err := m.mend(q); err != nil {
			return Settled{}, err
		}
	}
	return out, nil
}

// worked reports whether a session is the one that q was given to.
func (q *Queue) worked(session uint64) bool {
	return session != 0 && q.Claim != nil && q.Claim.Session == session
}

func settleOne(m *Moves, q *Queue, res *Result, stale bool, tried mail.Time) (removed bool, owed int, err error) {
	msg, ok, err := Reader{R: m.Tx}.Message(q.Name, res.ID)
	if err != nil || !ok {
		return false, 0, err
	}
	var told []OwedRecipient
	var back []Recipient // that were refused
	var settled []RecipientResult
	changed, deferred := false, false
	before := lateness(q, &msg, tried)
	for _, rr := range res.To {
		i := slices.IndexFunc(msg.To, func(r Recipient) bool { return r.Address == rr.Address })
		if i < 0 || stale && rr.Fate != Sent {
			continue
		}
		rr.Reply.Text = clip(rr.Reply.Text)
		changed = true
		switch rr.Fate {
		case Sent, Failed:
			settled = append(settled, rr)
			if o, ok := tell(&msg, msg.To[i], rr, res.Remote, m.Now); ok {
				told = append(told, o)
			}
			if rr.Fate == Failed {
				r := msg.To[i]
				r.Last, r.UnknownSince = rr.Reply, 0 // a requeued message gets a new grace period
				back = append(back, r)
			} else if err := m.recordAccepted(q.Name, rr.Address); err != nil {
				return false, 0, err
			}
			msg.To = slices.Delete(msg.To, i, i+1)
		case Deferred:
			msg.To[i].Last = rr.Reply
			if rr.StartsGrace && m.Since(acceptedProtocol) {
				msg.To[i].UnknownSince = m.Now
			}
			deferred = true
		}
	}
	if !changed {
		return false, 0, nil
	}
	if slices.ContainsFunc(settled, func(r RecipientResult) bool { return r.Fate == Sent }) {
		m.Flow.Out++
	}
	if err := passSettled(m, &msg, settled, res.Remote, before); err != nil {
		return false, 0, err
	}
	if deferred {
		msg.Attempts++
		msg.RetryAt = res.RetryAt
	}
	if m.Keeps && len(back) > 0 {
		if err := m.keepReturned(&msg, back, clip(res.Remote)); err != nil {
			return false, 0, err
		}
	}
	if len(told) > 0 {
		if err := m.oweKeeping(&msg, told); err != nil {
			return false, 0, err
		}
	}
	if len(msg.To) > 0 {
		return false, len(told), m.putMessage(&msg)
	}
	if err := m.takeOut(q, &msg); err != nil {
		return false, 0, err
	}
	return true, len(told), m.dropBody(msg.Body)
}

// tell says what the sender is to hear about a recipient that left the queue.
func tell(msg *Message, r Recipient, rr RecipientResult, remote string, now mail.Time) (OwedRecipient, bool) {
	o := OwedRecipient{Address: r.Address, Original: r.Original, Reply: rr.Reply, Remote: clip(remote), Last: now}
	switch {
	case msg.From.IsNull():
		return o, false
	case rr.Fate == Failed && r.Notify.OnFailure():
		o.Action, o.Cause = NotifyFailed, FailRemote
		return o, true
	case rr.Fate == Sent && rr.Relayed && r.Notify.OnSuccess():
		o.Action, o.Cause = NotifyRelayed, FailRelayed
		return o, true
	}
	return o, false
}
