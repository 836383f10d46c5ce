package staff

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerAccess registers the staff pages for a customer's passwords, sessions, two-factor authentication, partner
// and forwards.
func registerAccess(s *web.Site) {
	s.HandleStaff("GET /customers/{login}/access", showAccess)
	s.HandleStaffForm("set-password", "/customers/{login}/password", nil, setPassword)
	s.HandleStaffForm("remove-password", "/customers/{login}/password/remove", showRemovePassword, removePassword)
	s.HandleStaffForm("end-sessions", "/customers/{login}/sessions/end", nil, endCustomerSessions)
	s.HandleStaffForm("drop-factor", "/customers/{login}/factor", showReset2FA, reset2FA)
	s.HandleStaffForm("set-partner", "/customers/{login}/partner", nil, setPartner)
	s.HandleStaff("GET /customers/{login}/forwards", showForwards)
	s.HandleStaffForm("put-forward", "/customers/{login}/forwards/set", nil, putForward)
	s.HandleStaffForm("remove-forward", "/customers/{login}/forwards/remove", showRemoveForward, removeForward)
}

// accessPage is the template data of a customer's login and security page.
type accessPage struct {
	web.Frame
	Login     mail.Login
	Passwords []wire.PasswordInfo
	Sessions  []wire.SessionInfo
	Partners  []string
	Partner   string
	HasTOTP   bool
	Fields    web.Fields
	Generated *wire.NewPassword // a generated password, shown only once

	Inbox wire.InboxLinkList // the links that a new password ends
}

func loadAccessPage(req *web.Request) (*accessPage, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	p := &accessPage{Title: "Login and security for " + string(a.Login), Current: "customers", Login: a.Login, Fields: web.NewFields(), Partner: a.Partner, HasTOTP: a.Factor}
	if p.Passwords, err = web.All(req.API.Passwords(req.Ctx, a.Login)); err != nil {
		return nil, err
	}
	if p.Sessions, err = web.All(req.API.Sessions(req.Ctx, "account/"+string(a.Login))); err != nil {
		return nil, err
	}
	p.Inbox, _ = req.API.InboxLinks(req.Ctx, a.Login) // those who cannot list them cannot set a password either
	users, err := web.All(req.API.Users(req.Ctx, client.Page{}))
	for _, user := range users {
		if user.Role == "partner" {
			p.Partners = append(p.Partners, user.Name)
		}
	}
	return p, err
}

func showAccess(req *web.Request) error {
	p, err := loadAccessPage(req)
	if err != nil {
		return err
	}
	return req.Render("account-security", p)
}

// setPassword sets or generates a customer's password. A generated password appears only in the response to the
// form, because it would have to be stored to survive a redirect.
func setPassword(req *web.Request) error {
	login, server := mail.Login(req.HTTP.PathValue("login")), req.Form("server")
	created, err := req.API.SetPassword(req.Ctx, login, server, wire.SetPassword{Password: req.HTTP.PostFormValue("password"), Scram: req.Form("scram") != "", ATRN: req.Form("for") == "atrn"})
	p, perr := loadAccessPage(req)
	if perr != nil {
		return perr
	}
	if p.Fields = req.PostedFields(); err != nil {
		p.Fields.Values.Del("password")
		return req.RenderFormError("account-security", p, &p.Fields, err, "server", "password")
	}
	p.Fields = web.NewFields()
	note := req.SuccessNote("Password changed for "+created.Name+".", created.WarningCodes)
	if created.Warning != "" {
		p.Note = &note
	}
	if created.Secret == "" {
		return req.RedirectWithNote(customerPath(login)+"/access", note)
	}
	p.Generated = &created
	return req.Render("account-security", p)
}

func confirmRemovePassword(req *web.Request, formErr error) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	p := &confirmationPage{Current: "customers", Heading: "Remove the password for " + string(login) + "?", Action: customerPath(login) + "/password/remove", Back: customerPath(login) + "/access",
		Effects: []string{"The customer can no longer use this password to log in to the portal or send mail.", "Inbound mail is not affected."}, Undo: "The password cannot be restored, but you can set a new one.", Label: "Remove", Danger: true}
	if req.HTTP.FormValue("for") == "atrn" {
		p.Heading, p.Effects = "Remove the ATRN secret?", []string{"The customer’s server can no longer fetch mail with ATRN. The mail stays queued."}
		p.Hidden = [][2]string{{"for", "atrn"}}
	}
	return renderConfirmation(req, p, formErr)
}

func showRemovePassword(req *web.Request) error { return confirmRemovePassword(req, nil) }

func removePassword(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	if err := req.API.RemovePassword(req.Ctx, login, req.Form("for") == "atrn"); err != nil {
		return confirmRemovePassword(req, err)
	}
	return req.Confirm(customerPath(login)+"/access", "Password removed.")
}

func endCustomerSessions(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	principal := "account/" + string(login)
	id := req.Form("id")
	if id != "" { // the posted session ID must belong to this customer
		sessions, err := web.All(req.API.Sessions(req.Ctx, principal))
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(sessions, func(s wire.SessionInfo) bool { return s.ID == id }) {
			return mail.Fail(mail.NotFound, "this session has already ended")
		}
		principal = ""
	}
	return req.ConfirmRemoval(customerPath(login)+"/access", "Session revoked.", req.API.EndSessions(req.Ctx, id, principal))
}

func confirmReset2FA(req *web.Request, formErr error) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Reset two-factor authentication for " + string(login) + "?", Action: customerPath(login) + "/factor", Back: customerPath(login) + "/access",
		Effects: []string{"Anyone with the password will be able to log in without a code.", "Verify the request first: call the customer back on a number you have on file."}, Undo: "The customer can set up 2FA again in the portal.", Label: "Reset 2FA", Danger: true}, formErr)
}

func showReset2FA(req *web.Request) error { return confirmReset2FA(req, nil) }

func reset2FA(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	if err := req.API.Reset2FA(req.Ctx, "account/"+string(login), req.Form("reason")); err != nil {
		return confirmReset2FA(req, err)
	}
	return req.Confirm(customerPath(login)+"/access", "Two-factor authentication reset.")
}

func setPartner(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	if err := req.API.SetPartner(req.Ctx, login, req.Form("partner")); err != nil {
		p, perr := loadAccessPage(req)
		if perr != nil {
			return perr
		}
		p.Fields = req.PostedFields()
		return req.RenderFormError("account-security", p, &p.Fields, err, "partner")
	}
	text := "The customer is not assigned to a partner now."
	if req.Form("partner") != "" {
		text = req.Form("partner") + " now has access to this customer’s portal."
	}
	return req.Confirm(customerPath(login)+"/access", text)
}

// forwardsPage is the template data of a customer's list of forwards.
type forwardsPage struct {
	web.Frame
	Login    mail.Login
	Forwards []wire.Forward
	Fields   web.Fields
}

func loadForwardsPage(req *web.Request) (*forwardsPage, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	p := &forwardsPage{Title: "Forwarding for " + string(a.Login), Current: "customers", Login: a.Login}
	p.Fields.Values = req.HTTP.URL.Query() // see the Undo link of putForward
	p.Forwards, err = web.All(req.API.Forwards(req.Ctx, a.Login, client.Page{}))
	return p, err
}

func showForwards(req *web.Request) error {
	p, err := loadForwardsPage(req)
	if err != nil {
		return err
	}
	return req.Render("forwards", p)
}

// putForward adds a forward. It replaces one only if the field "replace" repeats the address.
func putForward(req *web.Request) error {
	p, err := loadForwardsPage(req)
	if err != nil {
		return err
	}
	from, path := req.Form("from"), customerPath(p.Login)+"/forwards"
	f := wire.PutForward{Account: p.Login, Keep: req.Form("keep") != "", UnlessExists: req.Form("replace") != from}
	for _, to := range splitList(req.Form("to")) {
		f.To = append(f.To, mail.Address(to))
	}
	warning, err := req.API.Forward(req.Ctx, from, f)
	if err != nil {
		p.Fields = req.PostedFields()
		if existing, ok := errors.AsType[*mail.FieldError](err); ok && mail.KindOf(err) == mail.Exists {
			p.Fields.Values.Set("from", existing.Value)
			p.Fields.Values.Set("replace", existing.Value)
			return req.RenderStatus("forwards", http.StatusConflict, p)
		}
		return req.RenderFormError("forwards", p, &p.Fields, err)
	}
	note := web.Note{Kind: "ok", Text: "Mail for " + from + " is now forwarded to " + req.Form("to") + "."}
	for _, old := range p.Forwards {
		if string(old.From) == from && old.Kind != wire.ForwardUser {
			q := url.Values{"replace": {from}, "from": {from}, "to": {wire.JoinAddresses(old.To)}, "keep": {strconv.FormatBool(old.Keep)}}
			note.Undo, note.UndoLabel = path+"?"+q.Encode()+"#add", "Undo…"
		}
	}
	return req.RedirectWithNote(path, withWarnings(note, []string{warning}))
}

func confirmRemoveForward(req *web.Request, formErr error) error {
	login, from := mail.Login(req.HTTP.PathValue("login")), req.HTTP.FormValue("from")
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Stop forwarding mail for " + from + "?", Action: customerPath(login) + "/forwards/remove", Back: customerPath(login) + "/forwards",
		Effects: []string{"Mail for this address will go to its mailbox or server. If it has neither, the mail will be rejected."},
		Hidden:  [][2]string{{"from", from}, {"kind", req.HTTP.FormValue("kind")}},
		Undo:    "Add the forward again.", Label: "Stop forwarding"}, formErr)
}

func showRemoveForward(req *web.Request) error { return confirmRemoveForward(req, nil) }

func removeForward(req *web.Request) error {
	if err := req.API.RemoveForwardOfKind(req.Ctx, req.Form("from"), req.Form("kind")); err != nil {
		return confirmRemoveForward(req, err)
	}
	return req.Confirm("/customers/"+url.PathEscape(req.HTTP.PathValue("login"))+"/forwards", "Forward removed.")
}
