package portal

import (
	"net/url"
	"slices"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Who gets in as a customer: passwords, log-ins, a second factor, a partner.
func (s *Server) accessPages() {
	s.office("GET /customers/{login}/access", accessPage)
	s.change("/customers/{login}/password", nil, setPassword)
	s.change("/customers/{login}/password/remove", removePasswordPage, removePassword)
	s.change("/customers/{login}/sessions/end", nil, endHisSessions)
	s.change("/customers/{login}/factor", noFactorPage, dropFactor)
	s.change("/customers/{login}/partner", nil, setPartner)
	s.office("GET /customers/{login}/forwards", forwardsPage)
	s.change("/customers/{login}/forwards/set", nil, putForward)
	s.change("/customers/{login}/forwards/remove", removeForwardPage, removeForward)
}

type accessPageData struct {
	Frame
	Login     mail.Login
	Passwords []wire.PasswordInfo
	Sessions  []wire.SessionInfo
	Partners  []string
	Partner   string
	Factor    bool
	Fields    Fields
	Made      *wire.NewPassword // a password that was made up: it is shown this once
}

func newAccess(v *visit) (*accessPageData, error) {
	a, err := v.account()
	if err != nil {
		return nil, err
	}
	p := &accessPageData{Frame: Frame{Title: "Login and security for " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: filled(), Partner: a.Partner, Factor: a.Factor}
	if p.Passwords, _, err = all(v.api.Passwords(v.ctx, a.Login), 200); err != nil {
		return nil, err
	}
	if p.Sessions, _, err = all(v.api.Sessions(v.ctx, "account/"+string(a.Login)), 50); err != nil {
		return nil, err
	}
	people, _, err := all(v.api.People(v.ctx, client.Page{}), 1000)
	for _, one := range people {
		if one.Role == "partner" {
			p.Partners = append(p.Partners, one.Name)
		}
	}
	return p, err
}

func accessPage(v *visit) error {
	p, err := newAccess(v)
	if err != nil {
		return err
	}
	return v.show("access", p)
}

// setPassword shows a password that was made up on the page that answers the form, and nowhere else:
// behind a redirect it would have to be kept.
func setPassword(v *visit) error {
	login, server := mail.Login(v.r.PathValue("login")), v.form("server")
	made, err := v.api.SetPassword(v.ctx, login, server, wire.SetPassword{Password: v.r.PostFormValue("password"), Scram: v.form("scram") != "", ATRN: v.form("for") == "atrn"})
	p, perr := newAccess(v)
	if perr != nil {
		return perr
	}
	if p.Fields = v.given(); err != nil {
		p.Fields.Values.Del("password")
		return v.again("access", p, &p.Fields, err, "server", "server", "password", "password")
	}
	p.Fields = filled()
	if made.Secret == "" {
		return v.did(customerPath(login)+"/access", Note{Kind: "ok", Text: "Password changed for " + made.Name + "."})
	}
	p.Made = &made
	return v.show("access", p)
}

func askPassword(v *visit, wrong error) error {
	login := mail.Login(v.r.PathValue("login"))
	p := &surePage{Frame: Frame{Current: "customers"}, Head: "Remove the password for " + string(login) + "?", To: customerPath(login) + "/password/remove", Back: customerPath(login) + "/access",
		What: []string{"The customer can no longer use this password to log in to the portal or send mail.", "Inbound mail is not affected."}, Undo: "The password cannot be restored, but you can set a new one.", Word: "Remove", Danger: true}
	if v.r.FormValue("for") == "atrn" {
		p.Head, p.What = "Remove the ATRN secret?", []string{"The customer’s server can no longer fetch mail with ATRN. The mail stays queued."}
		p.Hidden = [][2]string{{"for", "atrn"}}
	}
	return v.sure(p, wrong)
}

func removePasswordPage(v *visit) error { return askPassword(v, nil) }

func removePassword(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.RemovePassword(v.ctx, login, v.form("for") == "atrn"); err != nil {
		return askPassword(v, err)
	}
	return v.did(customerPath(login)+"/access", Note{Kind: "ok", Text: "Password removed."})
}

func endHisSessions(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	who := "account/" + string(login)
	id := v.form("id")
	if id != "" { // of this customer alone, whatever the form says
		his, _, err := all(v.api.Sessions(v.ctx, who), 1000)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(his, func(s wire.SessionInfo) bool { return s.ID == id }) {
			return mail.Fail(mail.NotFound, "this session has already ended")
		}
		who = ""
	}
	if err := v.api.EndSessions(v.ctx, id, who); err != nil && mail.KindOf(err) != mail.NotFound {
		return err
	}
	return v.did(customerPath(login)+"/access", Note{Kind: "ok", Text: "Session revoked."})
}

func askFactor(v *visit, wrong error) error {
	login := mail.Login(v.r.PathValue("login"))
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: "Reset two-factor authentication for " + string(login) + "?", To: customerPath(login) + "/factor", Back: customerPath(login) + "/access",
		What: []string{"Anyone with the password will be able to log in without a code.", "Verify the request first: call the customer back on a number you have on file."}, Undo: "The customer can set up 2FA again in the portal.", Word: "Reset 2FA", Danger: true}, wrong)
}

func noFactorPage(v *visit) error { return askFactor(v, nil) }

func dropFactor(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.DropFactor(v.ctx, "account/"+string(login), v.form("reason")); err != nil {
		return askFactor(v, err)
	}
	return v.did(customerPath(login)+"/access", Note{Kind: "ok", Text: "Two-factor authentication reset."})
}

func setPartner(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.SetPartner(v.ctx, login, v.form("partner")); err != nil {
		p, perr := newAccess(v)
		if perr != nil {
			return perr
		}
		p.Fields = v.given()
		return v.again("access", p, &p.Fields, err, "partner", "partner")
	}
	text := "The customer is not assigned to a partner now."
	if v.form("partner") != "" {
		text = v.form("partner") + " now has access to this customer’s portal."
	}
	return v.did(customerPath(login)+"/access", Note{Kind: "ok", Text: text})
}

type forwardsPageData struct {
	Frame
	Login    mail.Login
	Forwards []wire.Forward
	Fields   Fields
}

const forwardsShown = 1000 // a customer has no more

func newForwards(v *visit) (*forwardsPageData, error) {
	a, err := v.account()
	if err != nil {
		return nil, err
	}
	p := &forwardsPageData{Frame: Frame{Title: "Forwarding for " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: filled()}
	p.Forwards, _, err = all(v.api.Forwards(v.ctx, a.Login, client.Page{}), forwardsShown)
	return p, err
}

func forwardsPage(v *visit) error {
	p, err := newForwards(v)
	if err != nil {
		return err
	}
	return v.show("forwards", p)
}

func putForward(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	f := wire.PutForward{Keep: v.form("keep") != ""}
	for _, to := range words(v.form("to")) {
		f.To = append(f.To, mail.Address(to))
	}
	if err := v.api.PutForward(v.ctx, v.form("from"), f); err != nil {
		p, perr := newForwards(v)
		if perr != nil {
			return perr
		}
		p.Fields = v.given()
		return v.again("forwards", p, &p.Fields, err)
	}
	return v.did(customerPath(login)+"/forwards", Note{Kind: "ok", Text: "Mail for " + v.form("from") + " is now forwarded to " + v.form("to") + "."})
}

func askForward(v *visit, wrong error) error {
	login, from := mail.Login(v.r.PathValue("login")), v.r.FormValue("from")
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: "Stop forwarding mail for " + from + "?", To: customerPath(login) + "/forwards/remove", Back: customerPath(login) + "/forwards",
		What: []string{"Mail for this address will be delivered to the customer again."}, Hidden: [][2]string{{"from", from}}, Undo: "Add the forward again.", Word: "Stop forwarding"}, wrong)
}

func removeForwardPage(v *visit) error { return askForward(v, nil) }

func removeForward(v *visit) error {
	if err := v.api.RemoveForward(v.ctx, v.form("from")); err != nil {
		return askForward(v, err)
	}
	return v.did("/customers/"+url.PathEscape(v.r.PathValue("login"))+"/forwards", Note{Kind: "ok", Text: "Forward removed."})
}
