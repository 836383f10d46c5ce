package staff

import (
	"net/url"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func customersPages(s *web.Site) {
	s.HandleStaff("GET /customers", customers)
	s.HandleOperatorForm("/customers/new", newCustomer, addCustomer)
	s.HandleStaff("POST /customers/{login}/visit", startVisit)
	s.HandleStaff("GET /customers/{login}/visit", func(v *web.Request) error {
		return v.Render("visit", &web.ViewAsCustomerPage{Frame: web.Frame{Title: v.HTTP.PathValue("login"), Current: "customers"}, Login: mail.Login(v.HTTP.PathValue("login"))})
	})
	s.HandleOperatorForm("/customers/{login}/remove", removeCustomerPage, removeCustomer)
}

const customersShown = 50 // on a page

type customersPage struct {
	web.Frame
	Text  string
	Found wire.Customers
	More  string // the next page
	First string // the first one; empty: this is it
	None  bool   // there is no customer at all

	Steps
}

func customers(v *web.Request) error {
	p := &customersPage{Frame: web.Frame{Title: "Customers", Current: "customers"}, Text: v.Query("q")}
	after := v.Query("after")
	var err error
	if p.Found, err = v.API.FindCustomers(v.Ctx, p.Text, client.Page{After: after, Limit: customersShown}); err != nil {
		return err
	}
	// Who gives all of a login, domain or address wants that one.
	if len(p.Found.Rows) == 1 && after == "" && isWhole(p.Text, &p.Found.Rows[0]) {
		return v.Redirect("/customers/" + url.PathEscape(string(p.Found.Rows[0].Login)))
	}
	if p.Found.Next != "" {
		p.More = urlWith(v) + mark(urlWith(v)) + url.Values{"after": {p.Found.Next}}.Encode()
	}
	if after != "" {
		p.First = urlWith(v)
	}
	if p.None = len(p.Found.Rows) == 0 && p.Text == "" && after == ""; p.None {
		p.Title = "Add your first customer"
		p.Steps, err = steps(v)
	}
	if err != nil {
		return err
	}
	return v.Render("customers", p)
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
	Fields web.Fields
	MX     []string // records that his domain should have
	Heard  bool     // an access server has told of somebody
}

func steps(v *web.Request) (s Steps, err error) {
	s.Fields = v.PostedFields()
	for _, err := range v.API.Logins(v.Ctx, false, false, client.Page{Limit: 1}) {
		if err != nil {
			return s, err
		}
		s.Heard = true
	}
	return s, nil
}

type newCustomerPage struct {
	web.Frame
	Fields web.Fields
}

func newCustomer(v *web.Request) error {
	return v.Render("account-new", &newCustomerPage{Frame: web.Frame{Title: "Add customer", Current: "customers"}, Fields: web.NewFields("login", v.Query("login"))})
}

// addCustomer adds the account and its domain. If only the first can be added, the next page says so.
func addCustomer(v *web.Request) error {
	p := &newCustomerPage{Frame: web.Frame{Title: "Add customer", Current: "customers"}, Fields: v.PostedFields()}
	a := wire.Account{Login: mail.Login(v.Form("login")), Plan: v.Form("plan"), Contact: mail.Address(v.Form("contact")), Locale: v.Form("locale"),
		Access: v.Form("access"), Route: v.Form("route"), Filtered: v.Form("filtered") != "", Addresses: strings.Fields(strings.ReplaceAll(v.Form("address"), ",", " "))}
	var err error
	if a.Quota, err = sizeOf(v.Form("quota")); err == nil {
		_, err = v.API.AddAccount(v.Ctx, a)
	}
	if err != nil {
		return v.RenderFormError("account-new", p, &p.Fields, err, "route", "route host", "address", "address", "route", "route", "contact", "contact", "quota", "quota", "login", "login", "login", "account")
	}
	to := "/customers/" + url.PathEscape(strings.ToLower(string(a.Login)))
	domain := v.Form("domain")
	if domain == "" {
		return v.RedirectWithNote(to, web.Note{Kind: "ok", Text: "Customer added. Add a domain to start receiving mail."})
	}
	if _, err := v.API.AddDomain(v.Ctx, wire.Domain{Name: mail.Domain(domain), Login: a.Login}); err != nil {
		return v.RedirectWithNote(to, web.Note{Kind: "look", Text: "Customer added, but the domain could not be added: " + err.Error(), Undo: to + "/domains/new", Word: "Add domain"})
	}
	return v.RedirectWithNote(to, web.Note{Kind: "ok", Text: "Customer and domain added. Point the domain’s MX records here to start receiving mail."})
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

func removal(v *web.Request) (*surePage, error) {
	a, err := loadAccount(v)
	if err != nil {
		return nil, err
	}
	p := &surePage{Frame: web.Frame{Current: "customers"}, Head: "Remove customer " + string(a.Login) + "?", To: customerPath(a.Login) + "/remove", Word: "Remove " + string(a.Login), Danger: true, Back: customerPath(a.Login),
		What: []string{"The account is deleted with its addresses, settings, passwords, sender lists and sessions. New mail for it is rejected.", "The message history and audit log are retained."}}
	for d, err := range v.API.RemovedDomains(v.Ctx, a.Login) {
		if err == nil && d.Irreplaceable() {
			p.What = append(p.What, "DKIM keys and mirror copies retained from removed domains are destroyed.")
			break
		}
	}
	if len(a.Domains) > 0 || a.Messages > 0 {
		p.What = append([]string{"The customer still has " + plural(v, len(a.Domains), "domain") + " and " + plural(v, int(a.Messages), "message") + ". Remove those first."}, p.What...)
	}
	return p, nil
}

func removeCustomerPage(v *web.Request) error {
	p, err := removal(v)
	if err != nil {
		return err
	}
	return askConfirmation(v, p, nil)
}

func removeCustomer(v *web.Request) error {
	p, err := removal(v)
	if err != nil {
		return err
	}
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.RemoveAccount(v.Ctx, login); err != nil {
		return askConfirmation(v, p, err)
	}
	return v.RedirectWithNote("/customers", web.Note{Kind: "ok", Text: "Customer " + string(login) + " removed."})
}

// plural is a number with its noun: 1 message, 47 messages.
func plural(v *web.Request, n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return web.Formatter{Lang: v.Lang}.Number(n) + " " + noun
}

// visit lets the visitor's session see a customer's pages.
func startVisit(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.Visit(v.Ctx, login, v.Form("reason")); err != nil {
		return err
	}
	return v.Redirect("/as/" + string(login) + "/")
}
