package portal

import (
	"net/url"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) customersPages() {
	s.office("GET /customers", customers)
	s.change("/customers/new", newCustomer, addCustomer)
	s.office("POST /customers/{login}/visit", startVisit)
	s.office("GET /customers/{login}/visit", func(v *visit) error {
		return v.show("visit", &visitPage{Frame: Frame{Title: v.r.PathValue("login"), Current: "customers"}, Login: mail.Login(v.r.PathValue("login"))})
	})
	s.change("/customers/{login}/remove", removeCustomerPage, removeCustomer)
}

const customersShown = 50 // on a page

type customersPage struct {
	Frame
	Text  string
	Found wire.Customers
	More  string // the next page
	First string // the first one; empty: this is it
	None  bool   // there is no customer at all

	Steps
}

func customers(v *visit) error {
	p := &customersPage{Frame: Frame{Title: "Customers", Current: "customers"}, Text: v.query("q")}
	after := v.query("after")
	var err error
	if p.Found, err = v.api.FindCustomers(v.ctx, p.Text, client.Page{After: after, Limit: customersShown}); err != nil {
		return err
	}
	// Who gives all of a login, domain or address wants that one.
	if len(p.Found.Rows) == 1 && after == "" && isWhole(p.Text, &p.Found.Rows[0]) {
		return v.goTo("/customers/" + url.PathEscape(string(p.Found.Rows[0].Login)))
	}
	if p.Found.Next != "" {
		p.More = v.with() + mark(v.with()) + url.Values{"after": {p.Found.Next}}.Encode()
	}
	if after != "" {
		p.First = v.with()
	}
	if p.None = len(p.Found.Rows) == 0 && p.Text == "" && after == ""; p.None {
		p.Title = "Add your first customer"
		p.Steps, err = v.steps()
	}
	if err != nil {
		return err
	}
	return v.show("customers", p)
}

// mark joins a query to an address.
func mark(path string) string {
	if strings.Contains(path, "?") {
		return "&"
	}
	return "?"
}

func isWhole(text string, c *wire.Customer) bool {
	text = strings.ToLower(text)
	if _, domain, ok := strings.Cut(text, "@"); ok && domain != "" {
		return true
	}
	for _, a := range c.Addresses {
		if a == text {
			return true
		}
	}
	for _, d := range c.Domains {
		if string(d) == text {
			return true
		}
	}
	return text != "" && string(c.Login) == text
}

// Steps are what a provider does before the first mail of a customer flows.
type Steps struct {
	Fields Fields
	MX     []string // records that his domain should have
	Heard  bool     // an access server has told of somebody
}

func (v *visit) steps() (s Steps, err error) {
	s.Fields = v.given()
	for _, err := range v.api.Logins(v.ctx, false, false, client.Page{Limit: 1}) {
		if err != nil {
			return s, err
		}
		s.Heard = true
	}
	return s, nil
}

type newCustomerPage struct {
	Frame
	Fields Fields
}

func newCustomer(v *visit) error {
	return v.show("account-new", &newCustomerPage{Frame: Frame{Title: "Add customer", Current: "customers"}, Fields: filled("login", v.query("login"))})
}

// addCustomer adds the account and its domain. If only the first can be added, the next page says so.
func addCustomer(v *visit) error {
	p := &newCustomerPage{Frame: Frame{Title: "Add customer", Current: "customers"}, Fields: v.given()}
	a := wire.Account{Login: mail.Login(v.form("login")), Plan: v.form("plan"), Contact: mail.Address(v.form("contact")), Locale: v.form("locale"),
		Access: v.form("access"), Route: v.form("route"), Filtered: v.form("filtered") != "", Addresses: strings.Fields(strings.ReplaceAll(v.form("address"), ",", " "))}
	var err error
	if a.Quota, err = sizeOf(v.form("quota")); err == nil {
		_, err = v.api.AddAccount(v.ctx, a)
	}
	if err != nil {
		return v.again("account-new", p, &p.Fields, err, "route", "route host", "address", "address", "route", "route", "contact", "contact", "quota", "quota", "login", "login", "login", "account")
	}
	to := "/customers/" + url.PathEscape(strings.ToLower(string(a.Login)))
	domain := v.form("domain")
	if domain == "" {
		return v.did(to, Note{Kind: "ok", Text: "Customer added. Add a domain to start receiving mail."})
	}
	if _, err := v.api.AddDomain(v.ctx, wire.Domain{Name: mail.Domain(domain), Login: a.Login}); err != nil {
		return v.did(to, Note{Kind: "look", Text: "Customer added, but the domain could not be added: " + err.Error(), Undo: to + "/domains/new", Word: "Add domain"})
	}
	return v.did(to, Note{Kind: "ok", Text: "Customer and domain added. Point the domain’s MX records here to start receiving mail."})
}

// sizeOf reads bytes as people write them; empty: 0.
func sizeOf(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	n, err := mail.ParseQuota(text)
	if err != nil {
		return 0, mail.Fail(mail.Invalid, "quota: "+err.Error())
	}
	return int64(n), nil
}

func customerPath(login mail.Login) string { return "/customers/" + url.PathEscape(string(login)) }

func removal(v *visit) (*surePage, error) {
	a, err := v.account()
	if err != nil {
		return nil, err
	}
	p := &surePage{Frame: Frame{Current: "customers"}, Head: "Remove customer " + string(a.Login) + "?", To: customerPath(a.Login) + "/remove", Word: "Remove " + string(a.Login), Danger: true, Back: customerPath(a.Login),
		What: []string{"The account is deleted with its addresses, settings, passwords, sender lists and sessions. New mail for it is rejected.", "The message history and audit log are retained."}}
	for d, err := range v.api.RemovedDomains(v.ctx, a.Login) {
		if err == nil && d.Irreplaceable() {
			p.What = append(p.What, "DKIM keys and mirror copies retained from removed domains are destroyed.")
			break
		}
	}
	if len(a.Domains) > 0 || a.Messages > 0 {
		p.What = append([]string{"The customer still has " + v.plural(len(a.Domains), "domain") + " and " + v.plural(int(a.Messages), "message") + ". Remove those first."}, p.What...)
	}
	return p, nil
}

func removeCustomerPage(v *visit) error {
	p, err := removal(v)
	if err != nil {
		return err
	}
	return v.sure(p, nil)
}

func removeCustomer(v *visit) error {
	p, err := removal(v)
	if err != nil {
		return err
	}
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.RemoveAccount(v.ctx, login); err != nil {
		return v.sure(p, err)
	}
	return v.did("/customers", Note{Kind: "ok", Text: "Customer " + string(login) + " removed."})
}

// plural is a number with its noun: 1 message, 47 messages.
func (v *visit) plural(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return forms{lang: v.lang}.number(n) + " " + noun
}
