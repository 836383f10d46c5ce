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

// ruleCheck returns a check that describes a rule and the number of the account's messages that it holds. Customers
// are not shown the rule's conditions, author or reason.
func ruleCheck(r *rulebook.Rule, held int64, now mail.Time, forCustomer bool) wire.Check {
	v, text := wire.Warn, fmt.Sprintf("%s (%s %s; added by %s: %s)", r.ID, r.Spec.Verb(), r.Spec.When, r.By, r.Reason)
	advice := fmt.Sprintf("to remove the rule: bsmtpd rule remove %d", r.ID)
	if r.Spec.Action == rulebook.Hold && held > 0 {
		advice = fmt.Sprintf("to release the mail: bsmtpd rule release %d", r.ID)
	}
	if forCustomer {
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

// ruleChecks returns checks, most severe first, for the rules that hold some of an account's mail and for the
// active rules for which targets returns true.
func (h *ExplainHandler) ruleChecks(held map[rulebook.ID]int64, targets func(*rulebook.Matcher) bool, forCustomer bool) (out []wire.Check, err error) {
	rules, _, err := h.Rules.Rulebook().Rules()
	now := h.Node.Now()
	for _, r := range rules {
		if m, cerr := rulebook.Compile(r); held[r.ID] > 0 || cerr == nil && r.IsActive(now) && targets(m) {
			out = append(out, ruleCheck(&r, held[r.ID], now, forCustomer))
		}
	}
	slices.SortStableFunc(out, func(a, b wire.Check) int { return severity(b.Verdict) - severity(a.Verdict) })
	return out, err
}

// checkRules reports the operator rules that affect an account's inbound mail.
func (e *inboundExplainer) checkRules() ([]wire.Check, error) {
	if e.h.Rules == nil {
		return nil, nil
	}
	login := e.acct.Login
	domains, err := e.h.Node.Directory().DomainsOf(login)
	held := map[rulebook.ID]int64{}
	for _, q := range queues.AccountQueues(login) {
		for id := range e.h.Rules.Rulebook().HeldMessages(q, &err) {
			held[id], e.heldByRule = held[id]+1, true
		}
	}
	if err != nil {
		return nil, err
	}
	samples := []rulebook.Mail{{ToAccount: login, ToOwner: e.acct.Owner, Queue: spool.MailboxQueue(login)}}
	for i := range domains {
		d := &domains[i]
		samples = append(samples, rulebook.Mail{ToAccount: login, To: mail.Address("postmaster@" + d.Name), Queue: spool.InboundQueue(login, !d.IsPushed()), NextHop: directory.RouteOf(e.acct, d).Host})
	}
	return e.h.ruleChecks(held, func(m *rulebook.Matcher) bool {
		return slices.ContainsFunc(samples, func(sample rulebook.Mail) bool { return m.TargetsRecipient(&sample) })
	}, e.forCustomer)
}

// checkRules reports the operator rules that affect an account's outbound mail.
func (e *outboundExplainer) checkRules() ([]wire.Check, error) {
	if e.h.Rules == nil {
		return nil, nil
	}
	return e.h.ruleChecks(e.heldByRule, func(m *rulebook.Matcher) bool {
		c := &m.Spec.When
		return (c.Account == e.acct.Login || c.Account == e.acct.Customer()) && c.Direction != rulebook.Received || c.Account == "" && c.Direction == rulebook.Sent
	}, e.caller.Account != "")
}

// checkRules warns about mail that is still held by an ended rule, and about active rules that match all mail.
func (c *healthChecker) checkRules() {
	for i := range c.rules {
		switch r := &c.rules[i]; {
		case r.HasLeftoverHolds():
			finding, advice := filtering.DescribeLeftoverHolds(r)
			c.report(wire.TopicRules, "held", wire.Warn, "rules", "R"+finding[1:], fmt.Sprintf("This mail is not being delivered, and no one is notified. Reason given by %s: %s", r.By, r.Reason), advice)
		case !r.Ended && r.RuleTerms == wire.RuleTerms{Action: r.Action, Way: r.Way, Reply: r.Reply, Permanent: r.Permanent, Rate: r.Rate}:
			c.report(wire.TopicRules, "held", wire.Warn, "rules", fmt.Sprintf("Rule %d is active: %s %s", r.ID, r.Does, r.About), fmt.Sprintf("Reason given by %s: %s", r.By, r.Reason),
				fmt.Sprintf("If the rule is no longer needed: bsmtpd rule remove %d", r.ID))
		}
	}
}
