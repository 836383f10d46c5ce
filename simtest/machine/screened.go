package machine

import (
	"errors"
	"maps"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Commands that put mail into queues together with its rule holds and mirror copies.

// screening marks some of the rules. Sometimes it comes from a node that has not seen the newest rule.
func (g *ruleGenerator) screening() rulebook.Screening {
	s := rulebook.Screening{LastID: g.book.last}
	if s.LastID > 0 && g.rng.IntN(8) == 0 {
		g.fault("a rule is added while mail is being stored")
		s.LastID--
	}
	for _, id := range slices.Sorted(maps.Keys(g.book.rules)) {
		if g.book.rules[id].Spec.Action.HoldsMail() && g.rng.IntN(3) > 0 {
			s.Matches = append(s.Matches, rulebook.Match{ID: id, Targets: []int{0, g.rng.IntN(4)}})
		}
	}
	return s
}

// screened draws one such command.
func (g *ruleGenerator) screened() proposal {
	var copies []catalog.StagedCopy
	if one := g.mirrors.of["anna.example"]; one != nil && g.rng.IntN(3) > 0 {
		copies = []catalog.StagedCopy{{Ref: one.ref, Domain: "anna.example", Retention: one.keep, Expires: g.clock.Add(one.keep), MaxBytes: 1 << 20}}
		if len(g.spool.staged) > 0 {
			copies[0].Body = pick(g.rng, slices.Sorted(maps.Keys(g.spool.staged))...)
		}
	}
	switch g.rng.IntN(6) {
	case 0:
		a, body := g.forAnna()
		a.Enqueue.Targets[0].To[0].Address = "info@anna.example"
		return proposal{machine.Screened[machine.EnqueueMirrored]{Command: machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: a}, Copies: copies}, Rules: g.screening()}, body}
	case 1:
		a, body := g.forAnna()
		a.Enqueue.Targets[0].Queue = spool.MailboxQueue("anna")
		return proposal{machine.Screened[spool.Enqueue]{Command: a.Enqueue, Rules: g.screening()}, body}
	case 2:
		c := machine.MirroredRelease{Release: g.spoolGen.letOut().fields.(spool.ReleaseQuarantine), Copies: copies}
		return proposal{fields: machine.Screened[machine.MirroredRelease]{Command: c, Rules: g.screening()}}
	case 3:
		c := machine.MirroredForward{Forward: g.spoolGen.sendOn().fields.(machine.ForwardQuarantined), Copies: copies}
		return proposal{fields: machine.Screened[machine.MirroredForward]{Command: c, Rules: g.screening()}}
	}
	removed := items(g.spool.trash)
	c := spool.Act{Action: spool.ActRequeue, Items: removed[:min(len(removed), 4)], By: "op"}
	return proposal{fields: machine.Screened[spool.Act]{Command: c, Rules: g.screening()}}
}

// screeningModel predicts the effect of rules on queued mail and on mail that enters a queue.
type screeningModel struct {
	*baseModel
	book    *book
	spool   *spoolModel
	mailbox *mailboxModel
	history *historyModel
	limits  *limits
	mirrors *reflections
}

// takeScreened applies a screened command to the model. It reports false for any other command.
func (m *screeningModel) takeScreened(index uint64, p proposal, r machine.Reply) bool {
	stored, _ := r.Value.(spool.EnqueueResult)
	switch c := p.fields.(type) {
	case machine.Screened[machine.EnqueueMirrored]:
		if m.book.upToDate(c.Rules, r) {
			m.ruledLetter(index, machine.EnqueueWithRules{Message: c.Command, Marks: c.Rules.Matches}, p.beside, r)
			made := catalog.StagedCopy{Domain: "anna.example"} // a message without a copy counts as missed
			if len(c.Command.Copies) > 0 {
				made = c.Command.Copies[0]
			}
			m.mirrors.keepCopy(made, stored.ID)
		}
	case machine.Screened[spool.Enqueue]:
		if m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, nil, under(c.Command.Targets, stored.ID), func() { m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Command}, p.beside, r) })
		}
	case machine.Screened[machine.Requeue]:
		if a := c.Command.Message.Message; m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, nil, under(a.Enqueue.Targets, stored.ID), func() { m.requeueRecovered(index, a, p.beside, r) })
		}
	case machine.Screened[spool.Act]:
		if m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, nil, c.Command.Items, func() { m.spool.act(c.Command, answer[spool.ActResult](r), false) })
		}
	case machine.Screened[machine.MirroredRelease]:
		var all []spool.Item
		for _, it := range c.Command.Release.Items {
			all = append(all, under(it.Targets, it.Item.ID)...)
		}
		if m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, c.Command.Copies, all, func() { m.spool.letOut(c.Command.Release, answer[spool.ActResult](r)) })
		}
	case machine.Screened[machine.MirroredForward]:
		release, copies := c.Command.Forward.Release, c.Command.Copies
		if r.Err != nil { // a refused command leaves the copies staged
			copies = nil
		}
		if m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, copies, under(release.Targets, stored.ID), func() { m.limits.sendOn(index, release, r) })
		}
	case machine.Screened[machine.Resend]:
		if all := under(c.Command.Message.Enqueue.Targets, stored.ID); m.book.upToDate(c.Rules, r) {
			m.enterQueues(c.Rules, nil, all, func() {
				if m.mirrors.resend(index, c.Command, p.beside, r); stored.ID != 0 {
					m.inheritHold(m.spool.queues[all[0]], m.mirrors.copies[c.Command.Mark.Copy.Body].of)
				}
			})
		}
	default:
		return false
	}
	return true
}

// upToDate checks that a command is rejected exactly if it has not been matched against every rule.
func (m *book) upToDate(s rulebook.Screening, r machine.Reply) bool {
	stale := s.LastID < m.last
	if stale != errors.Is(r.Err, rulebook.ErrStale) {
		fail(0, "mail that was matched up to rule %d of %d was answered with %v", s.LastID, m.last, r.Err)
	}
	return !stale
}

func under(targets []spool.Target, id mail.ID) (all []spool.Item) {
	for _, t := range targets {
		all = append(all, spool.Item{Queue: t.Queue, ID: id})
	}
	return all
}

// enterQueues applies a change. Those of all that gain recipients by it get their copies and their holds, and no others do.
func (m *screeningModel) enterQueues(s rulebook.Screening, copies []catalog.StagedCopy, all []spool.Item, change func()) {
	recipients := func() (n []int) {
		for _, it := range all {
			if n = append(n, 0); m.spool.queues[it] != nil {
				n[len(n)-1] = len(m.spool.queues[it].to)
			}
		}
		return n
	}
	before := recipients()
	change()
	m.mailbox.follow()
	after := recipients()
	for _, made := range copies {
		var of mail.ID
		if after[made.Target] > before[made.Target] {
			of = all[made.Target].ID
		}
		m.mirrors.keepCopy(made, of)
	}
	for _, mark := range s.Matches {
		rule := m.book.ruleInForce(mark.ID)
		for _, i := range mark.Targets {
			if rule == nil || i >= len(all) || after[i] == before[i] {
				continue
			}
			if q, msg := all[i].Queue, m.spool.queues[all[i]]; msg.takenBy(rule) && (q.IsPushed() || q.IsMailbox() && rule.Spec.Action == rulebook.Hold) {
				msg.keptBy(rule)
			}
		}
	}
}

// inheritHold gives a message from the mirror the hold of its original.
func (m *screeningModel) inheritHold(msg *message, original mail.ID) {
	m.mailbox.follow()
	for _, q := range []spool.QueueName{spool.AccountQueue("anna"), spool.MailboxQueue("anna")} {
		it := spool.Item{Queue: q, ID: original}
		was := m.spool.queues[it]
		if was == nil || !was.held {
			was = m.spool.trash[it]
		}
		if was != nil && was.held && (!msg.held || msg.rule != 0 && msg.suspended) {
			msg.held, msg.rule, msg.suspended = true, was.rule, was.suspended
		}
	}
	m.book.reopenRule(msg)
}

// reopenRule: the rule whose hold a message brings back into a queue exists, and survives the next request to delete it.
func (m *book) reopenRule(msg *message) {
	if msg == nil || !msg.held || msg.rule == 0 {
		return
	}
	rule := m.rules[msg.rule]
	if rule == nil {
		rule = &rulebook.Rule{ID: msg.rule, Spec: rulebook.Spec{Action: rulebook.Hold}, By: "bsmtpd", Reason: rulebook.RecreatedReason, At: m.now, Until: m.now, Stage: rulebook.StageEnded}
		if m.rules[rule.ID] = rule; msg.suspended {
			rule.Spec.Action = rulebook.Suspend
		}
	}
	rule.Reopened = rule.Stage == rulebook.StageEnded
}
