package machine

import (
	"fmt"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models filtered mail, with its per-queue headers, and the quarantine.

// filteredMessage generates a message that has passed through the filter, with random headers and quarantine
// targets.
func (g *spoolGenerator) filteredMessage() proposal {
	c, body := g.newEnqueue()
	a := spool.EnqueueFiltered{Enqueue: c}
	targets := &a.Enqueue.Targets
	hasTarget := func(q spool.QueueName) bool {
		return slices.ContainsFunc(*targets, func(o spool.Target) bool { return o.Queue == q })
	}
	for i := range *targets {
		q := pick(g.rng, quarantines...)
		if login := (*targets)[i].Queue.Login(); login != "" && g.rng.IntN(2) == 0 { // use the same account's quarantine
			q = spool.QuarantineQueue(login)
		}
		switch {
		case hasTarget(q):
		case g.rng.IntN(2) == 0:
			(*targets)[i].Queue = q
		case g.rng.IntN(3) == 0:
			*targets = append(*targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: mail.Address(fmt.Sprintf("q%d.%d@example.com", g.seq, i))}}})
		}
	}
	if g.rng.IntN(12) == 0 {
		return g.relayGen.enqueueCommand(a, body)
	}
	for _, target := range *targets {
		c := spool.Copy{PrependHeaders: pick(g.rng, "", "X-Verdict: good\r\n", fmt.Sprintf("X-For: %s\r\nX-Number: %d\r\n", target.Queue, g.seq))}
		if g.rng.IntN(40) == 0 {
			c.PrependHeaders = "X-Cut: of"
		}
		if g.rng.IntN(4) == 0 { // PrependHeaders replaces the start of the body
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
	return g.relayGen.enqueueCommand(a, body)
}

// releaseQuarantine generates a command that releases a few quarantined messages, for all or some of their
// recipients.
func (g *spoolGenerator) releaseQuarantine() proposal {
	c := spool.ReleaseQuarantine{By: "op"}
	quarantined := slices.DeleteFunc(sortedItems(g.spool.queues), func(it spool.Item) bool { return !it.Queue.IsQuarantine() })
	if g.rng.IntN(6) == 0 || len(quarantined) == 0 {
		quarantined = append(quarantined, spool.Item{Queue: quarantines[0], ID: 77})
	}
	for _, i := range g.rng.Perm(len(quarantined))[:min(len(quarantined), 1+g.rng.IntN(3))] {
		it := spool.ReleaseItem{Item: quarantined[i], PrependHeaders: pick(g.rng, "", "X-Released: yes\r\n")}
		login := it.Item.Queue.Login()
		targets := []spool.Target{{Queue: spool.AccountQueue(login)}, {Queue: spool.MailboxQueue(login)}}
		if msg := g.spool.queues[it.Item]; msg != nil {
			for _, to := range msg.to {
				n := g.rng.IntN(5) * 2 / 5 // favor the account queue over the mailbox
				if g.rng.IntN(5) > 0 {
					targets[n].To = append(targets[n].To, to)
				}
			}
		}
		it.Targets = targets
		c.Items = append(c.Items, it)
	}
	return proposal{payload: c}
}

// copyOf returns the Copy for target i, or the zero Copy if there is none.
func copyOf(a spool.EnqueueFiltered, i int) spool.Copy {
	if a.Copies == nil {
		return spool.Copy{}
	}
	return a.Copies[i]
}

func isValidCopy(c spool.Copy, bodySize int64) bool {
	return (c.PrependHeaders == "" || c.PrependHeaders[len(c.PrependHeaders)-1] == '\n') && c.SkipBytes <= min(bodySize, int64(len(c.PrependHeaders)))
}

// sizeOf returns the size in bytes of the message as target i receives it.
func sizeOf(a spool.EnqueueFiltered, i int) int64 {
	c := copyOf(a, i)
	return a.Enqueue.Size + int64(len(c.PrependHeaders)) - c.SkipBytes
}

// applyQuarantineLimits adjusts the quota results for the quarantines' size limits, which apply only if no other
// queue accepts the message. In that case, the refusal of another target also refuses the whole message. Otherwise
// a possibly forged sender would get a bounce, or the mail would be lost without one.
func (m *spoolModel) applyQuarantineLimits(a spool.EnqueueFiltered, quotaRefusals []spool.Refusal) []spool.Refusal {
	refusals, fits, otherRefused := slices.Clone(quotaRefusals), false, false
	for i, t := range a.Enqueue.Targets {
		switch q := t.Queue; {
		case !q.IsQuarantine() && quotaRefusals[i] == spool.Accepted:
			return quotaRefusals
		case !q.IsQuarantine():
			otherRefused = true
		case quotaRefusals[i] != spool.Accepted:
		default:
			used, _ := m.totals(func(name spool.QueueName) bool { return name == q })
			if refusals[i] = spool.OtherTargetRefused; used+sizeOf(a, i) > copyOf(a, i).QuarantineLimit {
				refusals[i] = spool.OverQuota
			} else {
				fits = true
			}
		}
	}
	if fits && !otherRefused {
		return quotaRefusals
	}
	return refusals
}

func (m *spoolModel) releaseQuarantine(c spool.ReleaseQuarantine, out spool.ActResult) {
	var expected spool.ActResult
	for _, release := range c.Items {
		msg := m.queues[release.Item]
		if msg == nil {
			expected.Missing++
			continue
		}
		before := len(msg.to)
		for _, t := range release.Targets {
			if !m.releaseTo(release, msg, t) {
				expected.Refused = append(expected.Refused, "")
			}
		}
		if len(msg.to) < before {
			expected.Done++
		}
		if len(msg.to) == 0 {
			delete(m.queues, release.Item)
		}
	}
	if out.Done != expected.Done || out.Missing != expected.Missing || len(out.Refused) != len(expected.Refused) {
		fail(1, "a release of %+v was answered with %+v; expected %+v", c.Items, out, expected)
	}
}

// releaseTo moves the recipients in t from a quarantined message to t's queue. It returns false if the quota check
// refuses the message.
func (m *spoolModel) releaseTo(release spool.ReleaseItem, msg *message, t spool.Target) bool {
	released := &message{headers: release.PrependHeaders, skipBytes: release.SkipBytes, body: msg.body, bodyID: msg.bodyID, nullSender: msg.nullSender, arrivedAt: msg.arrivedAt, operatorChanged: true}
	var rest []mail.Recipient
	for _, to := range msg.to {
		if slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address == to.Address }) {
			released.to = append(released.to, to)
		} else {
			rest = append(rest, to)
		}
	}
	it := spool.Item{Queue: t.Queue, ID: release.Item.ID}
	switch existing := m.queues[it]; {
	case len(released.to) == 0:
		return true
	case existing != nil:
		existing.to, existing.operatorChanged = append(existing.to, released.to...), true
	case m.checkQuota(it.Queue, released.size()) != spool.Accepted:
		return false
	default:
		m.queues[it] = released
	}
	m.setState(release.Item, released, stateMoved)
	m.setState(it, released, stateQueued)
	msg.to = rest
	return true
}

// stripForLegacyTrash clears the fields that the legacy layout of the trash lacks.
func (m *message) stripForLegacyTrash() {
	m.headers, m.skipBytes, m.delayWarned, m.forwarded = "", 0, false, false
	m.authenticated = false
	m.to = mail.WithoutForwarding(m.to)
}
