package staff

import (
	"fmt"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Rules that hold, suspend, refuse or limit. Their list stands on the page of rules.
func rulebookPages(s *web.Site) {
	s.HandleOperatorForm("/rules/new", newRulePage, newRule)
	s.HandleStaff("GET /rules/{rule}", rulePage)
	s.HandleOperatorForm("/rules/{rule}/extend", nil, extendRule)
	s.HandleOperatorForm("/rules/{rule}/end", func(v *web.Request) error { return askEndRule(v, nil) }, endRule)
}

type newRulePageData struct {
	web.Frame
	Fields web.Fields
	Trial  *wire.RuleTrial
	Tried  string // what the trial is of
}

func newRulePage(v *web.Request) error {
	return v.Render("rule-new", &newRulePageData{Frame: web.Frame{Title: "Add rule", Current: "rules"}, Fields: web.NewFields("account", v.Query("account"), "for", "1d")})
}

// newRule makes a rule only as it was shown with its dry run: whoever changes a field sees another one first.
func newRule(v *web.Request) error {
	p := &newRulePageData{Frame: web.Frame{Title: "Add rule", Current: "rules"}, Fields: v.PostedFields()}
	r := wire.NewRule{Reason: v.Form("reason"), For: v.Form("for"), All: v.Form("all") != "", RuleTerms: wire.RuleTerms{Action: v.Form("action"),
		Account: mail.Login(v.Form("account")), Way: v.Form("way"), Domain: v.Form("domain"), Recipient: v.Form("recipient"), Route: v.Form("route"),
		Sender: v.Form("sender"), Client: v.Form("client"), Helo: v.Form("helo"), Subject: v.Form("subject"), Reply: v.Form("reply"), Rate: v.Form("rate")}}
	if r.Action == "reject" {
		r.Action, r.Permanent = "refuse", true
	}
	again := func(err error) error {
		var at []string
		for _, name := range []string{"account", "domain", "recipient", "route", "sender", "client", "helo", "subject", "reply", "rate", "reason"} {
			at = append(at, name, name+":")
		}
		return v.RenderFormError("rule-new", p, &p.Fields, err, at...)
	}
	tried := fmt.Sprintf("%x", fmt.Sprintf("%#v", r.RuleTerms))
	if v.Form("do") == "add" && v.Form("tried") == tried {
		made, err := v.API.AddRule(v.Ctx, r)
		if err != nil {
			p.Tried = tried
			return again(err)
		}
		return v.RedirectWithNote(ruleLink(made.ID), web.Note{Kind: "ok", Text: fmt.Sprintf("Rule %d is active.", made.ID), Undo: ruleLink(made.ID) + "/end", Word: "End rule…"})
	}
	t, err := v.API.TryRule(v.Ctx, r)
	if err != nil {
		return again(err)
	}
	p.Trial, p.Tried = &t, tried
	return v.Render("rule-new", p)
}

func ruleLink(id uint64) string { return fmt.Sprint("/rules/", id) }

func loadRule(v *web.Request) (wire.Rule, error) {
	id, err := strconv.ParseUint(v.HTTP.PathValue("rule"), 10, 64)
	if err != nil {
		return wire.Rule{}, mail.Fail(mail.NotFound, "rule not found")
	}
	return v.API.Rule(v.Ctx, id)
}

type rulePageData struct {
	web.Frame
	Rule wire.Rule
}

func rulePage(v *web.Request) error {
	r, err := loadRule(v)
	if err != nil {
		return err
	}
	return v.Render("rule", &rulePageData{web.Frame{Title: fmt.Sprint("Rule ", r.ID), Current: "rules"}, r})
}

func extendRule(v *web.Request) error {
	r, err := loadRule(v)
	if err == nil {
		_, err = v.API.ExtendRule(v.Ctx, r.ID, v.Form("for"))
	}
	if err != nil {
		return err
	}
	return v.RedirectWithNote(ruleLink(r.ID), web.Note{Kind: "ok", Text: "Rule expiration updated."})
}

func askEndRule(v *web.Request, wrong error) error {
	r, err := loadRule(v)
	if err != nil {
		return err
	}
	p := &surePage{Frame: web.Frame{Current: "rules"}, Head: fmt.Sprintf("End rule %d?", r.ID), To: ruleLink(r.ID) + "/end", Back: ruleLink(r.ID), Reason: "Reason", Word: "End rule",
		What: []string{"Action: " + web.Label("rule", r.Does) + ". Applies to: " + r.About + "."}, Undo: "Create the rule again."}
	switch {
	case r.Held > 0 && r.Action == "hold":
		p.What = append(p.What, "Held mail ("+messages(r.Held)+") stays on hold until you release or remove it.")
	case r.Held > 0:
		p.What = append(p.What, "Delivery of suspended mail ("+messages(r.Held)+") resumes.")
	}
	return askConfirmation(v, p, wrong)
}

func endRule(v *web.Request) error {
	r, err := loadRule(v)
	if err != nil {
		return err
	}
	if r, err = v.API.RemoveRule(v.Ctx, r.ID, v.Form("reason")); err != nil {
		return askEndRule(v, err)
	}
	if r.Action == "hold" && r.Forgotten() {
		return v.RedirectWithNote(ruleLink(r.ID), web.Note{Kind: "look", Text: "The rule has ended. Held mail stays on hold until you release or remove it."})
	}
	return v.RedirectWithNote("/rules", web.Note{Kind: "ok", Text: fmt.Sprintf("Rule %d has ended.", r.ID)})
}
