package staff

import (
	"fmt"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerOperatorRules registers the staff pages for rules that hold, suspend, reject or rate-limit mail. The
// rules are listed by showRules.
func registerOperatorRules(s *web.Site) {
	s.HandleStaffForm("add-rule", "/rules/new", showAddRule, addRule)
	s.HandleStaff("GET /rules/{rule}", showRule)
	s.HandleStaffForm("extend-rule", "/rules/{rule}/extend", nil, extendRule)
	s.HandleStaffForm("remove-rule", "/rules/{rule}/end", func(req *web.Request) error { return confirmEndRule(req, nil) }, endRule)
}

// addRulePage is the template data of the form that tests and adds a rule.
type addRulePage struct {
	web.Frame
	Fields     web.Fields
	TestResult *wire.RuleTestResult
	TestedRule string // fingerprint of the rule that the dry run tested
}

func showAddRule(req *web.Request) error {
	return req.Render("rule-new", &addRulePage{Title: "Add rule", Current: "rules", Fields: web.NewFields("account", req.Query("account"), "for", "1d")})
}

// addRule adds a rule only after showing its dry run. If the rule's terms have changed since then, it shows a new
// dry run instead.
func addRule(req *web.Request) error {
	p := &addRulePage{Title: "Add rule", Current: "rules", Fields: req.PostedFields()}
	r := wire.NewRule{Reason: req.Form("reason"), For: req.Form("for"), All: req.Form("all") != "", Action: req.Form("action"),
		Account: mail.Login(req.Form("account")), Way: req.Form("way"), Domain: req.Form("domain"), Recipient: req.Form("recipient"), Route: req.Form("route"),
		Sender: req.Form("sender"), Client: req.Form("client"), Helo: req.Form("helo"), Subject: req.Form("subject"), Reply: req.Form("reply"), Rate: req.Form("rate")}
	if r.Action == "reject" {
		r.Action, r.Permanent = "refuse", true
	}
	renderError := func(err error) error {
		return req.RenderFormError("rule-new", p, &p.Fields, err,
			"account", "domain", "recipient", "route", "sender", "client", "helo", "subject", "reply", "rate", "reason")
	}
	fingerprint := fmt.Sprintf("%x", fmt.Sprintf("%#v", r.RuleTerms))
	if req.Form("do") == "add" && req.Form("tried") == fingerprint {
		created, err := req.API.AddRule(req.Ctx, r)
		if err != nil {
			p.TestedRule = fingerprint
			return renderError(err)
		}
		return req.RedirectWithNote(ruleLink(created.ID), web.Note{Kind: "ok", Text: fmt.Sprintf("Rule %d is active.", created.ID), Undo: ruleLink(created.ID) + "/end", UndoLabel: "End rule…"})
	}
	dryRun, err := req.API.TestRule(req.Ctx, r)
	if err != nil {
		return renderError(err)
	}
	p.TestResult, p.TestedRule = &dryRun, fingerprint
	return req.Render("rule-new", p)
}

func ruleLink(id uint64) string { return fmt.Sprint("/rules/", id) }

func loadRule(req *web.Request) (wire.Rule, error) {
	id, err := strconv.ParseUint(req.HTTP.PathValue("rule"), 10, 64)
	if err != nil {
		return wire.Rule{}, mail.Fail(mail.NotFound, "rule not found")
	}
	return req.API.Rule(req.Ctx, id)
}

// rulePage is the template data of a rule's detail page.
type rulePage struct {
	web.Frame
	Rule wire.Rule
}

func showRule(req *web.Request) error {
	r, err := loadRule(req)
	if err != nil {
		return err
	}
	return req.Render("rule", &rulePage{web.Frame{Title: fmt.Sprint("Rule ", r.ID), Current: "rules"}, r})
}

func extendRule(req *web.Request) error {
	r, err := loadRule(req)
	if err == nil {
		_, err = req.API.ExtendRule(req.Ctx, r.ID, req.Form("for"))
	}
	if err != nil {
		return err
	}
	return req.Confirm(ruleLink(r.ID), "Rule expiration updated.")
}

func confirmEndRule(req *web.Request, formErr error) error {
	r, err := loadRule(req)
	if err != nil {
		return err
	}
	p := &confirmationPage{Current: "rules", Heading: fmt.Sprintf("End rule %d?", r.ID), Action: ruleLink(r.ID) + "/end", Back: ruleLink(r.ID), Reason: "Reason", Label: "End rule",
		Effects: []string{"Action: " + web.Label("rule", r.Does) + ". Applies to: " + r.About + "."}, Undo: "Create the rule again."}
	switch {
	case r.Held > 0 && r.Action == "hold":
		p.Effects = append(p.Effects, "Held mail ("+countMessages(r.Held)+") stays on hold until you release or remove it.")
	case r.Held > 0:
		p.Effects = append(p.Effects, "Delivery of suspended mail ("+countMessages(r.Held)+") resumes.")
	}
	return renderConfirmation(req, p, formErr)
}

func endRule(req *web.Request) error {
	r, err := loadRule(req)
	if err != nil {
		return err
	}
	if r, err = req.API.RemoveRule(req.Ctx, r.ID, req.Form("reason")); err != nil {
		return confirmEndRule(req, err)
	}
	if r.Action == "hold" && r.HasLeftoverHolds() {
		return req.Caution(ruleLink(r.ID), "The rule has ended. Held mail stays on hold until you release or remove it.")
	}
	return req.Confirm("/rules", fmt.Sprintf("Rule %d has ended.", r.ID))
}
