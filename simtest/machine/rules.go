package machine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models operator rules. Matching rules against mail happens outside the state machine.

// ruleModel predicts the operator rules.
type ruleModel struct {
	*baseModel
	membership *membershipModel

	lastID   rulebook.ID
	byID     map[rulebook.ID]*rulebook.Rule
	admitted map[rulebook.ID][]mail.Time // when each rate limit admitted a message
}

func newRuleModel(base *baseModel, members *membershipModel) *ruleModel {
	return &ruleModel{
		baseModel:  base,
		membership: members,
		byID:       map[rulebook.ID]*rulebook.Rule{},
		admitted:   map[rulebook.ID][]mail.Time{},
	}
}

const limitPeriod = 5 * time.Hour

func (sim *simulation) stepRules() {
	if sim.isUpgraded() {
		sim.submit(sim.ruleGen.next())
		if sim.rng.IntN(2) == 0 {
			sim.submit(sim.ruleGen.screenedCommand())
		}
	}
}

// ruleGenerator generates commands for rules and mirrors, and for the mail that they apply to.
type ruleGenerator struct {
	*environment
	rules    *ruleModel
	spool    *spoolModel
	mirrors  *mirrorModel
	spoolGen *spoolGenerator
}

// next generates a command that adds, changes or applies a rule, usually an existing one.
func (g *ruleGenerator) next() proposal {
	ids := slices.Sorted(maps.Keys(g.rules.byID))
	pickID := func() rulebook.ID { return pick(g.rng, append(ids, ids[len(ids)-1], g.rules.lastID+1)...) }
	n, queued := g.rng.IntN(20), sortedItems(g.spool.queues)
	queued = slices.DeleteFunc(queued, func(it spool.Item) bool { return !it.Queue.IsPushed() || g.rng.IntN(3) == 0 })
	switch {
	case n < 3 || len(ids) == 0:
		c := rulebook.Add{By: "op", Reason: "a step", Lifetime: pick(g.rng, 0, time.Hour, 48*time.Hour), Spec: rulebook.Spec{
			Action: pick(g.rng, rulebook.Hold, rulebook.Suspend, rulebook.Suspend, rulebook.Limit, rulebook.Refuse), When: rulebook.Conditions{Account: pick[mail.Login](g.rng, "", "", "carla")}}}
		if c.Spec.Action == rulebook.Limit {
			c.Spec.Rate, c.Spec.Period = 1+g.rng.Int64N(2), limitPeriod
		}
		return proposal{payload: c}
	case n < 4:
		return proposal{payload: rulebook.Extend{ID: pickID(), By: "op", Lifetime: pick(g.rng, 0, time.Hour)}}
	case n < 6:
		return proposal{payload: rulebook.Remove{ID: pickID(), By: "op"}}
	case n < 8:
		return proposal{payload: rulebook.Advance{ID: pickID(), To: pick(g.rng, rulebook.StageApplied, rulebook.StageEnded, rulebook.StageDeleted)}}
	case n < 9:
		return proposal{payload: rulebook.CountRejections{Counts: []rulebook.RejectionCount{{ID: pickID(), Count: 2}}}}
	case n < 11:
		return proposal{payload: rulebook.HoldQueued{ID: pickID(), Items: queued}}
	case n < 14:
		return proposal{payload: rulebook.ReleaseSuspended{ID: pickID(), Items: queued}}
	}
	enqueue, body := g.spoolGen.newEnqueue()
	enqueue.SettlesDSN = nil
	c := machine.EnqueueWithRules{Message: machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: spool.EnqueueFiltered{Enqueue: enqueue}}}}
	for _, id := range append(ids, g.rules.lastID+1) {
		if g.rng.IntN(3) > 0 {
			c.Matches = append(c.Matches, rulebook.Match{ID: id, Targets: []int{0, g.rng.IntN(3)}})
		}
	}
	return proposal{c, body}
}

// activeRule returns the rule with the given ID, or nil if it has ended or does not exist.
func (m *ruleModel) activeRule(id rulebook.ID) *rulebook.Rule {
	if r := m.byID[id]; r != nil && r.Stage < rulebook.StageEnded && (r.Until == 0 || r.Until > m.now) {
		return r
	}
	return nil
}

func (m *ruleModel) expiry(lifetime time.Duration) mail.Time {
	if lifetime == 0 {
		return 0
	}
	return m.now.Add(lifetime)
}

// requireActive returns the active rule to which an operator's command refers. If there is none, it checks that the
// command failed, and returns nil.
func (m *ruleModel) requireActive(id rulebook.ID, err error) *rulebook.Rule {
	if m.byID[id] == nil {
		expectErr(err, true, mail.NotFound)
		return nil
	}
	expectErr(err, m.activeRule(id) == nil, mail.Conflict)
	return m.activeRule(id)
}

func (m *screeningModel) apply(index uint64, p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case rulebook.Add:
		m.rules.addRule(c, r)
	case rulebook.Extend:
		if rule := m.rules.requireActive(c.ID, r.Err); rule != nil {
			rule.Until = m.rules.expiry(c.Lifetime)
		}
	case rulebook.Remove:
		if rule := m.rules.requireActive(c.ID, r.Err); rule != nil {
			rule.Stage, rule.Until = rulebook.StageEnded, m.now
		}
	case rulebook.Advance:
		m.rules.advanceRule(c, r.Err)
	case rulebook.CountRejections:
		expectErr(r.Err, false, 0)
	case rulebook.HoldQueued:
		rule := m.rules.activeRule(c.ID)
		act := spool.Act{Action: spool.ActHold, Items: m.filterItems(c.Items, func(msg *message) bool { return rule != nil && msg.canBeHeldBy(rule) })}
		m.spool.act(act, mustResult[spool.ActResult](r), false)
		for _, it := range act.Items {
			if !slices.Contains(mustResult[spool.ActResult](r).Busy, it) {
				m.spool.queues[it].holdByRule(rule)
			}
		}
	case rulebook.ReleaseSuspended: // must not release the mail of a hold rule or of an active suspend rule
		rule := m.rules.byID[c.ID]
		suspensionEnded := rule != nil && rule.Stage == rulebook.StageEnded && rule.Spec.Action == rulebook.Suspend
		act := spool.Act{Action: spool.ActRelease, Items: m.filterItems(c.Items, func(msg *message) bool { return suspensionEnded && msg.held && msg.rule == c.ID })}
		m.spool.extendReleased(spool.Release(act))
		m.spool.act(act, mustResult[spool.ActResult](r), false)
	case machine.EnqueueWithRules:
		m.enqueueWithRules(index, c, p.body, r)
	}
}

func (m *screeningModel) filterItems(items []spool.Item, match func(*message) bool) []spool.Item {
	return slices.DeleteFunc(slices.Clone(items), func(it spool.Item) bool { return m.spool.queues[it] == nil || !match(m.spool.queues[it]) })
}

func (m *message) canBeHeldBy(r *rulebook.Rule) bool {
	if r.Spec.Action == rulebook.Hold {
		return !m.held || m.suspended
	}
	return r.Spec.Action == rulebook.Suspend && !m.held
}

func (m *message) holdByRule(r *rulebook.Rule) {
	m.held, m.rule, m.suspended = true, r.ID, r.Spec.Action == rulebook.Suspend
}

func (m *ruleModel) addRule(c rulebook.Add, r machine.Reply) {
	if _, exists := m.accounts[c.Spec.When.Account]; c.Spec.When.Account != "" && !exists {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	for id, rule := range m.byID {
		if rule.Spec == c.Spec && m.activeRule(id) != nil {
			expectErr(r.Err, true, mail.Exists)
			return
		}
	}
	m.lastID++
	rule := &rulebook.Rule{ID: m.lastID, Spec: c.Spec, By: c.By, Reason: c.Reason, At: m.now, Until: m.expiry(c.Lifetime)}
	if !c.Spec.Action.HoldsMail() {
		rule.Stage = rulebook.StageApplied
	}
	if m.byID[rule.ID] = rule; mustResult[rulebook.Rule](r) != *rule {
		fail(0, "a new rule is %+v; expected %+v", r.Value, *rule)
	}
}

func (m *ruleModel) advanceRule(c rulebook.Advance, err error) {
	rule := m.byID[c.ID]
	if rule == nil {
		expectErr(err, true, mail.NotFound)
		return
	}
	allowed := map[rulebook.Stage]bool{rulebook.StageApplied: true, rulebook.StageEnded: m.activeRule(c.ID) == nil, rulebook.StageDeleted: rule.Stage == rulebook.StageEnded}
	if expectErr(err, !allowed[c.To] || c.To <= rule.Stage, mail.Conflict); err != nil {
		return
	}
	if rule.Reopened {
		rule.Reopened = false
		return
	}
	if rule.Stage = c.To; c.To == rulebook.StageDeleted {
		delete(m.byID, c.ID)
	}
}

// enqueueWithRules applies the matched rules to a new message. It checks that no rate limit admits more than its
// rate, or defers mail for much longer than its period.
func (m *screeningModel) enqueueWithRules(index uint64, c machine.EnqueueWithRules, body []byte, r machine.Reply) {
	e := &c.Message.Relayed.Message.Enqueue
	var limits []rulebook.ID
	for _, match := range c.Matches {
		rule := m.rules.activeRule(match.ID)
		if rule == nil || rule.Spec.Action != rulebook.Limit {
			continue
		}
		slot := func(at mail.Time) int64 { return int64(at) / (limitPeriod / 30).Microseconds() }
		recent := slices.DeleteFunc(slices.Clone(m.rules.admitted[rule.ID]), func(at mail.Time) bool { return slot(at) < slot(m.now)-30 })
		if limits = append(limits, rule.ID); int64(len(recent)) >= rule.Spec.Rate {
			m.spool.expectOverLimit(e, 451, r)
			return
		}
	}
	m.limits.enqueueRelayed(index, c.Message.Relayed, body, r)
	out, _ := r.Value.(spool.EnqueueResult)
	if out.ID == 0 {
		return
	}
	for _, id := range limits {
		m.rules.admitted[id] = append(m.rules.admitted[id], m.now)
	}
	for _, match := range c.Matches {
		for i, t := range e.Targets {
			it := spool.Item{Queue: t.Queue, ID: out.ID}
			rule := m.rules.activeRule(match.ID)
			msg := cmp.Or(m.spool.queues[it], m.spool.trash[it]) // a copy that exceeds the quota keeps its hold in the trash
			if rule != nil && msg != nil && slices.Contains(match.Targets, i) && msg.canBeHeldBy(rule) && (t.Queue.IsPushed() || rule.Spec.Action == rulebook.Hold) {
				msg.holdByRule(rule)
			}
		}
	}
}

// removeAccount ends the rules of a removed account without releasing their mail.
func (m *ruleModel) removeAccount(login mail.Login) {
	for id, rule := range m.byID {
		if m.membership.minProtocol() < 13 || rule.Spec.When.Account != login || m.activeRule(id) == nil {
			continue
		}
		if rule.Stage, rule.Until = rulebook.StageEnded, m.now; rule.Spec.Action == rulebook.Suspend {
			rule.Spec.Action = rulebook.Hold
		}
	}
}

// checkRules compares the stored rules, and the messages that each holds, with the model.
func (m *screeningModel) checkRules(node *replica) {
	reader := rulebook.Reader{R: node.store}
	all, damaged, err := reader.Rules()
	must(damaged)
	if len(all) != len(m.rules.byID) || slices.ContainsFunc(all, func(r rulebook.Rule) bool { return m.rules.byID[r.ID] == nil || *m.rules.byID[r.ID] != r }) {
		fail(0, "the rules are %+v; there must be %d, and others", all, len(m.rules.byID))
	}
	heldBy := map[spool.Item]rulebook.ID{}
	for id, it := range reader.HeldMessages("", &err) {
		heldBy[it] = id
	}
	must(err)
	for it, msg := range m.spool.queues {
		if msg.held && heldBy[it] != msg.rule || !msg.held && heldBy[it] != 0 {
			fail(0, "%v is kept by rule %d; the model says held %v, by %d", it, heldBy[it], msg.held, msg.rule)
		}
	}
}
