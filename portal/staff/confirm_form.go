package staff

import (
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// confirmationPage asks before something is done that is not undone with a click.
type confirmationPage struct {
	web.Frame
	Heading        string
	Effects        []string // what will happen
	Undo           string   // how it can be taken back; empty: it cannot
	Action         string   // where the form goes
	Hidden         [][2]string
	Reason         string // the question for it; empty: the call takes none
	ReasonRequired bool   // no reason, no deed
	Label          string // of the button
	Danger         bool
	Back           string
	Fields         web.Fields
}

// renderConfirmation shows the page, and once more if err says that something is wrong.
func renderConfirmation(req *web.Request, p *confirmationPage, err error) error {
	p.Title = p.Heading
	if p.Fields = req.PostedFields(); err == nil {
		return req.Render("sure", p)
	}
	return req.RenderFormError("sure", p, &p.Fields, err)
}

// reasonField is why somebody does something. Where one is needed and there is none, the error says so.
func reasonField(req *web.Request, required bool) (string, error) {
	reason := req.Form("reason")
	if required && reason == "" {
		return "", mail.Fail(mail.Invalid, "enter a reason for the audit log")
	}
	return reason, nil
}
