package machine

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file generates and models screened commands, which put mail into queues together with its rule holds and
// mirror copies.

// screening generates matches for some of the rules. It sometimes simulates a node that has not seen the newest
// rule.
func (g *ruleGenerator) screening() rulebook.Screening {
	s := rulebook.Screening{LastID: g.rules.lastID}
	if s.LastID > 0 && g.rng.IntN(8) == 0 {
		g.countFault("a rule is added while mail is being stored")
		s.LastID--
	}
	for _, id := range slices.Sorted(maps.Keys(g.rules.byID)) {
		if g.rules.byID[id].Spec.Action.HoldsMail() && g.rng.IntN(3) > 0 {
			s.Matches = append(s.Matches, rulebook.Match{ID: id, Targets: []int{0, g.rng.IntN(4)}})
		}
	}
	return s
}

// screenedCommand generates a random screened command.
func (g *ruleGenerator) screenedCommand() proposal {
	var copies []catalog.StagedCopy
	if mirror := g.mirrors.byDomain["anna.example"]; mirror != nil && g.rng.IntN(3) > 0 {
		copies = []catalog.StagedCopy{{Ref: mirror.ref, Domain: "anna.example", Retention: mirror.retention, Expires: g.clock.Add(mirror.retention), MaxBytes: 1 << 20}}
		if len(g.spool.staged) > 0 {
			copies[0].Body = pick(g.rng, slices.Sorted(maps.Keys(g.spool.staged))...)
		}
	}
	switch g.rng.IntN(6) {
	case 0:
		a, body := g.mirroredMessage()
		a.Enqueue.Targets[0].To[0].Address = "info@anna.example"
		if g.rng.IntN(4) == 0 {
			c := machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: a}, Copies: copies}
			traced := machine.EnqueueTraced{Message: c, Headers: history.Headers{MessageID: tracedMessageID}}
			return proposal{pick[any](g.rng, machine.Screened[machine.EnqueueMirrored]{Command: c, Rules: g.screening()},
				machine.Screened[machine.EnqueueTraced]{Command: traced, Rules: g.screening()}), body}
		}
		m := intake.Message{Mail: a, History: history.Arrival{Headers: history.Headers{MessageID: tracedMessageID, Subject: "Offer"}}, Rules: g.screening(), MirrorCopies: copies}
		m.History.Fingerprint, m.History.Decisions = []byte("\x00\xff"), []history.Decision{{HasFingerprint: true}}
		if m.Mail.AllOrNone = g.rng.IntN(2) == 0; m.Mail.AllOrNone {
			e := &m.Mail.Enqueue
			e.Targets = append(e.Targets, spool.Target{Queue: spool.AccountQueue(pick(g.rng, logins[1:]...)), To: []mail.Recipient{{Address: "info@example.com"}}})
		}
		if len(copies) > 0 && g.rng.IntN(3) > 0 {
			copies[0].Body, copies[0].Data = 0, bytes.Repeat([]byte("nobody can read this"), 20)
		}
		data := slices.Concat(m.AttachCopies(body)...)
		return g.messageProposal(m, data)
	case 1:
		a, body := g.mirroredMessage()
		a.Enqueue.Targets[0].Queue = spool.MailboxQueue("anna")
		return g.messageProposal(intake.Message{Source: intake.Rerouted, Mail: spool.EnqueueFiltered{Enqueue: a.Enqueue}, Rules: g.screening()}, body)
	case 2:
		c := machine.MirroredRelease{Release: g.spoolGen.releaseQuarantine().payload.(spool.ReleaseQuarantine), Copies: copies}
		return proposal{payload: machine.Screened[machine.MirroredRelease]{Command: c, Rules: g.screening()}}
	case 3:
		c := machine.MirroredForward{Forward: g.spoolGen.forwardQuarantined().payload.(machine.ForwardQuarantined), Copies: copies}
		return proposal{payload: machine.Screened[machine.MirroredForward]{Command: c, Rules: g.screening()}}
	}
	removed := sortedItems(g.spool.trash)
	c := spool.Act{Action: spool.ActRequeue, Items: removed[:min(len(removed), 4)], By: "op"}
	return proposal{payload: machine.Screened[spool.Act]{Command: c, Rules: g.screening()}}
}

// screeningModel predicts the effect of rules on queued mail and on mail that enters a queue.
type screeningModel struct {
	*baseModel
	rules   *ruleModel
	spool   *spoolModel
	mailbox *mailboxModel
	history *historyModel
	limits  *limitsModel
	mirrors *mirrorModel
}

// applyScreened applies a screened command to the model. It reports false for any other command.
func (m *screeningModel) applyScreened(index uint64, p proposal, r machine.Reply) bool {
	stored, _ := r.Value.(spool.EnqueueResult)
	switch c := p.payload.(type) {
	case machine.Screened[machine.EnqueueWithCopies]:
		traced := c.Command.Message
		if sizes := c.Command.Sizes; len(sizes) > 0 && sizes[0] > 0 {
			traced.Message.Copies = slices.Clone(traced.Message.Copies)
			traced.Message.Copies[0].Body = stored.ID - 1 // the copy takes its ID first
			p.body = p.body[:len(p.body)-sizes[0]]
		}
		return m.applyScreened(index, proposal{machine.Screened[machine.EnqueueTraced]{Command: traced, Rules: c.Rules}, p.body}, r)
	case machine.Screened[machine.EnqueueTraced]:
		c.Command.Message.Relayed.Message.AllOrNone = c.Command.AllOrNone
		return m.applyScreened(index, proposal{machine.Screened[machine.EnqueueMirrored]{Command: c.Command.Message, Rules: c.Rules}, p.body}, r)
	case machine.Screened[machine.EnqueueMirrored]:
		if m.rules.checkUpToDate(c.Rules, r) {
			m.enqueueWithRules(index, machine.EnqueueWithRules{Message: c.Command, Matches: c.Rules.Matches}, p.body, r)
			staged := catalog.StagedCopy{Domain: "anna.example"} // a message without a copy counts as missed
			if len(c.Command.Copies) > 0 {
				staged = c.Command.Copies[0]
			}
			m.mirrors.storeCopy(staged, stored.ID)
		}
	case machine.Screened[spool.Enqueue]:
		if m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, nil, targetItems(c.Command.Targets, stored.ID), func() { m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Command}, p.body, r) })
		}
	case machine.Screened[machine.Requeue]:
		if a := c.Command.Message.Message; m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, nil, targetItems(a.Enqueue.Targets, stored.ID), func() { m.requeueRecovered(index, a, p.body, r) })
		}
	case machine.Screened[spool.Act]:
		if m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, nil, c.Command.Items, func() { m.spool.act(c.Command, mustResult[spool.ActResult](r), false) })
		}
	case machine.Screened[machine.MirroredRelease]:
		var items []spool.Item
		for _, it := range c.Command.Release.Items {
			items = append(items, targetItems(it.Targets, it.Item.ID)...)
		}
		if m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, c.Command.Copies, items, func() { m.spool.releaseQuarantine(c.Command.Release, mustResult[spool.ActResult](r)) })
		}
	case machine.Screened[machine.MirroredForward]:
		release, copies := c.Command.Forward.Release, c.Command.Copies
		if r.Err != nil { // a refused command leaves the copies staged
			copies = nil
		}
		if m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, copies, targetItems(release.Targets, stored.ID), func() { m.limits.forwardQuarantined(index, release, r) })
		}
	case machine.Screened[machine.Resend]:
		if items := targetItems(c.Command.Message.Enqueue.Targets, stored.ID); m.rules.checkUpToDate(c.Rules, r) {
			m.applyWithScreening(c.Rules, nil, items, func() {
				if m.mirrors.resend(index, c.Command, p.body, r); stored.ID != 0 {
					m.inheritHold(m.spool.queues[items[0]], m.mirrors.copies[c.Command.Mark.Copy.Body].messageID)
				}
			})
		}
	default:
		return false
	}
	return true
}

// checkUpToDate checks that a command is rejected as stale if and only if it was not matched against every rule. It
// reports whether the command was up to date.
func (m *ruleModel) checkUpToDate(s rulebook.Screening, r machine.Reply) bool {
	stale := s.LastID < m.lastID
	if stale != errors.Is(r.Err, rulebook.ErrStale) {
		fail(0, "mail that was matched up to rule %d of %d was answered with %v", s.LastID, m.lastID, r.Err)
	}
	return !stale
}

func targetItems(targets []spool.Target, id mail.ID) (items []spool.Item) {
	for _, t := range targets {
		items = append(items, spool.Item{Queue: t.Queue, ID: id})
	}
	return items
}

// applyWithScreening calls change, and then applies mirror copies and rule holds to exactly the items that gained
// recipients.
func (m *screeningModel) applyWithScreening(s rulebook.Screening, copies []catalog.StagedCopy, items []spool.Item, change func()) {
	recipients := func() (n []int) {
		for _, it := range items {
			if n = append(n, 0); m.spool.queues[it] != nil {
				n[len(n)-1] = len(m.spool.queues[it].to)
			}
		}
		return n
	}
	before := recipients()
	change()
	m.mailbox.syncEntries()
	after := recipients()
	for _, staged := range copies {
		var messageID mail.ID
		if after[staged.Target] > before[staged.Target] {
			messageID = items[staged.Target].ID
		}
		m.mirrors.storeCopy(staged, messageID)
	}
	for _, match := range s.Matches {
		rule := m.rules.activeRule(match.ID)
		for _, i := range match.Targets {
			if rule == nil || i >= len(items) || after[i] == before[i] {
				continue
			}
			if q, msg := items[i].Queue, m.spool.queues[items[i]]; msg.canBeHeldBy(rule) && (q.IsPushed() || q.IsMailbox() && rule.Spec.Action == rulebook.Hold) {
				msg.holdByRule(rule)
			}
		}
	}
}

// inheritHold gives a message from the mirror the hold of its original.
func (m *screeningModel) inheritHold(msg *message, original mail.ID) {
	m.mailbox.syncEntries()
	for _, q := range []spool.QueueName{spool.AccountQueue("anna"), spool.MailboxQueue("anna")} {
		it := spool.Item{Queue: q, ID: original}
		orig := m.spool.queues[it]
		if orig == nil || !orig.held {
			orig = m.spool.trash[it]
		}
		if orig != nil && orig.held && (!msg.held || msg.rule != 0 && msg.suspended) {
			msg.held, msg.rule, msg.suspended = true, orig.rule, orig.suspended
			msg.virus = orig.virus
		}
	}
	m.rules.reopenRule(msg)
}

// reopenRule models a held message returning to a queue. The rule that holds it is recreated if necessary, and
// survives the next request to delete it.
func (m *ruleModel) reopenRule(msg *message) {
	if msg == nil || !msg.held || msg.rule == 0 {
		return
	}
	rule := m.byID[msg.rule]
	if rule == nil {
		rule = &rulebook.Rule{ID: msg.rule, Spec: rulebook.Spec{Action: rulebook.Hold}, By: "bsmtpd", Reason: rulebook.RecreatedReason, At: m.now, Until: m.now, Stage: rulebook.StageEnded}
		if m.byID[rule.ID] = rule; msg.suspended {
			rule.Spec.Action = rulebook.Suspend
		}
	}
	rule.Reopened = rule.Stage == rulebook.StageEnded
}
