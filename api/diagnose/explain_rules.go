package diagnose

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/filtering"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxRulesTold bounds the rules that an explanation names.
const maxRulesTold = 5

// ruleCheck tells of a rule, and how much of somebody's mail it keeps. What a rule looks for, who has made it and why
// is not for customers.
func ruleCheck(r *rulebook.Rule, held int64, now mail.Time, customer bool) wire.Check {
	v, text := wire.Warn, fmt.Sprintf("%s (%s %s; added by %s: %s)", r.ID, r.Spec.Verb(), r.Spec.When, r.By, r.Reason)
	advice := fmt.Sprintf("to remove the rule: bsmtpd rule remove %d", r.ID)
	if r.Spec.Action == rulebook.Hold && held > 0 {
		advice = fmt.Sprintf("to release the mail: bsmtpd rule release %d", r.ID)
	}
	if customer {
		text, advice = fmt.Sprintf("provider %s (%s)", r.ID, r.Spec.Verb()), "contact your provider"
	}
	switch {
	case !r.IsActive(now):
		text += " has ended"
	case r.Until == 0:
		text += " is active"
	default:
		text += " is active until " + r.Until.Std().Format(time.RFC3339)
	}
	if held > 0 {
		v, text = wire.Bad, text+" and is holding "+endpoint.Plural(int(held), "message")
	}
	return endpoint.NewCheck("rule", v, advice, "%s", text)
}

// ruleChecks tell of the rules that keep some of somebody's mail, and of those in force that single him out.
func (h *ExplainHandler) ruleChecks(held map[rulebook.ID]int64, singles func(*rulebook.Matcher) bool, customer bool) (out []wire.Check, err error) {
	all, _, err := h.Rules.Rulebook().Rules()
	now := h.Node.Now()
	for _, r := range all {
		if m, cerr := rulebook.Compile(r); held[r.ID] > 0 || cerr == nil && r.IsActive(now) && singles(m) {
			out = append(out, ruleCheck(&r, held[r.ID], now, customer))
		}
	}
	slices.SortStableFunc(out, func(a, b wire.Check) int { return badness(b.Verdict) - badness(a.Verdict) })
	return out[:min(len(out), maxRulesTold)], err
}

// byRules are those about the mail that an account gets.
func (e *explaining) byRules() ([]wire.Check, error) {
	if e.h.Rules == nil {
		return nil, nil
	}
	login := e.acct.Login
	domains, err := e.h.Node.Directory().DomainsOf(login)
	held := map[rulebook.ID]int64{}
	for _, q := range queues.AccountQueues(login) {
		for id := range e.h.Rules.Rulebook().HeldMessages(q, &err) {
			held[id], e.ruled = held[id]+1, true
		}
	}
	if err != nil {
		return nil, err
	}
	his := []rulebook.Mail{{ToAccount: login, Queue: spool.MailboxQueue(login)}}
	for i := range domains {
		d := &domains[i]
		his = append(his, rulebook.Mail{ToAccount: login, To: mail.Address("postmaster@" + d.Name), Queue: spool.InboundQueue(login, !d.IsPushed()), NextHop: directory.RouteOf(e.acct, d).Host})
	}
	return e.h.ruleChecks(held, func(m *rulebook.Matcher) bool {
		return slices.ContainsFunc(his, func(l rulebook.Mail) bool { return m.TargetsRecipient(&l) })
	}, e.customer)
}

// byRules are those about the mail that an account sends.
func (e *outlook) byRules() ([]wire.Check, error) {
	if e.h.Rules == nil {
		return nil, nil
	}
	return e.h.ruleChecks(e.ruled, func(m *rulebook.Matcher) bool {
		c := &m.Spec.When
		return c.Account == e.acct.Login && c.Direction != rulebook.Received || c.Account == "" && c.Direction == rulebook.Sent
	}, e.his != "")
}

// ruled tells of mail that stays held though its rule has ended, and of rules that stop all mail.
func (l *look) ruled() {
	for i := range l.rulebook {
		switch r := &l.rulebook[i]; {
		case r.Forgotten():
			found, advice := filtering.DescribeLeftoverHolds(r)
			l.say("held", wire.Warn, "rules", "R"+found[1:], fmt.Sprintf("This mail is not being delivered, and no one is notified. Reason given by %s: %s", r.By, r.Reason), advice)
		case !r.Ended && r.RuleTerms == wire.RuleTerms{Action: r.Action, Way: r.Way, Reply: r.Reply, Permanent: r.Permanent, Rate: r.Rate}:
			l.say("held", wire.Warn, "rules", fmt.Sprintf("Rule %d is active: %s %s", r.ID, r.Does, r.About), fmt.Sprintf("Reason given by %s: %s", r.By, r.Reason),
				fmt.Sprintf("If the rule is no longer needed: bsmtpd rule remove %d", r.ID))
		}
	}
}
