package staff

import (
	"net/http"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func showHoldAccount(req *web.Request) error { return confirmHoldAccount(req, nil) }

func confirmHoldAccount(req *web.Request, formErr error) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	return renderConfirmation(req, &confirmationPage{Current: "customers", Heading: "Hold the queue for " + string(a.Login) + "?",
		Action: customerPath(a.Login) + "/hold", Back: customerPath(a.Login),
		Effects: []string{
			"Mail is still accepted, but is not delivered to the customer’s server until you release it. This applies to queued and new mail.",
			"Mail for mailboxes still arrives, and the customer can still fetch queued mail by POP3, IMAP or webmail.",
		}, Pauses: true,
		Undo:   "Choose “Release mail” on the customer’s page.",
		Reason: "Reason", ReasonRequired: true, Label: "Hold mail"}, formErr)
}

func holdAccount(req *web.Request) error {
	reason, err := reasonField(req, true)
	var warnings []string
	if err == nil {
		err = req.API.CollectWarnings(&warnings).HoldQueue(req.Ctx, "account/"+req.HTTP.PathValue("login"), wire.QueueHold{Reason: reason})
	}
	if err != nil {
		return confirmHoldAccount(req, err)
	}
	login := mail.Login(req.HTTP.PathValue("login"))
	return confirm(req, customerPath(login), "Mail is on hold until you release it.", warnings...)
}

// filterPage is the template data of the filter settings of an account or domain.
type filterPage struct {
	web.Frame
	Login  mail.Login
	Domain mail.Domain // empty for the account's settings
	Groups []settingGroup
	On     bool
	Fields web.Fields
	Others []wire.Domain

	Unlisted []mail.Domain // domains that should accept only listed recipients but accept every address
}

// settingGroup is one section of the filter settings form.
type settingGroup struct {
	Name     string
	Settings []wire.FilterSetting
}

func showFilter(req *web.Request) error { return renderFilter(req, nil) }

func loadFilter(req *web.Request, login mail.Login, domain mail.Domain) (wire.EffectiveFilter, error) {
	if domain != "" {
		return req.API.DomainFilter(req.Ctx, domain)
	}
	return req.API.AccountFilter(req.Ctx, login)
}

func renderFilter(req *web.Request, formErr error) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	p := &filterPage{Title: "Filter settings for " + string(a.Login), Current: "customers", Login: a.Login, Domain: mail.Domain(req.HTTP.FormValue("domain"))}
	p.Others, p.Fields = a.Domains, web.NewFields()
	f, err := loadFilter(req, a.Login, p.Domain)
	if err != nil {
		return err
	}
	p.On, p.Unlisted = f.Filtered, f.Unlisted
	for _, s := range f.Settings {
		if len(p.Groups) == 0 || p.Groups[len(p.Groups)-1].Name != s.Group {
			p.Groups = append(p.Groups, settingGroup{Name: s.Group})
		}
		g := &p.Groups[len(p.Groups)-1]
		g.Settings = append(g.Settings, s)
		if s.From != web.FilterScope(string(p.Domain)) {
			s.Value = "" // inherited
		}
		p.Fields.Values.Set("set-"+s.Key, s.Value)
	}
	if formErr != nil {
		p.Fields = req.PostedFields()
		return req.RenderFormError("account-filter", p, &p.Fields, formErr)
	}
	return req.Render("account-filter", p)
}

// updateFilter saves the settings that the form changes or newly overrides. Other settings keep following the scope
// that defines them. An empty value removes an override, so that the setting is inherited again.
func updateFilter(req *web.Request) error {
	login, domain := mail.Login(req.HTTP.PathValue("login")), mail.Domain(req.Form("domain"))
	current, err := loadFilter(req, login, domain)
	if err != nil {
		return err
	}
	scope := web.FilterScope(string(domain))
	changes := wire.Filters{}
	for _, s := range current.Settings {
		value, posted := req.Form("set-"+s.Key), req.HTTP.PostForm.Has("set-"+s.Key)
		switch {
		case !posted || !req.Changed("set-"+s.Key):
		case value == "" && s.From == scope:
			changes[s.Key] = ""
		case value != "" && (value != s.Value || s.From != scope):
			changes[s.Key] = value
		}
	}
	if len(changes) == 0 {
		return req.RedirectWithNote(customerPath(login)+"/filter", web.Note{Text: "No changes to save."})
	}
	if domain != "" {
		current, err = req.API.SetDomainFilter(req.Ctx, domain, changes)
	} else {
		current, err = req.API.SetAccountFilter(req.Ctx, login, changes)
	}
	if err != nil {
		return renderFilter(req, err)
	}
	if current.NoEffect != "" {
		return req.RedirectWithNote(customerPath(login), web.Note{Kind: "look", Text: plural(len(changes), "setting") + " saved.",
			Undo: req.Referrer(customerPath(login) + "/filter"), UndoLabel: "Review filter settings", Advice: "Warning: " + current.NoEffect + "."})
	}
	return req.Confirm(customerPath(login), "Filter updated: "+plural(len(changes), "setting")+" saved.")
}

// routeForm is the template data of the form that tests and changes a route.
type routeForm struct {
	web.Frame
	Login        mail.Login
	Domain       mail.Domain // empty for the account's route
	ForAddresses bool        // the route is for some addresses of Domain
	CurrentRoute string
	Fields       web.Fields
	TestResult   *wire.RouteTestResult
	Domains      []wire.Domain
}

func loadRouteForm(req *web.Request) (*routeForm, error) {
	a, err := loadAccount(req)
	if err != nil {
		return nil, err
	}
	p := &routeForm{Title: "Route for " + string(a.Login), Current: "customers", Login: a.Login, Domain: mail.Domain(req.HTTP.FormValue("domain")), CurrentRoute: a.Route}
	p.ForAddresses = p.Domain != "" && req.HTTP.Form.Has("addresses")
	for _, d := range a.Domains {
		if d.Name == p.Domain {
			p.CurrentRoute = d.Route
		}
		if d.Route != "" {
			p.Domains = append(p.Domains, d)
		}
	}
	return p, nil
}

func showRouteForm(req *web.Request) error {
	p, err := loadRouteForm(req)
	if err != nil {
		return err
	}
	if p.Fields = web.NewFields("route", p.CurrentRoute); p.ForAddresses {
		p.Fields = web.NewFields("addresses", req.HTTP.FormValue("addresses"), "route", req.HTTP.FormValue("route"))
	}
	return req.Render("account-route", p)
}

func updateRoute(req *web.Request) error {
	p, err := loadRouteForm(req)
	if err != nil {
		return err
	}
	p.Fields = req.PostedFields()
	change := wire.RouteRequest{Route: req.Form("route"), RoutePassword: req.HTTP.PostFormValue("route-password"), DryRun: req.Form("do") == "try", Anyway: req.Form("do") == "anyway"}
	var result wire.RouteTestResult
	switch {
	case p.ForAddresses:
		result, err = req.API.SetAddressRoute(req.Ctx, p.Domain, wire.AddressRouteRequest{Addresses: append([]string{}, splitList(req.Form("addresses"))...), RouteRequest: change})
	case p.Domain != "":
		result, err = req.API.SetDomainRoute(req.Ctx, p.Domain, change)
	default:
		result, err = req.API.SetAccountRoute(req.Ctx, p.Login, change)
	}
	if err != nil {
		return req.RenderFormError("account-route", p, &p.Fields, err, "route")
	}
	if result.Taken && p.ForAddresses {
		return req.RedirectWithNote(domainPath(p.Login, p.Domain), req.RouteSavedNote(p.Login, &result, "Saved. Queued mail follows the change.", "Saved."))
	}
	if result.Taken {
		saved := "Route changed to " + result.Route + "."
		return req.RedirectWithNote(customerPath(p.Login), req.RouteSavedNote(p.Login, &result, saved+" Queued mail is being delivered there now.", saved))
	}
	p.TestResult, p.At = &result, time.Now()
	status := http.StatusOK
	if !change.DryRun {
		status = http.StatusUnprocessableEntity
	}
	return req.RenderStatus("account-route", status, p)
}
