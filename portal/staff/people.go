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

// peoplePages are those about who else may log in. The help desk sees them, operators change something.
func peoplePages(s *web.Site) {
	s.HandleStaff("GET /people", peoplePage)
	s.HandleStaff("POST /people/sessions", endSession)
	s.Mux.HandleFunc("GET /people/add", operator(s, addPage))
	s.Mux.HandleFunc("POST /people/add", operator(s, addPerson))
	s.HandleStaff("GET /people/{name}", personPage)
	s.Mux.HandleFunc("GET /people/{name}/{do}", operator(s, askPerson))
	s.Mux.HandleFunc("POST /people/{name}/{do}", operator(s, changePerson))
}

// operator is for pages that change who may log in: they want a new log-in before a form is filled in.
func operator(s *web.Site, p web.Handler) http.HandlerFunc {
	return s.RequireStaff(func(v *web.Request) error {
		if v.Me.Role != "operator" {
			return mail.Fail(mail.Denied, "only operators can manage users")
		}
		return v.RequireRecentLogin(p)
	})
}

// Rows that a page shows at a time.
const (
	manyPeople    = 100
	manySessions  = 100
	manyCustomers = 50
)

type peopleList struct {
	web.Frame
	People   []wire.Person
	Next     string // after this name there are more
	After    string
	Sessions []wire.SessionInfo // of the provider's people and partners
	Issuer   string
	Groups   web.SSO
}

// some takes at most so many rows, and says whether there are more.
func some[T any](seq func(func(T, error) bool), most int) (out []T, more bool, err error) {
	for v, err := range seq {
		if err != nil {
			return nil, false, err
		}
		if len(out) == most {
			return out, true, nil
		}
		out = append(out, v)
	}
	return out, false, nil
}

func peoplePage(v *web.Request) error {
	p := &peopleList{Frame: web.Frame{Title: "Users", Current: "people"}, After: v.Query("after")}
	more := false
	var err error
	if p.People, more, err = some(v.API.People(v.Ctx, client.Page{After: p.After, Limit: manyPeople + 1}), manyPeople); err != nil {
		return err
	}
	if more {
		p.Next = p.People[manyPeople-1].Name
	}
	for _, kind := range []string{"person/", "oidc/"} {
		some, _, err := some(v.API.Sessions(v.Ctx, kind), manySessions)
		if err != nil {
			return err
		}
		p.Sessions = append(p.Sessions, some...)
	}
	p.Groups = v.Site.Settings().SSO
	p.Issuer = p.Groups.Name
	return v.Render("people", p)
}

func endSession(v *web.Request) error {
	err := v.API.EndSessions(v.Ctx, v.Form("id"), "")
	if err != nil && mail.KindOf(err) != mail.NotFound { // it has ended by itself
		return err
	}
	if v.Form("id") == v.Me.Session {
		return v.Redirect("/")
	}
	return v.RedirectWithNote(web.LocalPath(v.Form("back")), web.Note{Kind: "ok", Text: "Session revoked."})
}

type personAdd struct {
	web.Frame
	Name, Role, Mail string
	Wrong, WrongMail string
}

func addPage(v *web.Request) error {
	return v.Render("person-add", &personAdd{Frame: web.Frame{Title: "Add user", Current: "people"}, Role: "helpdesk"})
}

// personNew shows a password that was made up: this once, and nowhere else.
type personNew struct {
	web.Frame
	Person   wire.Person
	Password string
	URL      string
}

func addPerson(v *web.Request) error {
	p := &personAdd{Frame: web.Frame{Title: "Add user", Current: "people"}, Name: strings.ToLower(v.Form("name")), Role: v.Form("role"), Mail: v.Form("mail")}
	_, err := v.API.Person(v.Ctx, p.Name)
	switch kind := mail.KindOf(err); {
	case err == nil && p.Name != "":
		p.Wrong = "User " + p.Name + " already exists."
	case p.Name == "":
		p.Wrong = "Enter a username."
	case kind != mail.NotFound:
		return err
	}
	if _, err := mail.ParseAddress(p.Mail); err != nil && p.Mail != "" {
		p.WrongMail = "Enter a valid email address."
	}
	if p.Wrong+p.WrongMail != "" {
		return v.RenderStatus("person-add", http.StatusUnprocessableEntity, p)
	}
	set, err := v.API.PutPerson(v.Ctx, p.Name, wire.PutPerson{Role: p.Role, Mail: mail.Address(p.Mail), Generate: true})
	if mail.KindOf(err) == mail.Invalid {
		p.Wrong = web.Plain(err.Error())
		return v.RenderStatus("person-add", http.StatusUnprocessableEntity, p)
	}
	if err != nil {
		return err
	}
	return showNew(v, set)
}

func showNew(v *web.Request, set wire.NewPassword) error {
	is, err := v.API.Person(v.Ctx, set.Name)
	if err != nil {
		return err
	}
	at := v.Site.Settings().URL
	return v.Render("person-new", &personNew{Frame: web.Frame{Title: is.Name, Current: "people"}, Person: is, Password: set.Secret, URL: at})
}

type personView struct {
	web.Frame
	Person    wire.Person
	Sessions  []wire.SessionInfo
	Passkeys  []wire.Passkey
	Customers []mail.Login
	Next      mail.Login // after this one there are more
	May       bool       // the visitor may change something
	Oneself   bool
	Wrong     string // about the customer that he is to get
	Login     string
}

func personPage(v *web.Request) error { return showPerson(v, http.StatusOK, &personView{}) }

func showPerson(v *web.Request, status int, p *personView) (err error) {
	name := v.HTTP.PathValue("name")
	if p.Person, err = v.API.Person(v.Ctx, name); err != nil {
		return err
	}
	p.Title, p.Current = name, "people"
	p.May, p.Oneself = v.Me.Role == "operator", v.Me.Name == "person/"+name
	if p.Sessions, _, err = some(v.API.Sessions(v.Ctx, "person/"+name), manySessions); err != nil {
		return err
	}
	if p.Passkeys, _, err = some(v.API.Passkeys(v.Ctx, "person/"+name), manySessions); err != nil {
		return err
	}
	if p.Person.Role == "partner" {
		his, more, err := some(v.API.Customers(v.Ctx, name, client.Page{After: v.Query("after"), Limit: manyCustomers + 1}), manyCustomers)
		if err != nil {
			return err
		}
		for _, c := range his {
			p.Customers = append(p.Customers, c.Login)
		}
		if more {
			p.Next = p.Customers[manyCustomers-1]
		}
	}
	return v.RenderStatus("person", status, p)
}

// personAsk asks before something is done to somebody.
type personAsk struct {
	web.Frame
	Person    wire.Person
	Do        string
	Sessions  int
	Passkeys  int
	Customers int
	More      bool // customers than these
}

func askPerson(v *web.Request) error {
	p := &personAsk{Frame: web.Frame{Title: v.HTTP.PathValue("name"), Current: "people"}, Do: v.HTTP.PathValue("do")}
	var err error
	if p.Person, err = v.API.Person(v.Ctx, p.Title); err != nil {
		return err
	}
	switch p.Do {
	case "close", "remove", "password", "factor", "passkeys", "role":
	default:
		return web.NotFound()
	}
	sessions, _, err := some(v.API.Sessions(v.Ctx, "person/"+p.Title), manySessions)
	if err != nil {
		return err
	}
	passkeys, _, err := some(v.API.Passkeys(v.Ctx, "person/"+p.Title), manySessions)
	if err != nil {
		return err
	}
	customers, more, err := some(v.API.Customers(v.Ctx, p.Title, client.Page{Limit: manyCustomers + 1}), manyCustomers)
	if err != nil {
		return err
	}
	p.Sessions, p.Passkeys, p.Customers, p.More = len(sessions), len(passkeys), len(customers), more
	return v.Render("person-ask", p)
}

func changePerson(v *web.Request) error {
	name, reason := v.HTTP.PathValue("name"), v.Form("reason")
	back, yes, no := "/people/"+url.PathEscape(name), true, false
	put := wire.PutPerson{Reason: reason}
	said := web.Note{Kind: "ok"}
	switch v.HTTP.PathValue("do") {
	case "close":
		put.Closed, said.Text = &yes, "User "+name+" disabled."
	case "open":
		put.Closed, said.Text = &no, "User "+name+" enabled."
	case "role":
		put.Role, said.Text = v.Form("role"), "Role changed. "+name+" must log in again."
	case "password":
		put.Generate = true
	case "remove":
		if err := v.API.RemovePerson(v.Ctx, name, reason); err != nil {
			return err
		}
		return v.RedirectWithNote("/people", web.Note{Kind: "ok", Text: "User " + name + " removed."})
	case "factor":
		if err := v.API.DropFactor(v.Ctx, "person/"+name, reason); err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		return v.RedirectWithNote(back, web.Note{Kind: "ok", Text: "Two-factor authentication reset for " + name + "."})
	case "passkeys":
		if err := v.API.DropPasskeys(v.Ctx, "person/"+name, "", reason); err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		return v.RedirectWithNote(back, web.Note{Kind: "ok", Text: "Passkeys removed for " + name + "."})
	case "customers":
		return changeCustomer(v, name, back)
	default:
		return web.NotFound()
	}
	if _, err := v.API.Person(v.Ctx, name); err != nil { // or he would be added
		return err
	}
	set, err := v.API.PutPerson(v.Ctx, name, put)
	if err != nil {
		return err
	}
	if put.Generate {
		return showNew(v, set)
	}
	return v.RedirectWithNote(back, said)
}

// changeCustomer gives a partner an account, or takes one.
func changeCustomer(v *web.Request, name, back string) error {
	login, partner, said := v.Form("login"), name, " is now assigned to "+name+"."
	if v.Form("take") != "" {
		login, partner, said = v.Form("take"), "", " is no longer assigned to a partner."
	}
	err := v.API.SetPartner(v.Ctx, mail.Login(login), partner)
	if kind := mail.KindOf(err); login == "" || kind == mail.NotFound || kind == mail.Invalid {
		return showPerson(v, http.StatusUnprocessableEntity, &personView{Login: login, Wrong: "Account not found."})
	}
	if err != nil {
		return err
	}
	return v.RedirectWithNote(back, web.Note{Kind: "ok", Text: login + said})
}
