package staff

import (
	"net/url"
	"slices"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Who gets in as a customer: passwords, log-ins, a second factor, a partner.
func accessPages(s *web.Site) {
	s.HandleStaff("GET /customers/{login}/access", accessPage)
	s.HandleOperatorForm("/customers/{login}/password", nil, setPassword)
	s.HandleOperatorForm("/customers/{login}/password/remove", removePasswordPage, removePassword)
	s.HandleOperatorForm("/customers/{login}/sessions/end", nil, endHisSessions)
	s.HandleOperatorForm("/customers/{login}/factor", noFactorPage, dropFactor)
	s.HandleOperatorForm("/customers/{login}/partner", nil, setPartner)
	s.HandleStaff("GET /customers/{login}/forwards", forwardsPage)
	s.HandleOperatorForm("/customers/{login}/forwards/set", nil, putForward)
	s.HandleOperatorForm("/customers/{login}/forwards/remove", removeForwardPage, removeForward)
}

type accessPageData struct {
	web.Frame
	Login     mail.Login
	Passwords []wire.PasswordInfo
	Sessions  []wire.SessionInfo
	Partners  []string
	Partner   string
	Factor    bool
	Fields    web.Fields
	Made      *wire.NewPassword // a password that was made up: it is shown this once
}

func newAccess(v *web.Request) (*accessPageData, error) {
	a, err := loadAccount(v)
	if err != nil {
		return nil, err
	}
	p := &accessPageData{Frame: web.Frame{Title: "Login and security for " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: web.NewFields(), Partner: a.Partner, Factor: a.Factor}
	if p.Passwords, _, err = web.Collect(v.API.Passwords(v.Ctx, a.Login), 200); err != nil {
		return nil, err
	}
	if p.Sessions, _, err = web.Collect(v.API.Sessions(v.Ctx, "account/"+string(a.Login)), 50); err != nil {
		return nil, err
	}
	people, _, err := web.Collect(v.API.People(v.Ctx, client.Page{}), 1000)
	for _, one := range people {
		if one.Role == "partner" {
			p.Partners = append(p.Partners, one.Name)
		}
	}
	return p, err
}

func accessPage(v *web.Request) error {
	p, err := newAccess(v)
	if err != nil {
		return err
	}
	return v.Render("access", p)
}

// setPassword shows a password that was made up on the page that answers the form, and nowhere else:
// behind a redirect it would have to be kept.
func setPassword(v *web.Request) error {
	login, server := mail.Login(v.HTTP.PathValue("login")), v.Form("server")
	made, err := v.API.SetPassword(v.Ctx, login, server, wire.SetPassword{Password: v.HTTP.PostFormValue("password"), Scram: v.Form("scram") != "", ATRN: v.Form("for") == "atrn"})
	p, perr := newAccess(v)
	if perr != nil {
		return perr
	}
	if p.Fields = v.PostedFields(); err != nil {
		p.Fields.Values.Del("password")
		return v.RenderFormError("access", p, &p.Fields, err, "server", "server", "password", "password")
	}
	p.Fields = web.NewFields()
	if made.Secret == "" {
		return v.RedirectWithNote(customerPath(login)+"/access", web.Note{Kind: "ok", Text: "Password changed for " + made.Name + "."})
	}
	p.Made = &made
	return v.Render("access", p)
}

func askPassword(v *web.Request, wrong error) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	p := &surePage{Frame: web.Frame{Current: "customers"}, Head: "Remove the password for " + string(login) + "?", To: customerPath(login) + "/password/remove", Back: customerPath(login) + "/access",
		What: []string{"The customer can no longer use this password to log in to the portal or send mail.", "Inbound mail is not affected."}, Undo: "The password cannot be restored, but you can set a new one.", Word: "Remove", Danger: true}
	if v.HTTP.FormValue("for") == "atrn" {
		p.Head, p.What = "Remove the ATRN secret?", []string{"The customer’s server can no longer fetch mail with ATRN. The mail stays queued."}
		p.Hidden = [][2]string{{"for", "atrn"}}
	}
	return askConfirmation(v, p, wrong)
}

func removePasswordPage(v *web.Request) error { return askPassword(v, nil) }

func removePassword(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.RemovePassword(v.Ctx, login, v.Form("for") == "atrn"); err != nil {
		return askPassword(v, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/access", web.Note{Kind: "ok", Text: "Password removed."})
}

func endHisSessions(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	who := "account/" + string(login)
	id := v.Form("id")
	if id != "" { // of this customer alone, whatever the form says
		his, _, err := web.Collect(v.API.Sessions(v.Ctx, who), 1000)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(his, func(s wire.SessionInfo) bool { return s.ID == id }) {
			return mail.Fail(mail.NotFound, "this session has already ended")
		}
		who = ""
	}
	if err := v.API.EndSessions(v.Ctx, id, who); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.RedirectWithNote(customerPath(login)+"/access", web.Note{Kind: "ok", Text: "Session revoked."})
}

func askFactor(v *web.Request, wrong error) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Reset two-factor authentication for " + string(login) + "?", To: customerPath(login) + "/factor", Back: customerPath(login) + "/access",
		What: []string{"Anyone with the password will be able to log in without a code.", "Verify the request first: call the customer back on a number you have on file."}, Undo: "The customer can set up 2FA again in the portal.", Word: "Reset 2FA", Danger: true}, wrong)
}

func noFactorPage(v *web.Request) error { return askFactor(v, nil) }

func dropFactor(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.DropFactor(v.Ctx, "account/"+string(login), v.Form("reason")); err != nil {
		return askFactor(v, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/access", web.Note{Kind: "ok", Text: "Two-factor authentication reset."})
}

func setPartner(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.SetPartner(v.Ctx, login, v.Form("partner")); err != nil {
		p, perr := newAccess(v)
		if perr != nil {
			return perr
		}
		p.Fields = v.PostedFields()
		return v.RenderFormError("access", p, &p.Fields, err, "partner", "partner")
	}
	text := "The customer is not assigned to a partner now."
	if v.Form("partner") != "" {
		text = v.Form("partner") + " now has access to this customer’s portal."
	}
	return v.RedirectWithNote(customerPath(login)+"/access", web.Note{Kind: "ok", Text: text})
}

type forwardsPageData struct {
	web.Frame
	Login    mail.Login
	Forwards []wire.Forward
	Fields   web.Fields
}

const forwardsShown = 1000 // a customer has no more

func newForwards(v *web.Request) (*forwardsPageData, error) {
	a, err := loadAccount(v)
	if err != nil {
		return nil, err
	}
	p := &forwardsPageData{Frame: web.Frame{Title: "Forwarding for " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: web.NewFields()}
	p.Forwards, _, err = web.Collect(v.API.Forwards(v.Ctx, a.Login, client.Page{}), forwardsShown)
	return p, err
}

func forwardsPage(v *web.Request) error {
	p, err := newForwards(v)
	if err != nil {
		return err
	}
	return v.Render("forwards", p)
}

func putForward(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	f := wire.PutForward{Keep: v.Form("keep") != ""}
	for _, to := range words(v.Form("to")) {
		f.To = append(f.To, mail.Address(to))
	}
	if err := v.API.PutForward(v.Ctx, v.Form("from"), f); err != nil {
		p, perr := newForwards(v)
		if perr != nil {
			return perr
		}
		p.Fields = v.PostedFields()
		return v.RenderFormError("forwards", p, &p.Fields, err)
	}
	return v.RedirectWithNote(customerPath(login)+"/forwards", web.Note{Kind: "ok", Text: "Mail for " + v.Form("from") + " is now forwarded to " + v.Form("to") + "."})
}

func askForward(v *web.Request, wrong error) error {
	login, from := mail.Login(v.HTTP.PathValue("login")), v.HTTP.FormValue("from")
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Stop forwarding mail for " + from + "?", To: customerPath(login) + "/forwards/remove", Back: customerPath(login) + "/forwards",
		What: []string{"Mail for this address will be delivered to the customer again."}, Hidden: [][2]string{{"from", from}}, Undo: "Add the forward again.", Word: "Stop forwarding"}, wrong)
}

func removeForwardPage(v *web.Request) error { return askForward(v, nil) }

func removeForward(v *web.Request) error {
	if err := v.API.RemoveForward(v.Ctx, v.Form("from")); err != nil {
		return askForward(v, err)
	}
	return v.RedirectWithNote("/customers/"+url.PathEscape(v.HTTP.PathValue("login"))+"/forwards", web.Note{Kind: "ok", Text: "Forward removed."})
}
