package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Operators make rules. Which mail these match is not the machine's business.

// book is the rules of a model.
type book struct {
	*baseModel
	club *club

	last   rulebook.ID
	rules  map[rulebook.ID]*rulebook.Rule
	passed map[rulebook.ID][]mail.Time // what limits have let pass
}

func newBook(base *baseModel, club *club) *book {
	return &book{
		baseModel: base,
		club:      club,
		rules:     map[rulebook.ID]*rulebook.Rule{},
		passed:    map[rulebook.ID][]mail.Time{},
	}
}

const limitPeriod = 5 * time.Hour

func (t *town) rule() {
	if t.upgraded() {
		t.submit(t.ruleGen.ruling())
		if t.rng.IntN(2) == 0 {
			t.submit(t.ruleGen.screened())
		}
	}
}

// ruleGenerator generates commands for rules and mirrors, and for the mail that they apply to.
type ruleGenerator struct {
	*environment
	book     *book
	spool    *spoolModel
	mirrors  *reflections
	spoolGen *spoolGenerator
}

// ruling is a step in the life of a rule, mostly of one that is there.
func (g *ruleGenerator) ruling() proposal {
	ids := slices.Sorted(maps.Keys(g.book.rules))
	some := func() rulebook.ID { return pick(g.rng, append(ids, ids[len(ids)-1], g.book.last+1)...) }
	n, queued := g.rng.IntN(20), items(g.spool.queues)
	queued = slices.DeleteFunc(queued, func(it spool.Item) bool { return !it.Queue.IsPushed() || g.rng.IntN(3) == 0 })
	switch {
	case n < 3 || len(ids) == 0:
		c := rulebook.Add{By: "op", Reason: "a step", Lifetime: pick(g.rng, 0, time.Hour, 48*time.Hour), Spec: rulebook.Spec{
			Action: pick(g.rng, rulebook.Hold, rulebook.Suspend, rulebook.Suspend, rulebook.Limit, rulebook.Refuse), When: rulebook.Conditions{Account: pick[mail.Login](g.rng, "", "", "carla")}}}
		if c.Spec.Action == rulebook.Limit {
			c.Spec.Rate, c.Spec.Period = 1+g.rng.Int64N(2), limitPeriod
		}
		return proposal{fields: c}
	case n < 4:
		return proposal{fields: rulebook.Extend{ID: some(), By: "op", Lifetime: pick(g.rng, 0, time.Hour)}}
	case n < 6:
		return proposal{fields: rulebook.Remove{ID: some(), By: "op"}}
	case n < 8:
		return proposal{fields: rulebook.Advance{ID: some(), To: pick(g.rng, rulebook.StageApplied, rulebook.StageEnded, rulebook.StageDeleted)}}
	case n < 9:
		return proposal{fields: rulebook.CountRejections{Counts: []rulebook.RejectionCount{{ID: some(), Count: 2}}}}
	case n < 11:
		return proposal{fields: rulebook.HoldQueued{ID: some(), Items: queued}}
	case n < 14:
		return proposal{fields: rulebook.ReleaseSuspended{ID: some(), Items: queued}}
	}
	letter, body := g.spoolGen.write()
	letter.SettlesDSN = nil
	c := machine.EnqueueWithRules{Message: machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: spool.EnqueueFiltered{Enqueue: letter}}}}
	for _, id := range append(ids, g.book.last+1) {
		if g.rng.IntN(3) > 0 {
			c.Marks = append(c.Marks, rulebook.Match{ID: id, Targets: []int{0, g.rng.IntN(3)}})
		}
	}
	return proposal{c, body}
}

// ruleInForce is nil where a rule has ended, or there is none.
func (m *book) ruleInForce(id rulebook.ID) *rulebook.Rule {
	if r := m.rules[id]; r != nil && r.Stage < rulebook.StageEnded && (r.Until == 0 || r.Until > m.now) {
		return r
	}
	return nil
}

func (m *book) endOf(life time.Duration) mail.Time {
	if life == 0 {
		return 0
	}
	return m.now.Add(life)
}

// changeable is the rule that an operator's command is about; without one, it must have been refused.
func (m *book) changeable(id rulebook.ID, err error) *rulebook.Rule {
	if m.rules[id] == nil {
		want(err, true, mail.NotFound)
		return nil
	}
	want(err, m.ruleInForce(id) == nil, mail.Conflict)
	return m.ruleInForce(id)
}

func (m *screeningModel) ruled(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case rulebook.Add:
		m.book.addRule(c, r)
	case rulebook.Extend:
		if rule := m.book.changeable(c.ID, r.Err); rule != nil {
			rule.Until = m.book.endOf(c.Lifetime)
		}
	case rulebook.Remove:
		if rule := m.book.changeable(c.ID, r.Err); rule != nil {
			rule.Stage, rule.Until = rulebook.StageEnded, m.now
		}
	case rulebook.Advance:
		m.book.advanceRule(c, r.Err)
	case rulebook.CountRejections:
		want(r.Err, false, 0)
	case rulebook.HoldQueued:
		rule := m.book.ruleInForce(c.ID)
		act := spool.Act{Action: spool.ActHold, Items: m.those(c.Items, func(msg *message) bool { return rule != nil && msg.takenBy(rule) })}
		m.spool.act(act, answer[spool.ActResult](r), false)
		for _, it := range act.Items {
			if !m.spool.live(it.Queue) {
				m.spool.queues[it].keptBy(rule)
			}
		}
	case rulebook.ReleaseSuspended: // nothing goes that a rule holds, or that one in force suspends
		rule := m.book.rules[c.ID]
		over := rule != nil && rule.Stage == rulebook.StageEnded && rule.Spec.Action == rulebook.Suspend
		act := spool.Act{Action: spool.ActRelease, Items: m.those(c.Items, func(msg *message) bool { return over && msg.held && msg.rule == c.ID })}
		m.spool.lasts(spool.Release(act))
		m.spool.act(act, answer[spool.ActResult](r), false)
	case machine.EnqueueWithRules:
		m.ruledLetter(index, c, p.beside, r)
	}
}

func (m *screeningModel) those(items []spool.Item, such func(*message) bool) []spool.Item {
	return slices.DeleteFunc(slices.Clone(items), func(it spool.Item) bool { return m.spool.queues[it] == nil || !such(m.spool.queues[it]) })
}

func (m *message) takenBy(r *rulebook.Rule) bool {
	return r.Spec.Action == rulebook.Suspend && !m.held || r.Spec.Action == rulebook.Hold && (!m.held || m.rule != 0 && m.suspended)
}

func (m *message) keptBy(r *rulebook.Rule) {
	m.held, m.rule, m.suspended = true, r.ID, r.Spec.Action == rulebook.Suspend
}

func (m *book) addRule(c rulebook.Add, r machine.Reply) {
	if _, there := m.accounts[c.Spec.When.Account]; c.Spec.When.Account != "" && !there {
		want(r.Err, true, mail.NotFound)
		return
	}
	for id, rule := range m.rules {
		if rule.Spec == c.Spec && m.ruleInForce(id) != nil {
			want(r.Err, true, mail.Exists)
			return
		}
	}
	m.last++
	rule := &rulebook.Rule{ID: m.last, Spec: c.Spec, By: c.By, Reason: c.Reason, At: m.now, Until: m.endOf(c.Lifetime)}
	if !c.Spec.Action.HoldsMail() {
		rule.Stage = rulebook.StageApplied
	}
	if m.rules[rule.ID] = rule; answer[rulebook.Rule](r) != *rule {
		fail(0, "a new rule is %+v; expected %+v", r.Value, *rule)
	}
}

func (m *book) advanceRule(c rulebook.Advance, err error) {
	rule := m.rules[c.ID]
	if rule == nil {
		want(err, true, mail.NotFound)
		return
	}
	may := map[rulebook.Stage]bool{rulebook.StageApplied: true, rulebook.StageEnded: m.ruleInForce(c.ID) == nil, rulebook.StageDeleted: rule.Stage == rulebook.StageEnded}
	if want(err, !may[c.To] || c.To <= rule.Stage, mail.Conflict); err != nil {
		return
	}
	if rule.Reopened {
		rule.Reopened = false
		return
	}
	if rule.Stage = c.To; c.To == rulebook.StageDeleted {
		delete(m.rules, c.ID)
	}
}

// ruledLetter: no limit lets more pass than it says, and none puts mail off for much longer than its period.
func (m *screeningModel) ruledLetter(index uint64, c machine.EnqueueWithRules, body []byte, r machine.Reply) {
	e := &c.Message.Relayed.Message.Enqueue
	var limits []rulebook.ID
	for _, mark := range c.Marks {
		rule := m.book.ruleInForce(mark.ID)
		if rule == nil || rule.Spec.Action != rulebook.Limit {
			continue
		}
		slot := func(at mail.Time) int64 { return int64(at) / (limitPeriod / 30).Microseconds() }
		lately := slices.DeleteFunc(slices.Clone(m.book.passed[rule.ID]), func(at mail.Time) bool { return slot(at) < slot(m.now)-30 })
		if limits = append(limits, rule.ID); int64(len(lately)) >= rule.Spec.Rate {
			m.spool.turnedAway(e, 451, r)
			return
		}
	}
	m.limits.carry(index, c.Message.Relayed, body, r)
	out, _ := r.Value.(spool.EnqueueResult)
	if out.ID == 0 {
		return
	}
	for _, id := range limits {
		m.book.passed[id] = append(m.book.passed[id], m.now)
	}
	for _, mark := range c.Marks {
		for i, t := range e.Targets {
			rule, msg := m.book.ruleInForce(mark.ID), m.spool.queues[spool.Item{Queue: t.Queue, ID: out.ID}]
			if rule != nil && msg != nil && slices.Contains(mark.Targets, i) && msg.takenBy(rule) && (t.Queue.IsPushed() || rule.Spec.Action == rulebook.Hold) {
				msg.keptBy(rule)
			}
		}
	}
}

// leaveRules: an account's rules end with it, and let nothing go.
func (m *book) leaveRules(login mail.Login) {
	for id, rule := range m.rules {
		if m.club.oldest() < 13 || rule.Spec.When.Account != login || m.ruleInForce(id) == nil {
			continue
		}
		if rule.Stage, rule.Until = rulebook.StageEnded, m.now; rule.Spec.Action == rulebook.Suspend {
			rule.Spec.Action = rulebook.Hold
		}
	}
}

// checkRules: the rows have these rules, and each keeps the mail that it must.
func (m *screeningModel) checkRules(node *replica) {
	rows := rulebook.Reader{R: node.store}
	all, damaged, err := rows.Rules()
	must(damaged)
	if len(all) != len(m.book.rules) || slices.ContainsFunc(all, func(r rulebook.Rule) bool { return m.book.rules[r.ID] == nil || *m.book.rules[r.ID] != r }) {
		fail(0, "the rules are %+v; there must be %d, and others", all, len(m.book.rules))
	}
	kept := map[spool.Item]rulebook.ID{}
	for id, it := range rows.HeldMessages("", &err) {
		kept[it] = id
	}
	must(err)
	for it, msg := range m.spool.queues {
		if msg.held && kept[it] != msg.rule || !msg.held && kept[it] != 0 {
			fail(0, "%v is kept by rule %d; the model says held %v, by %d", it, kept[it], msg.held, msg.rule)
		}
	}
}
