package machine

import (
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// requeue proposes a message as if it had been recovered from a diverged node.
func (t *town) requeue() proposal {
	c, body := t.write()
	c.Targets, c.Settles = c.Targets[:1], nil
	command := machine.Requeue{Message: machine.Arrive{Message: spool.Arrive{Enqueue: c, Copies: []spool.Copy{{}}}}}
	return proposal{machine.Screened[machine.Requeue]{Command: command, Rules: t.screening()}, body}
}

// requeueRecovered stores the message regardless of the quota, if its account exists.
func (m *model) requeueRecovered(index uint64, a spool.Arrive, body []byte, r machine.Reply) {
	m.anyway = true
	defer func() { m.anyway = false }()
	if mail.KindOf(r.Err) != mail.Invalid && m.refusals(a)[0] != spool.Accepted {
		want(r.Err, true, mail.NotFound)
		return
	}
	m.arrive(index, a, body, r)
	m.arrived(a, r)
}
