package diagnose

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/filtering"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// ruleFinding describes a rule and the number of the account's messages that it holds. code is "rule" or "out-rule".
// Customers are not shown the rule's conditions, author or reason.
func ruleFinding(code string, r *rulebook.Rule, held int64, now mail.Time, forCustomer bool) finding.Finding {
	terms, remedy := i18n.T("rule-terms", "when", r.Spec.When, "by", r.By, "reason", r.Reason), "remove-rule"
	switch {
	case forCustomer:
		terms, remedy = i18n.T("rule-terms/hidden"), "contact-provider"
	case r.Spec.Action == rulebook.Hold && held > 0:
		remedy = "release-rule"
	}
	state := i18n.T("rule-ended")
	if r.IsActive(now) {
		state = i18n.T("rule-active", "until", i18n.If(r.Until != 0, r.Until.Std().Format(time.RFC3339)))
	}
	args := []any{"id", r.ID, "number", uint64(r.ID), "verb", r.Spec.Verb(), "terms", terms, "state", state, "remedy", i18n.T(remedy), "count", held}
	if held > 0 {
		return finding.Bad(code+"/holding", args...)
	}
	return finding.Warn(code, args...)
}

// ruleChecks returns checks, most severe first, for the rules that hold some of an account's mail and for the
// active rules for which targets returns true.
func (h *ExplainHandler) ruleChecks(code string, held map[rulebook.ID]int64, targets func(*rulebook.Matcher) bool,
	forCustomer bool) (out []finding.Finding, err error) {
	rules, _, err := h.Rules.Rulebook().Rules()
	now := h.Node.Now()
	for _, r := range rules {
		if m, cerr := rulebook.Compile(r); held[r.ID] > 0 || cerr == nil && r.IsActive(now) && targets(m) {
			out = append(out, ruleFinding(code, &r, held[r.ID], now, forCustomer))
		}
	}
	slices.SortStableFunc(out, func(a, b finding.Finding) int { return severity(b.Verdict) - severity(a.Verdict) })
	return out, err
}

// checkRules reports the operator rules that affect an account's inbound mail.
func (e *inboundExplainer) checkRules() ([]finding.Finding, error) {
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
	return e.h.ruleChecks("rule", held, func(m *rulebook.Matcher) bool {
		return slices.ContainsFunc(samples, func(sample rulebook.Mail) bool { return m.TargetsRecipient(&sample) })
	}, e.forCustomer)
}

// checkRules reports the operator rules that affect an account's outbound mail.
func (e *outboundExplainer) checkRules() ([]finding.Finding, error) {
	if e.h.Rules == nil {
		return nil, nil
	}
	return e.h.ruleChecks("out-rule", e.heldByRule, func(m *rulebook.Matcher) bool {
		c := &m.Spec.When
		return (c.Account == e.acct.Login || c.Account == e.acct.Customer()) && c.Direction != rulebook.Received || c.Account == "" && c.Direction == rulebook.Sent
	}, e.caller.Account != "")
}

// checkRules warns about mail that is still held by an ended rule, and about active rules that match all mail.
func (c *healthChecker) checkRules() {
	for i := range c.rules {
		switch r := &c.rules[i]; {
		case r.HasLeftoverHolds():
			text, advice := filtering.DescribeLeftoverHolds(r)
			c.report(wire.TopicRules, "held", wire.Warn, "rules", "R"+text[1:],
				fmt.Sprintf("This mail is not being delivered, and no one is notified. Reason given by %s: %s", r.By, r.Reason), advice)
		case !r.Ended && r.RuleTerms == wire.RuleTerms{Action: r.Action, Way: r.Way, Reply: r.Reply, Permanent: r.Permanent, Rate: r.Rate}:
			c.report(wire.TopicRules, "held", wire.Warn, "rules", fmt.Sprintf("Rule %d is active: %s %s", r.ID, r.Does, r.About), fmt.Sprintf("Reason given by %s: %s", r.By, r.Reason),
				fmt.Sprintf("If the rule is no longer needed: bsmtpd rule remove %d", r.ID))
		}
	}
}
