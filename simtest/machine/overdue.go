package machine

import (
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What senders hear of mail to the world that is late.

// overdue names what the leader finds, and sometimes what has left meanwhile or was told of before.
func (g *spoolGenerator) overdue() proposal {
	var c spool.WarnDelayed
	var err error
	for m := range g.node.spool().DelayedMessages(g.clock, pick(g.rng, 0, time.Hour), &err) {
		it := spool.Item{Queue: m.Queue, ID: m.ID}
		if msg := g.spool.queues[it]; msg == nil || msg.late || msg.null {
			fail(0, "%v was selected, but its sender must not be notified", it)
		}
		if g.rng.IntN(4) == 0 {
			c.Suppress = append(c.Suppress, it)
		} else {
			c.Warn = append(c.Warn, it)
		}
	}
	must(err)
	if all := items(g.spool.queues); len(all) > 0 {
		c.Warn = append(c.Warn, pick(g.rng, all...))
	}
	return proposal{fields: c}
}

// overdue: a sender hears of each message once, and the message stays.
func (m *spoolModel) overdue(c spool.WarnDelayed, r machine.Reply) {
	if len(c.Warn)+len(c.Suppress) == 0 {
		want(r.Err, true, mail.Invalid)
		return
	}
	for _, it := range c.Suppress {
		if msg := m.queues[it]; msg != nil && msg.hearsOfDelay(it.Queue) {
			msg.late = true
		}
	}
	told := 0
	for _, it := range c.Warn {
		if msg := m.queues[it]; msg != nil && msg.hearsOfDelay(it.Queue) {
			msg.late = true
			told++
		}
	}
	if n := answer[int](r); n != told {
		fail(0, "%d delay warnings were sent, want %d", n, told)
	}
}

func (m *message) hearsOfDelay(q spool.QueueName) bool {
	return q.IsOutbound() && !m.late && !m.null && !m.held && !m.passed && slices.ContainsFunc(m.to, func(r mail.Recipient) bool { return r.Notify.OnDelay() })
}
