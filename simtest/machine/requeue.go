package machine

import (
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// requeue proposes a message as if it had been recovered from a diverged node.
func (g *ruleGenerator) requeue() proposal {
	c, body := g.spoolGen.newEnqueue()
	c.Targets, c.SettlesDSN = c.Targets[:1], nil
	return g.messageProposal(intake.Message{Source: intake.Recovered, Mail: spool.EnqueueFiltered{Enqueue: c, Copies: []spool.Copy{{}}}, Rules: g.screening()}, body)
}

// requeueRecovered stores the message regardless of the quota, if its account exists.
func (m *screeningModel) requeueRecovered(index uint64, a spool.EnqueueFiltered, body []byte, r machine.Reply) {
	m.spool.ignoreQuota = true
	defer func() { m.spool.ignoreQuota = false }()
	if mail.KindOf(r.Err) != mail.Invalid && m.spool.refusals(a)[0] != spool.Accepted {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	m.spool.enqueue(index, a, body, r)
	m.history.recordEnqueue(a, r)
}
