package staff

import (
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// surePage asks before something is done that is not undone with a click.
type surePage struct {
	web.Frame
	Head   string
	What   []string // what will happen
	Undo   string   // how it can be taken back; empty: it cannot
	To     string   // where the form goes
	Hidden [][2]string
	Reason string // the question for it; empty: the call takes none
	Need   bool   // no reason, no deed
	Word   string // of the button
	Danger bool
	Back   string
	Fields web.Fields
}

// askConfirmation shows the page, and once more if err says that something is wrong.
func askConfirmation(v *web.Request, p *surePage, err error) error {
	p.Title = p.Head
	if p.Fields = v.PostedFields(); err == nil {
		return v.Render("sure", p)
	}
	return v.RenderFormError("sure", p, &p.Fields, err)
}

// reasonField is why somebody does something. Where one is needed and there is none, the error says so.
func reasonField(v *web.Request, need bool) (string, error) {
	why := v.Form("reason")
	if need && why == "" {
		return "", mail.Fail(mail.Invalid, "enter a reason for the audit log")
	}
	return why, nil
}
