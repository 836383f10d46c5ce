package machine

import (
	"fmt"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models the verdicts of rescans.

// stepRescan proposes a new verdict on a queued message. The message may be held or in transit, and some verdicts are
// repeated.
func (sim *simulation) stepRescan() {
	var err error
	var items []spool.Item
	for m := range sim.node.spool().Messages(pick(sim.rng, queues[:4]...), 0, &err) {
		items = append(items, spool.Item{Queue: m.Queue, ID: m.ID})
	}
	must(err)
	if len(items) == 0 {
		return
	}
	c := machine.RecordRescan{By: pick(sim.rng, "", "op")}
	c.Change.Item = pick(sim.rng, items...)
	c.Change.Verdict = pick(sim.rng, spool.FoundSpam, spool.FoundSpam, spool.FoundNotSpam, spool.FoundVirus)
	var body []byte
	switch c.Change.Verdict {
	case spool.FoundSpam:
		c.Change.PrependHeaders = "X-Spam-Flag: YES\r\n"
	case spool.FoundVirus:
		c.Change.Virus = "Eicar"
		sim.seq++
		body = fmt.Appendf(nil, "about a virus %d", sim.seq)
		contact := spool.Target{Queue: "out/x.example", To: []mail.Recipient{{Address: "contact@x.example", Notify: mail.NotifyNever}}}
		c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{contact}}
	}
	sim.submit(slices.Repeat([]proposal{{c, body}}, 1+sim.rng.IntN(2))...)
}

// recordRescan checks that a verdict is applied only to waiting mail, or a virus to held mail. It changes neither the
// message's bytes nor its size.
func (m *spoolModel) recordRescan(index uint64, c machine.RecordRescan, body []byte, r machine.Reply) {
	it := c.Change.Item
	if !it.Queue.IsAccount() {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	if kind := mail.KindOf(r.Err); kind == mail.NotFound || kind == mail.Conflict {
		return
	}
	must(r.Err)
	// A command applies under at least the version that introduced it, even in an entry of an older one.
	defer func(ofEntry int) { m.protocol = ofEntry }(m.protocol)
	m.protocol = max(m.protocol, spool.RescanVersion)
	msg := m.queues[it]
	isVirus := c.Change.Verdict == spool.FoundVirus
	isInTransit := m.isClaimed(it.Queue) && !isVirus
	isHeldSpam := msg != nil && msg.held && !isVirus
	if msg == nil || isHeldSpam || isInTransit {
		fail(0, "the verdict %+v was applied to a message that is not waiting", c.Change)
	}
	if !isVirus {
		return
	}
	if !msg.held || msg.suspended {
		if !m.recall(it) {
			return
		}
		msg.held = true
		msg.operatorChanged = true
		msg.rule = 0
		msg.suspended = false
	}
	msg.virus = true
	m.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
}
