package machine

import (
	"fmt"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What the filter brings: mail with header fields for each queue, and the quarantine.

// sifted is a letter that the filter has looked at.
func (g *spoolGenerator) sifted() proposal {
	c, body := g.write()
	a := spool.EnqueueFiltered{Enqueue: c}
	targets := &a.Enqueue.Targets
	taken := func(q spool.QueueName) bool {
		return slices.ContainsFunc(*targets, func(o spool.Target) bool { return o.Queue == q })
	}
	for i := range *targets {
		q := pick(g.rng, quarantines...)
		if login := (*targets)[i].Queue.Login(); login != "" && g.rng.IntN(2) == 0 { // beside others of the same customer
			q = spool.QuarantineQueue(login)
		}
		switch {
		case taken(q):
		case g.rng.IntN(2) == 0:
			(*targets)[i].Queue = q
		case g.rng.IntN(3) == 0:
			*targets = append(*targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: mail.Address(fmt.Sprintf("q%d.%d@example.com", g.number, i))}}})
		}
	}
	if g.rng.IntN(12) == 0 {
		return g.relayGen.carried(a, body)
	}
	for _, target := range *targets {
		c := spool.Copy{PrependHeaders: pick(g.rng, "", "X-Verdict: good\r\n", fmt.Sprintf("X-For: %s\r\nX-Number: %d\r\n", target.Queue, g.number))}
		if g.rng.IntN(40) == 0 {
			c.PrependHeaders = "X-Cut: of"
		}
		if g.rng.IntN(4) == 0 { // Fields have the beginning of the text otherwise
			c.SkipBytes = int64(g.rng.IntN(len(c.PrependHeaders) + 1 + g.rng.IntN(2)))
		}
		if target.Queue.IsQuarantine() {
			c.Expires, c.QuarantineLimit = g.clock+mail.Time(g.rng.Int64N(60*3600*1_000_000)-3600*1_000_000), pick[int64](g.rng, 300, 3000)
		}
		if target.Queue.IsOutbound() && g.rng.IntN(2) == 0 {
			c.Sender = &spool.Sender{Login: pick(g.rng, logins...), Server: pick(g.rng, "", "198.51.100.1"), Forwarded: g.rng.IntN(4) == 0}
		}
		a.Copies = append(a.Copies, c)
	}
	return g.relayGen.carried(a, body)
}

// letOut releases some of what is in quarantine, for all of its recipients or some.
func (g *spoolGenerator) letOut() proposal {
	c := spool.ReleaseQuarantine{By: "op"}
	from := slices.DeleteFunc(items(g.spool.queues), func(it spool.Item) bool { return !it.Queue.IsQuarantine() })
	if g.rng.IntN(6) == 0 || len(from) == 0 {
		from = append(from, spool.Item{Queue: quarantines[0], ID: 77})
	}
	for _, i := range g.rng.Perm(len(from))[:min(len(from), 1+g.rng.IntN(3))] {
		it := spool.ReleaseItem{Item: from[i], PrependHeaders: pick(g.rng, "", "X-Released: yes\r\n")}
		login := it.Item.Queue.Login()
		targets := []spool.Target{{Queue: spool.AccountQueue(login)}, {Queue: spool.MailboxQueue(login)}}
		if msg := g.spool.queues[it.Item]; msg != nil {
			for _, to := range msg.to {
				n := g.rng.IntN(5) * 2 / 5 // the greater part is pushed
				if g.rng.IntN(5) > 0 {
					targets[n].To = append(targets[n].To, to)
				}
			}
		}
		it.Targets = targets
		c.Items = append(c.Items, it)
	}
	return proposal{fields: c}
}

// stepBack is the way to the release before, whose nodes are upgraded again at once. Of mail
// that was returned it makes mail that was removed, which is told in package spool.
func (t *town) stepBack() {
	if len(t.model.spool.returned) == 0 {
		t.submit(proposal{fields: machine.Downgrade{By: "op", AfterLogin: pick(t.rng, "", logins[0]), Limit: 100 * machine.DowngradeBatch}}) // all at once
	}
}

// copyOf is what a target of a message has for itself.
func copyOf(a spool.EnqueueFiltered, i int) spool.Copy {
	if a.Copies == nil {
		return spool.Copy{}
	}
	return a.Copies[i]
}

func wellFormed(c spool.Copy, body int64) bool {
	return (c.PrependHeaders == "" || c.PrependHeaders[len(c.PrependHeaders)-1] == '\n') && c.SkipBytes <= min(body, int64(len(c.PrependHeaders)))
}

// sizeOf is how many bytes a message has for one of its targets.
func sizeOf(a spool.EnqueueFiltered, i int) int64 {
	c := copyOf(a, i)
	return a.Enqueue.Size + int64(len(c.PrependHeaders)) - c.SkipBytes
}

// withQuarantines brings the rooms of quarantines into what the accounts say. They count only
// where nobody else gets the message; and then all of it is refused if a part is: a sender, who
// may be another than he says, would have to be told of that, or nobody could be.
func (m *spoolModel) withQuarantines(a spool.EnqueueFiltered, accounts []spool.Refusal) []spool.Refusal {
	refusals, room, missed := slices.Clone(accounts), false, false
	for i, t := range a.Enqueue.Targets {
		switch q := t.Queue; {
		case !q.IsQuarantine() && accounts[i] == spool.Accepted:
			return accounts
		case !q.IsQuarantine():
			missed = true
		case accounts[i] != spool.Accepted:
		default:
			held, _ := m.holding(func(name spool.QueueName) bool { return name == q })
			if refusals[i] = spool.OtherTargetRefused; held+sizeOf(a, i) > copyOf(a, i).QuarantineLimit {
				refusals[i] = spool.OverQuota
			} else {
				room = true
			}
		}
	}
	if room && !missed {
		return accounts
	}
	return refusals
}

func (m *spoolModel) letOut(c spool.ReleaseQuarantine, out spool.ActResult) {
	var mine spool.ActResult
	for _, one := range c.Items {
		msg := m.queues[one.Item]
		if msg == nil {
			mine.Missing++
			continue
		}
		before := len(msg.to)
		for _, t := range one.Targets {
			if !m.free(one, msg, t) {
				mine.Refused = append(mine.Refused, "")
			}
		}
		if len(msg.to) < before {
			mine.Done++
		}
		if len(msg.to) == 0 {
			delete(m.queues, one.Item)
		}
	}
	if out.Done != mine.Done || out.Missing != mine.Missing || len(out.Refused) != len(mine.Refused) {
		fail(1, "a release of %+v was answered with %+v; expected %+v", c.Items, out, mine)
	}
}

// free brings some recipients of a quarantined message to a queue; false: there is no room.
func (m *spoolModel) free(one spool.ReleaseItem, msg *message, t spool.Target) bool {
	free := &message{fields: one.PrependHeaders, skip: one.SkipBytes, body: msg.body, cameAs: msg.cameAs, null: msg.null, arrived: msg.arrived, moved: true}
	var rest []mail.Recipient
	for _, to := range msg.to {
		if slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address == to.Address }) {
			free.to = append(free.to, to)
		} else {
			rest = append(rest, to)
		}
	}
	it := spool.Item{Queue: t.Queue, ID: one.Item.ID}
	switch there := m.queues[it]; {
	case len(free.to) == 0:
		return true
	case there != nil:
		there.to, there.moved = append(there.to, free.to...), true
	case m.charge(it.Queue, free.size()) != spool.Accepted:
		return false
	default:
		m.queues[it] = free
	}
	m.put(one.Item, free, renamed)
	m.put(it, free, queued)
	msg.to = rest
	return true
}

// former: the release before knows neither.
func (m *message) former() { m.fields, m.skip, m.late, m.passed = "", 0, false, false }

// stepBack: no message has fields, and what was in quarantine, or removed from there, is in the
// trash of the account's queue. Where another part of the message waits it has an ID of its own.
func (m *spoolModel) stepBack(index uint64) {
	made := 0
	bin := func(it spool.Item, msg *message, until mail.Time) {
		to := it
		if it.Queue.IsQuarantine() {
			to.Queue, msg.expires = spool.AccountQueue(it.Queue.Login()), 0
		}
		if m.queues[to] != nil {
			to.ID = mail.NewID(index, made)
			made++
		}
		msg.former()
		if to != it {
			m.put(it, msg, renamed)
			m.put(to, msg, removed)
			delete(m.trash, it)
			delete(m.trashEnd, it)
			if before := m.trash[to]; before != nil {
				msg.to = append(before.to, msg.to...)
			}
		}
		m.trash[to], m.trashEnd[to] = msg, until
	}
	for _, it := range byQueue(items(m.trash)) {
		bin(it, m.trash[it], m.trashEnd[it])
	}
	for _, it := range byQueue(items(m.queues)) {
		msg := m.queues[it]
		if msg.former(); it.Queue.IsQuarantine() {
			delete(m.queues, it)
			bin(it, msg, m.now.Add(m.set.Spool.TrashRetention))
		}
	}
}

// byQueue is the order of rows.
func byQueue(all []spool.Item) []spool.Item {
	slices.SortStableFunc(all, func(a, b spool.Item) int { return slices.Compare([]byte(a.Queue), []byte(b.Queue)) })
	return all
}
