package staff

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// confirmationPage is the template data of a page that asks for confirmation of an action that is not easily
// undone.
type confirmationPage struct {
	web.Frame
	Heading        string
	Effects        []string // consequences of the action
	Undo           string   // how to undo the action; empty if that is impossible
	Action         string   // URL to which the form is posted
	Hidden         [][2]string
	Reason         string // label of the reason field; empty if the action takes no reason
	ReasonRequired bool
	Label          string // label of the submit button
	Danger         bool
	Pauses         bool // the action pauses mail, so the page refers to the comparison of the ways to do that
	Back           string
	Fields         web.Fields

	Obstacles []obstacle // what prevents the action
	Customer  mail.Login // if set, the form asks for a sender to add to this customer's allowlist
}

// obstacle is a reason why a customer cannot be removed, with links to the pages that resolve it.
type obstacle struct {
	wire.RemovalObstacle
	Fixes []fixButton
}

// renderConfirmation renders a confirmation page. A non-nil err is shown as the error of the submitted form.
func renderConfirmation(req *web.Request, p *confirmationPage, err error) error {
	p.Title = p.Heading
	if p.Fields = req.PostedFields(); err == nil {
		return req.Render("confirm-form", p)
	}
	return req.RenderFormError("confirm-form", p, &p.Fields, err)
}

// reasonField returns the posted reason for the audit log. It returns an error if a required reason is missing.
func reasonField(req *web.Request, required bool) (string, error) {
	reason := req.Form("reason")
	if required && reason == "" {
		return "", mail.Fail(mail.Invalid, "enter a reason for the audit log")
	}
	return reason, nil
}
