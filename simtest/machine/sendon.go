package machine

import (
	"fmt"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// sendOn releases a message for one of its recipients, whose mail goes on to others.
func (g *spoolGenerator) sendOn() proposal {
	g.number++
	c := spool.ForwardQuarantined{Item: spool.Item{Queue: quarantines[0], ID: 77}, Recipient: "nobody@example.com", By: "op"}
	if from := slices.DeleteFunc(items(g.spool.queues), func(it spool.Item) bool { return !it.Queue.IsQuarantine() }); len(from) > 0 {
		c.Item = from[g.rng.IntN(len(from))]
		if all := g.spool.queues[c.Item].to; g.rng.IntN(8) > 0 {
			c.Recipient = all[g.rng.IntN(len(all))].Address
			if also := all[g.rng.IntN(len(all))].Address; also != c.Recipient {
				c.OtherRecipients = []mail.Address{also}
			}
		}
	}
	login := c.Item.Queue.Login()
	for i, q := range []spool.QueueName{"out/x.example", spool.AccountQueue(login), spool.MailboxQueue(pick(g.rng, logins...))} {
		if i > 0 && g.rng.IntN(2) == 0 {
			continue
		}
		one := spool.Copy{PrependHeaders: fmt.Sprintf("X-Passed: %d\r\n", g.number)}
		if q.IsOutbound() {
			one.Sender = &spool.Sender{Login: login, Forwarded: true}
		}
		c.Targets = append(c.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: mail.Address(fmt.Sprintf("f%d.%d@example.com", g.number, i))}}})
		c.Copies = append(c.Copies, one)
	}
	return proposal{fields: machine.ForwardQuarantined{Release: c}}
}

// sendOn: all who are to get the message have room, or it stays where it is.
func (m *limits) sendOn(index uint64, c spool.ForwardQuarantined, r machine.Reply) {
	msg := m.spool.queues[c.Item]
	of := func(to mail.Recipient) bool { return to.Address == c.Recipient }
	if msg == nil || !slices.ContainsFunc(msg.to, of) {
		want(r.Err, true, mail.NotFound)
		return
	}
	a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: c.Targets, Size: int64(len(msg.body))}, Copies: c.Copies}
	if msg.null {
		a.Enqueue.Envelope.From = ""
	} else {
		a.Enqueue.Envelope.From = "sender@world.example"
	}
	for _, no := range m.spool.refusals(a) {
		if no != spool.Accepted {
			kind := mail.OverQuota
			if no == spool.NoAccount {
				kind = mail.Conflict
			}
			want(r.Err, true, kind)
			return
		}
	}
	m.carry(index, machine.EnqueueRelayed{Message: a}, []byte(msg.body), r)
	gone := &message{to: []mail.Recipient{{Address: c.Recipient}}}
	for _, a := range c.OtherRecipients {
		gone.to = append(gone.to, mail.Recipient{Address: a})
	}
	m.spool.put(c.Item, gone, renamed)
	of = func(to mail.Recipient) bool {
		return to.Address == c.Recipient || slices.Contains(c.OtherRecipients, to.Address)
	}
	if msg.to = slices.DeleteFunc(slices.Clone(msg.to), of); len(msg.to) == 0 {
		delete(m.spool.queues, c.Item)
	}
}
