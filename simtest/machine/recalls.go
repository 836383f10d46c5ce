package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/spool"
)

// This file simulates and models the recall of messages from a running session; see spool.Recall.

const recallTTL = 10 * time.Second

// confirmRecalls lets a session confirm its recalls. The operator usually repeats the action.
func (d *deliverySimulator) confirmRecalls(s *session) {
	s.hasRecalls = false
	q, _, err := d.node.spool().Queue(s.queue)
	must(err)
	if q.Claim == nil {
		return
	}
	if len(s.results) > 0 && !d.report(s) {
		return
	}
	act := spool.Act{Action: pick(d.rng, spool.ActHold, spool.ActBounce, spool.ActRemove), By: "op"}
	for _, r := range q.Claim.Recalls {
		s.recalled = append(s.recalled, r.ID)
		act.Items = append(act.Items, spool.Item{Queue: s.queue, ID: r.ID})
	}
	_, ok := d.submit(proposal{payload: spool.SettleWithTrash{Queue: s.queue, Session: s.id, Recalls: q.Claim.Recalls}})
	if !ok || d.shouldFail(4) {
		return
	}
	switch {
	case act.Action == spool.ActHold && d.faultsDisabled: // heal has already released all holds
	case act.Action == spool.ActRemove && d.isUpgraded():
		d.submit(proposal{payload: spool.ActWithTrash(act)})
	default:
		d.submit(proposal{payload: act})
	}
}

// recall reports whether an operator may change a message. Otherwise it records the recall.
func (m *spoolModel) recall(it spool.Item) bool {
	if !m.isClaimed(it.Queue) {
		return true
	}
	r := m.recalls[it]
	switch {
	case !it.Queue.IsAccount() || m.protocol < spool.BoundsVersion:
	case r.Until <= m.now:
		m.recalls[it] = spool.Recall{ID: it.ID, Until: m.now.Add(recallTTL)}
	case r.IsConfirmed:
		delete(m.recalls, it)
		return true
	}
	return false
}

func (m *spoolModel) confirmRecalls(c spool.Settle) {
	for it, r := range m.recalls { //deterministic: the entries are independent
		if it.Queue == c.Queue && slices.Contains(c.Recalls, r) {
			r.IsConfirmed = true
			m.recalls[it] = r
		}
	}
}

// forgetRecalls is called when a queue gets a new session.
func (m *spoolModel) forgetRecalls(q spool.QueueName) {
	maps.DeleteFunc(m.recalls, func(it spool.Item, _ spool.Recall) bool { return it.Queue == q })
}
