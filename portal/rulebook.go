package portal

import (
	"fmt"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Rules that hold, suspend, refuse or limit. Their list stands on the page of rules.
func (s *Server) rulebookPages() {
	s.change("/rules/new", newRulePage, newRule)
	s.office("GET /rules/{rule}", rulePage)
	s.change("/rules/{rule}/extend", nil, extendRule)
	s.change("/rules/{rule}/end", func(v *visit) error { return askEndRule(v, nil) }, endRule)
}

type newRulePageData struct {
	Frame
	Fields Fields
	Trial  *wire.RuleTrial
	Tried  string // what the trial is of
}

func newRulePage(v *visit) error {
	return v.show("rule-new", &newRulePageData{Frame: Frame{Title: "Add rule", Current: "rules"}, Fields: filled("account", v.query("account"), "for", "1d")})
}

// newRule makes a rule only as it was shown with its dry run: whoever changes a field sees another one first.
func newRule(v *visit) error {
	p := &newRulePageData{Frame: Frame{Title: "Add rule", Current: "rules"}, Fields: v.given()}
	r := wire.NewRule{Reason: v.form("reason"), For: v.form("for"), All: v.form("all") != "", RuleTerms: wire.RuleTerms{Action: v.form("action"),
		Account: mail.Login(v.form("account")), Way: v.form("way"), Domain: v.form("domain"), Recipient: v.form("recipient"), Route: v.form("route"),
		Sender: v.form("sender"), Client: v.form("client"), Helo: v.form("helo"), Subject: v.form("subject"), Reply: v.form("reply"), Rate: v.form("rate")}}
	if r.Action == "reject" {
		r.Action, r.Permanent = "refuse", true
	}
	again := func(err error) error {
		var at []string
		for _, name := range []string{"account", "domain", "recipient", "route", "sender", "client", "helo", "subject", "reply", "rate", "reason"} {
			at = append(at, name, name+":")
		}
		return v.again("rule-new", p, &p.Fields, err, at...)
	}
	tried := fmt.Sprintf("%x", fmt.Sprintf("%#v", r.RuleTerms))
	if v.form("do") == "add" && v.form("tried") == tried {
		made, err := v.api.AddRule(v.ctx, r)
		if err != nil {
			p.Tried = tried
			return again(err)
		}
		return v.did(ruleLink(made.ID), Note{Kind: "ok", Text: fmt.Sprintf("Rule %d is active.", made.ID), Undo: ruleLink(made.ID) + "/end", Word: "End rule…"})
	}
	t, err := v.api.TryRule(v.ctx, r)
	if err != nil {
		return again(err)
	}
	p.Trial, p.Tried = &t, tried
	return v.show("rule-new", p)
}

func ruleLink(id uint64) string { return fmt.Sprint("/rules/", id) }

func (v *visit) rule() (wire.Rule, error) {
	id, err := strconv.ParseUint(v.r.PathValue("rule"), 10, 64)
	if err != nil {
		return wire.Rule{}, mail.Fail(mail.NotFound, "rule not found")
	}
	return v.api.Rule(v.ctx, id)
}

type rulePageData struct {
	Frame
	Rule wire.Rule
}

func rulePage(v *visit) error {
	r, err := v.rule()
	if err != nil {
		return err
	}
	return v.show("rule", &rulePageData{Frame{Title: fmt.Sprint("Rule ", r.ID), Current: "rules"}, r})
}

func extendRule(v *visit) error {
	r, err := v.rule()
	if err == nil {
		_, err = v.api.ExtendRule(v.ctx, r.ID, v.form("for"))
	}
	if err != nil {
		return err
	}
	return v.did(ruleLink(r.ID), Note{Kind: "ok", Text: "Rule expiration updated."})
}

func askEndRule(v *visit, wrong error) error {
	r, err := v.rule()
	if err != nil {
		return err
	}
	p := &surePage{Frame: Frame{Current: "rules"}, Head: fmt.Sprintf("End rule %d?", r.ID), To: ruleLink(r.ID) + "/end", Back: ruleLink(r.ID), Reason: "Reason", Word: "End rule",
		What: []string{"Action: " + label("rule", r.Does) + ". Applies to: " + r.About + "."}, Undo: "Create the rule again."}
	switch {
	case r.Held > 0 && r.Action == "hold":
		p.What = append(p.What, "Held mail ("+messages(r.Held)+") stays on hold until you release or remove it.")
	case r.Held > 0:
		p.What = append(p.What, "Delivery of suspended mail ("+messages(r.Held)+") resumes.")
	}
	return v.sure(p, wrong)
}

func endRule(v *visit) error {
	r, err := v.rule()
	if err != nil {
		return err
	}
	if r, err = v.api.RemoveRule(v.ctx, r.ID, v.form("reason")); err != nil {
		return askEndRule(v, err)
	}
	if r.Action == "hold" && r.Forgotten() {
		return v.did(ruleLink(r.ID), Note{Kind: "look", Text: "The rule has ended. Held mail stays on hold until you release or remove it."})
	}
	return v.did("/rules", Note{Kind: "ok", Text: fmt.Sprintf("Rule %d has ended.", r.ID)})
}
