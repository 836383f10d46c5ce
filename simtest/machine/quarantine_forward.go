package machine

import (
	"fmt"
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// forwardQuarantined generates a command that releases a quarantined message to a recipient's forwarding addresses.
func (g *spoolGenerator) forwardQuarantined() proposal {
	g.seq++
	c := spool.ForwardQuarantined{Item: spool.Item{Queue: quarantines[0], ID: 77}, Recipient: "nobody@example.com", By: "op"}
	if quarantined := slices.DeleteFunc(sortedItems(g.spool.queues), func(it spool.Item) bool { return !it.Queue.IsQuarantine() }); len(quarantined) > 0 {
		c.Item = quarantined[g.rng.IntN(len(quarantined))]
		if rcpts := g.spool.queues[c.Item].to; g.rng.IntN(8) > 0 {
			c.Recipient = rcpts[g.rng.IntN(len(rcpts))].Address
			if other := rcpts[g.rng.IntN(len(rcpts))].Address; other != c.Recipient {
				c.OtherRecipients = []mail.Address{other}
			}
		}
	}
	login := c.Item.Queue.Login()
	for i, q := range []spool.QueueName{"out/x.example", spool.AccountQueue(login), spool.MailboxQueue(pick(g.rng, logins...))} {
		if i > 0 && g.rng.IntN(2) == 0 {
			continue
		}
		cp := spool.Copy{PrependHeaders: fmt.Sprintf("X-Passed: %d\r\n", g.seq)}
		if q.IsOutbound() {
			cp.Sender = &spool.Sender{Login: login, Forwarded: true}
		}
		c.Targets = append(c.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: mail.Address(fmt.Sprintf("f%d.%d@example.com", g.seq, i))}}})
		c.Copies = append(c.Copies, cp)
	}
	return proposal{payload: machine.ForwardQuarantined{Release: c}}
}

// forwardQuarantined checks that a message is forwarded to the targets that accept it. Before the upgrade is finalized,
// it stays in the quarantine unless all do.
func (m *limitsModel) forwardQuarantined(index uint64, c spool.ForwardQuarantined, r machine.Reply) {
	msg := m.spool.queues[c.Item]
	matches := func(to mail.Recipient) bool { return to.Address == c.Recipient }
	if msg == nil || !slices.ContainsFunc(msg.to, matches) {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: c.Targets, Size: int64(len(msg.body))}, Copies: c.Copies}
	if msg.nullSender {
		a.Enqueue.Envelope.From = ""
	} else {
		a.Enqueue.Envelope.From = "sender@world.example"
	}
	for _, refusal := range m.spool.refusals(a) {
		if refusal != spool.Accepted && m.spool.protocol < relay.LargeGroupVersion {
			kind := mail.OverQuota
			if refusal == spool.NoAccount {
				kind = mail.Conflict
			}
			expectErr(r.Err, true, kind)
			return
		}
	}
	m.enqueueRelayed(index, machine.EnqueueRelayed{Message: a}, []byte(msg.body), r)
	forwarded := &message{to: []mail.Recipient{{Address: c.Recipient}}}
	for _, a := range c.OtherRecipients {
		if slices.ContainsFunc(msg.to, func(to mail.Recipient) bool { return to.Address == a }) {
			forwarded.to = append(forwarded.to, mail.Recipient{Address: a})
			continue
		}
		k := copyKey{c.Item.ID, c.Item.Queue, a}
		status := m.spool.copies[k]
		status.alsoForwarded = true
		m.spool.copies[k] = status
	}
	m.spool.setState(c.Item, forwarded, stateMoved)
	matches = func(to mail.Recipient) bool {
		return to.Address == c.Recipient || slices.Contains(c.OtherRecipients, to.Address)
	}
	if msg.to = slices.DeleteFunc(slices.Clone(msg.to), matches); len(msg.to) == 0 {
		delete(m.spool.queues, c.Item)
	}
}
