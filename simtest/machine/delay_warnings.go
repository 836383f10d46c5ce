package machine

import (
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models delay warnings for outbound mail.

// warnDelayed generates a WarnDelayed for the messages that the leader's scan finds, plus a random one, which may
// not qualify or may already have had its warning.
func (g *spoolGenerator) warnDelayed() proposal {
	var c spool.WarnDelayed
	var err error
	for m := range g.node.spool().DelayedMessages(g.clock, pick(g.rng, 0, time.Hour), &err) {
		it := spool.Item{Queue: m.Queue, ID: m.ID}
		if msg := g.spool.queues[it]; msg == nil || msg.delayWarned || msg.nullSender {
			fail(0, "%v was selected, but its sender must not be notified", it)
		}
		if g.rng.IntN(4) == 0 {
			c.Suppress = append(c.Suppress, it)
		} else {
			c.Warn = append(c.Warn, it)
		}
	}
	must(err)
	if all := sortedItems(g.spool.queues); len(all) > 0 {
		c.Warn = append(c.Warn, pick(g.rng, all...))
	}
	return proposal{payload: c}
}

// warnDelayed checks that each message causes at most one delay warning. The message stays queued.
func (m *spoolModel) warnDelayed(c spool.WarnDelayed, r machine.Reply) {
	if len(c.Warn)+len(c.Suppress) == 0 {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	for _, it := range c.Suppress {
		if msg := m.queues[it]; msg != nil && msg.needsDelayWarning(it.Queue) {
			msg.delayWarned = true
		}
	}
	warned := 0
	for _, it := range c.Warn {
		if msg := m.queues[it]; msg != nil && msg.needsDelayWarning(it.Queue) {
			msg.delayWarned = true
			warned++
		}
	}
	if n := mustResult[int](r); n != warned {
		fail(0, "%d delay warnings were sent, want %d", n, warned)
	}
}

func (m *message) needsDelayWarning(q spool.QueueName) bool {
	return q.IsOutbound() && !m.delayWarned && !m.nullSender && !m.held && !m.forwarded && slices.ContainsFunc(m.to, func(r mail.Recipient) bool { return r.Notify.OnDelay() })
}
