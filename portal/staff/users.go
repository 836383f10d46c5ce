package staff

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerUsers registers the user management pages. The help desk can view them, but only operators can make
// changes.
func registerUsers(s *web.Site) {
	s.HandleStaff("GET /people", showUsers)
	s.HandleStaff("POST /people/sessions", endSession)
	s.HandleStaffForm("put-person", "/new-user", web.RequireRecentLogin(showAddUser), web.RequireRecentLogin(addUser))
	s.HandleStaff("GET /people/{name}", showUser)
	s.HandleStaffForm("put-person", "/people/{name}/{do}", web.RequireRecentLogin(confirmUserAction), web.RequireRecentLogin(updateUser))
}

// Maximum numbers of rows per page.
const (
	usersPageSize            = 100
	sessionsPageSize         = 100
	partnerCustomersPageSize = 50
)

// usersPage is the template data of the list of staff users and partners.
type usersPage struct {
	web.Frame
	Users    []wire.User
	Next     string // cursor of the next page; empty on the last page
	After    string
	Sessions []wire.SessionInfo // sessions of staff users and partners
	Pager    web.Pager          // of Sessions
	Issuer   string
	Groups   web.SSO
}

func showUsers(req *web.Request) error {
	p := &usersPage{Title: "Users", Current: "users", After: req.Query("after")}
	more := false
	var err error
	if p.Users, more, err = web.Collect(req.API.Users(req.Ctx, client.Page{After: p.After, Limit: usersPageSize + 1}), usersPageSize); err != nil {
		return err
	}
	if more {
		p.Next = p.Users[usersPageSize-1].Name
	}
	sessions := func(yield func(wire.SessionInfo, error) bool) {
		for _, kind := range []string{"person/", "oidc/"} {
			for s, err := range req.API.Sessions(req.Ctx, kind) {
				if !yield(s, err) {
					return
				}
			}
		}
	}
	if p.Sessions, p.Pager, err = web.Paginate(req, "/people", sessions, sessionsPageSize); err != nil {
		return err
	}
	p.Groups = req.Site.Settings().SSO
	p.Issuer = p.Groups.Name
	return req.Render("users", p)
}

func endSession(req *web.Request) error {
	err := req.API.EndSessions(req.Ctx, req.Form("id"), "")
	if err == nil && req.Form("id") == req.Me.Session {
		return req.Redirect("/")
	}
	return req.ConfirmRemoval(web.LocalPath(req.Form("back")), "Session revoked.", err)
}

// addUserPage is the template data of the form that adds a user.
type addUserPage struct {
	web.Frame
	Name, Role, Mail string
	Error, MailError string
}

func showAddUser(req *web.Request) error {
	return req.Render("user-add", &addUserPage{Title: "Add user", Current: "users", Role: "helpdesk"})
}

// newPasswordPage is the template data of the page that shows a generated password. The password is never shown
// again.
type newPasswordPage struct {
	web.Frame
	User     wire.User
	Password string
	URL      string
}

func addUser(req *web.Request) error {
	p := &addUserPage{Title: "Add user", Current: "users", Name: strings.ToLower(req.Form("name")), Role: req.Form("role"), Mail: req.Form("mail")}
	_, err := req.API.User(req.Ctx, p.Name)
	switch kind := mail.KindOf(err); {
	case err == nil && p.Name != "":
		p.Error = "User " + p.Name + " already exists."
	case p.Name == "":
		p.Error = "Enter a username."
	case kind != mail.NotFound:
		return err
	}
	if _, err := mail.ParseAddress(p.Mail); err != nil && p.Mail != "" {
		p.MailError = "Enter a valid email address."
	}
	if p.Error+p.MailError != "" {
		return req.RenderStatus("user-add", http.StatusUnprocessableEntity, p)
	}
	generated, err := req.API.PutUser(req.Ctx, p.Name, wire.PutUser{Role: p.Role, Mail: mail.Address(p.Mail), Generate: true})
	if mail.KindOf(err) == mail.Invalid {
		p.Error = web.Sanitize(err.Error())
		return req.RenderStatus("user-add", http.StatusUnprocessableEntity, p)
	}
	if err != nil {
		return err
	}
	return renderNewPassword(req, generated)
}

func renderNewPassword(req *web.Request, generated wire.NewPassword) error {
	user, err := req.API.User(req.Ctx, generated.Name)
	if err != nil {
		return err
	}
	portalURL := req.Site.Settings().URL
	return req.Render("user-password", &newPasswordPage{Title: user.Name, Current: "users", User: user, Password: generated.Secret, URL: portalURL})
}

// userPage is the template data of a user's detail page.
type userPage struct {
	web.Frame
	User      wire.User
	Sessions  []wire.SessionInfo
	Passkeys  []wire.Passkey
	Customers []mail.Login
	Next      mail.Login // cursor of the next page of customers; empty on the last page
	IsSelf    bool
	Error     string // error from assigning a customer to this partner
	Login     string
}

func showUser(req *web.Request) error { return renderUser(req, http.StatusOK, &userPage{}) }

func renderUser(req *web.Request, status int, p *userPage) (err error) {
	name := req.HTTP.PathValue("name")
	if p.User, err = req.API.User(req.Ctx, name); err != nil {
		return err
	}
	p.Title, p.Current = name, "users"
	p.IsSelf = req.Me.Name == "person/"+name
	if p.Sessions, err = web.All(req.API.Sessions(req.Ctx, "person/"+name)); err != nil {
		return err
	}
	if p.Passkeys, err = web.All(req.API.Passkeys(req.Ctx, "person/"+name)); err != nil {
		return err
	}
	if p.User.Role == "partner" {
		customers, more, err := web.Collect(req.API.Customers(req.Ctx, name, client.Page{After: req.Query("after"), Limit: partnerCustomersPageSize + 1}), partnerCustomersPageSize)
		if err != nil {
			return err
		}
		for _, c := range customers {
			p.Customers = append(p.Customers, c.Login)
		}
		if more {
			p.Next = p.Customers[partnerCustomersPageSize-1]
		}
	}
	return req.RenderStatus("user", status, p)
}

// userActionPage is the template data of the confirmation page for a change to a user.
type userActionPage struct {
	web.Frame
	User      wire.User
	Action    string
	Sessions  int
	Passkeys  int
	Customers int
	More      bool // the partner has more customers than Customers counts
}

func confirmUserAction(req *web.Request) error {
	p := &userActionPage{Title: req.HTTP.PathValue("name"), Current: "users", Action: req.HTTP.PathValue("do")}
	var err error
	if p.User, err = req.API.User(req.Ctx, p.Title); err != nil {
		return err
	}
	switch p.Action {
	case "close", "remove", "password", "factor", "passkeys", "role":
	default:
		return web.NotFound()
	}
	sessions, err := web.All(req.API.Sessions(req.Ctx, "person/"+p.Title))
	if err != nil {
		return err
	}
	passkeys, err := web.All(req.API.Passkeys(req.Ctx, "person/"+p.Title))
	if err != nil {
		return err
	}
	customers, more, err := web.Collect(req.API.Customers(req.Ctx, p.Title, client.Page{Limit: partnerCustomersPageSize + 1}), partnerCustomersPageSize)
	if err != nil {
		return err
	}
	p.Sessions, p.Passkeys, p.Customers, p.More = len(sessions), len(passkeys), len(customers), more
	return req.Render("user-confirm", p)
}

func updateUser(req *web.Request) error {
	name, reason := req.HTTP.PathValue("name"), req.Form("reason")
	returnURL, yes, no := "/people/"+url.PathEscape(name), true, false
	put := wire.PutUser{Reason: reason}
	note := web.Note{Kind: "ok"}
	switch req.HTTP.PathValue("do") {
	case "close":
		put.Closed, note.Text = &yes, "User "+name+" disabled."
	case "open":
		put.Closed, note.Text = &no, "User "+name+" enabled."
	case "role":
		put.Role, note.Text = req.Form("role"), "Role changed. "+name+" must log in again."
	case "password":
		put.Generate = true
	case "remove":
		if err := req.API.RemoveUser(req.Ctx, name, reason); err != nil {
			return err
		}
		return req.Confirm("/people", "User "+name+" removed.")
	case "factor":
		return req.ConfirmRemoval(returnURL, "Two-factor authentication reset for "+name+".", req.API.Reset2FA(req.Ctx, "person/"+name, reason))
	case "passkeys":
		return req.ConfirmRemoval(returnURL, "Passkeys removed for "+name+".", req.API.RevokePasskeys(req.Ctx, "person/"+name, "", reason))
	case "customers":
		return assignCustomer(req, name, returnURL)
	default:
		return web.NotFound()
	}
	if _, err := req.API.User(req.Ctx, name); err != nil { // PutUser would create a missing user
		return err
	}
	generated, err := req.API.PutUser(req.Ctx, name, put)
	if err != nil {
		return err
	}
	if put.Generate {
		return renderNewPassword(req, generated)
	}
	return req.RedirectWithNote(returnURL, note)
}

// assignCustomer assigns an account to a partner, or removes the assignment.
func assignCustomer(req *web.Request, name, returnURL string) error {
	login, partner, suffix := req.Form("login"), name, " is now assigned to "+name+"."
	if req.Form("take") != "" {
		login, partner, suffix = req.Form("take"), "", " is no longer assigned to a partner."
	}
	err := req.API.SetPartner(req.Ctx, mail.Login(login), partner)
	if kind := mail.KindOf(err); login == "" || kind == mail.NotFound || kind == mail.Invalid {
		return renderUser(req, http.StatusUnprocessableEntity, &userPage{Login: login, Error: "Account not found."})
	}
	if err != nil {
		return err
	}
	return req.Confirm(returnURL, login+suffix)
}
