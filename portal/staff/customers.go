package staff

import (
	"net/url"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerCustomers(s *web.Site) {
	s.HandleStaff("GET /customers", showCustomers)
	s.HandleStaffForm("add-account", "/new-customer", showAddCustomer, addCustomer)
	s.HandleStaff("POST /customers/{login}/visit", viewAsCustomer)
	s.HandleStaff("GET /customers/{login}/visit", func(req *web.Request) error {
		return req.Render("view-as-customer", &web.ViewAsCustomerPage{Title: req.HTTP.PathValue("login"), Current: "customers", Login: mail.Login(req.HTTP.PathValue("login"))})
	})
	s.HandleStaffForm("remove-account", "/customers/{login}/remove", showRemoveCustomer, removeCustomer)
}

const customersPageSize = 50

// customersPage is the template data of the customer list and search.
type customersPage struct {
	web.Frame
	Text    string
	Found   wire.Customers
	NextURL string // empty on the last page
	First   string // URL of the first page; empty on the first page
	None    bool   // no customers exist yet

	Steps
}

func showCustomers(req *web.Request) error {
	p := &customersPage{Title: "Customers", Current: "customers", Text: req.Query("q")}
	after := req.Query("after")
	var err error
	if p.Found, err = req.API.FindCustomers(req.Ctx, p.Text, client.Page{After: after, Limit: customersPageSize}); err != nil {
		return err
	}
	// Go straight to the customer if the query is a complete login, domain or address.
	if len(p.Found.Rows) == 1 && after == "" && isExactMatch(p.Text, &p.Found.Rows[0]) {
		return req.Redirect("/customers/" + url.PathEscape(string(p.Found.Rows[0].Login)))
	}
	if p.Found.Next != "" {
		p.NextURL = urlWith(req) + querySeparator(urlWith(req)) + url.Values{"after": {p.Found.Next}}.Encode()
	}
	if after != "" {
		p.First = urlWith(req)
	}
	if p.None = len(p.Found.Rows) == 0 && p.Text == "" && after == ""; p.None {
		p.Steps, err = loadSetupSteps(req)
	}
	if err != nil {
		return err
	}
	return req.Render("customers", p)
}

// querySeparator returns the character that joins another query parameter to path.
func querySeparator(path string) string {
	if strings.Contains(path, "?") {
		return "&"
	}
	return "?"
}

func isExactMatch(text string, c *wire.Customer) bool {
	text = strings.ToLower(text)
	if _, domain, ok := strings.Cut(text, "@"); ok && domain != "" {
		return true
	}
	if slices.Contains(c.Addresses, text) {
		return true
	}
	for _, d := range c.Domains {
		if string(d) == text {
			return true
		}
	}
	return text != "" && string(c.Login) == text
}

// Steps is the template data of the setup guide that is shown until the first customer is added.
type Steps struct {
	Fields         web.Fields
	MX             []string // MX records that the customer's domain needs
	HasLoginEvents bool     // an access server has reported a customer login
}

func loadSetupSteps(req *web.Request) (s Steps, err error) {
	s.Fields = req.PostedFields()
	for _, err := range req.API.Logins(req.Ctx, false, false, client.Page{Limit: 1}) {
		if err != nil {
			return s, err
		}
		s.HasLoginEvents = true
	}
	return s, nil
}

func showAddCustomer(req *web.Request) error {
	return req.Render("account-new", &accountForm{Title: "Add customer", Current: "customers", Fields: web.NewFields("login", req.Query("login"), "locale", "nl")})
}

// addCustomer adds an account and, optionally, its first domain. If adding the domain fails, the account remains
// and the next page shows the error.
func addCustomer(req *web.Request) error {
	p := &accountForm{Title: "Add customer", Current: "customers", Fields: req.PostedFields()}
	a := wire.Account{Login: mail.Login(req.Form("login")), Route: req.Form("route"), RoutePassword: req.HTTP.PostFormValue("route-password")}
	var account wire.Put
	err := p.read(req, &a)
	if err == nil {
		account, err = req.API.AddAccount(req.Ctx, a)
	}
	if err != nil {
		return p.renderError(req, "account-new", err, "login", "route")
	}
	path := "/customers/" + url.PathEscape(strings.ToLower(string(a.Login)))
	domain := req.Form("domain")
	if domain == "" {
		return confirm(req, path, "Customer added. Add a domain to start receiving mail.", account.Warning)
	}
	added, err := req.API.AddDomain(req.Ctx, wire.Domain{Name: mail.Domain(domain), Login: a.Login})
	if err != nil {
		return req.RedirectWithNote(path, web.Note{Kind: "look", Text: "Customer added, but the domain could not be added: " + err.Error(), Undo: path + "/domains/new", UndoLabel: "Add domain"})
	}
	return confirm(req, path, "Customer and domain added. Point the domain’s MX records here to start receiving mail.", account.Warning, added.Warning)
}

// parseSize parses a field's size with an optional unit and returns it in bytes. It returns 0 for empty text.
func parseSize(field, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	n, err := mail.ParseQuota(text)
	if err != nil {
		return 0, mail.InvalidField(field, "%v", err)
	}
	return int64(n), nil
}

func customerPath(login mail.Login) string { return "/customers/" + url.PathEscape(string(login)) }

func customerRemovalPage(req *web.Request) (*confirmationPage, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	p := &confirmationPage{Current: "customers", Heading: "Remove customer " + string(a.Login) + "?", Action: customerPath(a.Login) + "/remove", Label: "Remove " + string(a.Login), Danger: true, Back: customerPath(a.Login),
		Effects: []string{
			"The account is deleted with its addresses, settings, passwords, sender lists and sessions. New mail for it is rejected.",
			"Its message history is destroyed, so its mail can no longer be traced.",
			"The mail that the customer deleted, its users’ mailboxes and its removed domains are destroyed. Only a backup can restore them.",
			"The audit log is retained, and mail that the customer has sent is still delivered.",
		}}
	for d, err := range req.API.RemovedDomains(req.Ctx, a.Login) {
		if err == nil && d.Irreplaceable() {
			p.Effects = append(p.Effects, "DKIM keys and mirror copies retained from removed domains are destroyed.")
			break
		}
	}
	removal, _ := req.API.AccountRemoval(req.Ctx, a.Login) // the removal itself reports what is wrong
	for _, o := range removal.Obstacles {
		p.Obstacles = append(p.Obstacles, obstacle{o, removalFixes(req, &a, o.Kind)})
	}
	return p, nil
}

// removalFixes returns links to the pages that resolve a kind of wire.RemovalObstacle. Only commands can end a move.
func removalFixes(req *web.Request, a *wire.AccountInfo, kind string) (fixes []fixButton) {
	login := url.QueryEscape(string(a.Login))
	switch kind {
	case "domains":
		for _, d := range a.Domains {
			fixes = append(fixes, staffLink("Remove "+string(d.Name)+"…", domainPath(a.Login, d.Name)+"/remove"))
		}
	case "queue":
		return []fixButton{staffLink("Bounce queued mail…", "/confirm?do=bounce&pick=account/"+login)}
	case "quarantine":
		return []fixButton{staffLink("Remove quarantined mail…", "/quarantine/act?do=remove&all=yes&account="+login)}
	case "mailbox":
		return []fixButton{staffLink("Remove stored mail…", "/confirm?do=remove&pick=mailbox/"+login)}
	case "user-mailboxes":
		users, _ := req.API.UserMailboxes(req.Ctx, a.Login) // the page still names the obstacle
		for _, m := range users.Mailboxes {
			if m.Messages > 0 {
				fixes = append(fixes, staffLink("Remove the mail of "+string(m.Address)+"…", "/confirm?do=remove&pick=mailbox/"+url.QueryEscape(string(m.Login))))
			}
		}
	}
	return fixes
}

func showRemoveCustomer(req *web.Request) error {
	p, err := customerRemovalPage(req)
	if err != nil {
		return err
	}
	return renderConfirmation(req, p, nil)
}

func removeCustomer(req *web.Request) error {
	p, err := customerRemovalPage(req)
	if err != nil {
		return err
	}
	login := mail.Login(req.HTTP.PathValue("login"))
	err = req.API.RemoveAccount(req.Ctx, login)
	if mail.KindOf(err) == mail.Conflict && len(p.Obstacles) > 0 { // the page lists them
		err = mail.Fail(mail.Conflict, "The customer cannot be removed yet.")
	}
	if err != nil {
		return renderConfirmation(req, p, err)
	}
	return req.Confirm("/customers", "Customer "+string(login)+" removed.")
}

// viewAsCustomer lets the staff user's session view a customer's portal, and redirects there.
func viewAsCustomer(req *web.Request) error {
	login := mail.Login(req.HTTP.PathValue("login"))
	if err := req.API.Impersonate(req.Ctx, login, req.Form("reason")); err != nil {
		return err
	}
	return req.Redirect("/as/" + string(login) + "/")
}
