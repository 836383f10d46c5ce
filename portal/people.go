package portal

import (
	"net/http"
	"net/url"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// peoplePages are those about who else may log in. The help desk sees them, operators change something.
func (s *Server) peoplePages() {
	s.mux.HandleFunc("GET /people", s.staff(peoplePage))
	s.mux.HandleFunc("POST /people/sessions", s.staff(endSession))
	s.mux.HandleFunc("GET /people/add", s.operator(addPage))
	s.mux.HandleFunc("POST /people/add", s.operator(addPerson))
	s.mux.HandleFunc("GET /people/{name}", s.staff(personPage))
	s.mux.HandleFunc("GET /people/{name}/{do}", s.operator(askPerson))
	s.mux.HandleFunc("POST /people/{name}/{do}", s.operator(changePerson))
}

// operator is for pages that change who may log in: they want a new log-in before a form is filled in.
func (s *Server) operator(p page) http.HandlerFunc {
	return s.staff(func(v *visit) error {
		if v.me.Role != "operator" {
			return mail.Fail(mail.Denied, "only operators can manage users")
		}
		return v.recently(p)
	})
}

// Rows that a page shows at a time.
const (
	manyPeople    = 100
	manySessions  = 100
	manyCustomers = 50
)

type peopleList struct {
	Frame
	People   []wire.Person
	Next     string // after this name there are more
	After    string
	Sessions []wire.SessionInfo // of the provider's people and partners
	Issuer   string
	Groups   OIDC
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

func peoplePage(v *visit) error {
	p := &peopleList{Frame: Frame{Title: "Users", Current: "people"}, After: v.query("after")}
	more := false
	var err error
	if p.People, more, err = some(v.api.People(v.ctx, client.Page{After: p.After, Limit: manyPeople + 1}), manyPeople); err != nil {
		return err
	}
	if more {
		p.Next = p.People[manyPeople-1].Name
	}
	for _, kind := range []string{"person/", "oidc/"} {
		some, _, err := some(v.api.Sessions(v.ctx, kind), manySessions)
		if err != nil {
			return err
		}
		p.Sessions = append(p.Sessions, some...)
	}
	p.Groups = v.s.set.Load().OIDC
	p.Issuer = p.Groups.called()
	return v.show("people", p)
}

func endSession(v *visit) error {
	err := v.api.EndSessions(v.ctx, v.form("id"), "")
	if err != nil && mail.KindOf(err) != mail.NotFound { // it has ended by itself
		return err
	}
	if v.form("id") == v.me.Session {
		return v.goTo("/")
	}
	return v.did(local(v.form("back")), Note{Kind: "ok", Text: "Session revoked."})
}

type personAdd struct {
	Frame
	Name, Role, Mail string
	Wrong, WrongMail string
}

func addPage(v *visit) error {
	return v.show("person-add", &personAdd{Frame: Frame{Title: "Add user", Current: "people"}, Role: "helpdesk"})
}

// personNew shows a password that was made up: this once, and nowhere else.
type personNew struct {
	Frame
	Person   wire.Person
	Password string
	URL      string
}

func addPerson(v *visit) error {
	p := &personAdd{Frame: Frame{Title: "Add user", Current: "people"}, Name: strings.ToLower(v.form("name")), Role: v.form("role"), Mail: v.form("mail")}
	_, err := v.api.Person(v.ctx, p.Name)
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
		return v.showAs("person-add", http.StatusUnprocessableEntity, p)
	}
	set, err := v.api.PutPerson(v.ctx, p.Name, wire.PutPerson{Role: p.Role, Mail: mail.Address(p.Mail), Generate: true})
	if mail.KindOf(err) == mail.Invalid {
		p.Wrong = plain(err.Error())
		return v.showAs("person-add", http.StatusUnprocessableEntity, p)
	}
	if err != nil {
		return err
	}
	return v.showNew(set)
}

func (v *visit) showNew(set wire.NewPassword) error {
	is, err := v.api.Person(v.ctx, set.Name)
	if err != nil {
		return err
	}
	at := v.s.set.Load().URL
	return v.show("person-new", &personNew{Frame: Frame{Title: is.Name, Current: "people"}, Person: is, Password: set.Secret, URL: at})
}

type personView struct {
	Frame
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

func personPage(v *visit) error { return v.showPerson(http.StatusOK, &personView{}) }

func (v *visit) showPerson(status int, p *personView) (err error) {
	name := v.r.PathValue("name")
	if p.Person, err = v.api.Person(v.ctx, name); err != nil {
		return err
	}
	p.Title, p.Current = name, "people"
	p.May, p.Oneself = v.me.Role == "operator", v.me.Name == "person/"+name
	if p.Sessions, _, err = some(v.api.Sessions(v.ctx, "person/"+name), manySessions); err != nil {
		return err
	}
	if p.Passkeys, _, err = some(v.api.Passkeys(v.ctx, "person/"+name), manySessions); err != nil {
		return err
	}
	if p.Person.Role == "partner" {
		his, more, err := some(v.api.Customers(v.ctx, name, client.Page{After: v.query("after"), Limit: manyCustomers + 1}), manyCustomers)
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
	return v.showAs("person", status, p)
}

// personAsk asks before something is done to somebody.
type personAsk struct {
	Frame
	Person    wire.Person
	Do        string
	Sessions  int
	Passkeys  int
	Customers int
	More      bool // customers than these
}

func askPerson(v *visit) error {
	p := &personAsk{Frame: Frame{Title: v.r.PathValue("name"), Current: "people"}, Do: v.r.PathValue("do")}
	var err error
	if p.Person, err = v.api.Person(v.ctx, p.Title); err != nil {
		return err
	}
	switch p.Do {
	case "close", "remove", "password", "factor", "passkeys", "role":
	default:
		return noPage()
	}
	sessions, _, err := some(v.api.Sessions(v.ctx, "person/"+p.Title), manySessions)
	if err != nil {
		return err
	}
	passkeys, _, err := some(v.api.Passkeys(v.ctx, "person/"+p.Title), manySessions)
	if err != nil {
		return err
	}
	customers, more, err := some(v.api.Customers(v.ctx, p.Title, client.Page{Limit: manyCustomers + 1}), manyCustomers)
	if err != nil {
		return err
	}
	p.Sessions, p.Passkeys, p.Customers, p.More = len(sessions), len(passkeys), len(customers), more
	return v.show("person-ask", p)
}

func changePerson(v *visit) error {
	name, reason := v.r.PathValue("name"), v.form("reason")
	back, yes, no := "/people/"+url.PathEscape(name), true, false
	put := wire.PutPerson{Reason: reason}
	said := Note{Kind: "ok"}
	switch v.r.PathValue("do") {
	case "close":
		put.Closed, said.Text = &yes, "User "+name+" disabled."
	case "open":
		put.Closed, said.Text = &no, "User "+name+" enabled."
	case "role":
		put.Role, said.Text = v.form("role"), "Role changed. "+name+" must log in again."
	case "password":
		put.Generate = true
	case "remove":
		if err := v.api.RemovePerson(v.ctx, name, reason); err != nil {
			return err
		}
		return v.did("/people", Note{Kind: "ok", Text: "User " + name + " removed."})
	case "factor":
		if err := v.api.DropFactor(v.ctx, "person/"+name, reason); err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		return v.did(back, Note{Kind: "ok", Text: "Two-factor authentication reset for " + name + "."})
	case "passkeys":
		if err := v.api.DropPasskeys(v.ctx, "person/"+name, "", reason); err != nil && mail.KindOf(err) != mail.NotFound {
			return err
		}
		return v.did(back, Note{Kind: "ok", Text: "Passkeys removed for " + name + "."})
	case "customers":
		return v.changeCustomer(name, back)
	default:
		return noPage()
	}
	if _, err := v.api.Person(v.ctx, name); err != nil { // or he would be added
		return err
	}
	set, err := v.api.PutPerson(v.ctx, name, put)
	if err != nil {
		return err
	}
	if put.Generate {
		return v.showNew(set)
	}
	return v.did(back, said)
}

// changeCustomer gives a partner an account, or takes one.
func (v *visit) changeCustomer(name, back string) error {
	login, partner, said := v.form("login"), name, " is now assigned to "+name+"."
	if v.form("take") != "" {
		login, partner, said = v.form("take"), "", " is no longer assigned to a partner."
	}
	err := v.api.SetPartner(v.ctx, mail.Login(login), partner)
	if kind := mail.KindOf(err); login == "" || kind == mail.NotFound || kind == mail.Invalid {
		return v.showPerson(http.StatusUnprocessableEntity, &personView{Login: login, Wrong: "Account not found."})
	}
	if err != nil {
		return err
	}
	return v.did(back, Note{Kind: "ok", Text: login + said})
}
