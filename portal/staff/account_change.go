package staff

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func holdPage(v *web.Request) error { return askHold(v, nil) }

func askHold(v *web.Request, wrong error) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	return askConfirmation(v, &surePage{Frame: web.Frame{Current: "customers"}, Head: "Hold all mail for " + string(a.Login) + "?", To: customerPath(a.Login) + "/hold", Back: customerPath(a.Login),
		What: []string{"Mail is still accepted, but is not delivered until you release it.", "This applies to the " + plural(v, int(a.Messages), "message") + " already here and to all new mail."},
		Undo: "Choose “Release mail” on the customer’s page.", Reason: "Reason (visible to the customer)", Need: true, Word: "Hold mail"}, wrong)
}

func hold(v *web.Request) error {
	why, err := reasonField(v, true)
	if err == nil {
		err = v.API.HoldQueue(v.Ctx, "account/"+v.HTTP.PathValue("login"), wire.QueueHold{Reason: why})
	}
	if err != nil {
		return askHold(v, err)
	}
	login := mail.Login(v.HTTP.PathValue("login"))
	return v.RedirectWithNote(customerPath(login), web.Note{Kind: "ok", Text: "Mail is on hold until you release it."})
}

func release(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	if err := v.API.ReleaseQueue(v.Ctx, "account/"+string(login)); err != nil {
		return err
	}
	return v.RedirectWithNote(customerPath(login), web.Note{Kind: "ok", Text: "Mail released for the next delivery attempt."})
}

type accountForm struct {
	web.Frame
	Login  mail.Login
	Fields web.Fields
}

func changeAccountPage(v *web.Request) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	p := &accountForm{Frame: web.Frame{Title: "Edit " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: web.NewFields(
		"contact", string(a.Contact), "locale", cmp.Or(a.Locale, "en"), "plan", cmp.Or(a.Plan, "free"), "access", a.Access, "address", strings.Join(a.Addresses, " "),
		"alias", strings.Join(a.Aliases, " "), "inactive", a.Inactive)}
	if a.Quota != 0 {
		p.Fields.Values.Set("quota", mail.Size(a.Quota).Exact())
	}
	if a.Filtered {
		p.Fields.Values.Set("filtered", "yes")
	}
	return v.Render("account-change", p)
}

func words(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func changeAccount(v *web.Request) error {
	login := mail.Login(v.HTTP.PathValue("login"))
	p := &accountForm{Frame: web.Frame{Title: "Edit " + string(login), Current: "customers"}, Login: login, Fields: v.PostedFields()}
	contact, locale, plan, access, inactive := mail.Address(v.Form("contact")), v.Form("locale"), v.Form("plan"), v.Form("access"), v.Form("inactive")
	addresses, aliases, filtered := words(v.Form("address")), words(v.Form("alias")), v.Form("filtered") != ""
	quota, err := sizeOf(v.Form("quota"))
	var put wire.Put
	if err == nil {
		put, err = v.API.SetAccount(v.Ctx, login, wire.AccountPatch{Contact: &contact, Locale: &locale, Plan: &plan, Access: &access, Inactive: &inactive,
			Addresses: &addresses, Aliases: &aliases, Filtered: &filtered, Quota: &quota})
	}
	if err != nil {
		return v.RenderFormError("account-change", p, &p.Fields, err, "quota", "quota", "alias", "alias", "alias", "local part", "contact", "contact", "address", "address")
	}
	if put.Warning != "" {
		return v.RedirectWithNote(customerPath(login), web.Note{Kind: "look", Text: "Customer updated, but " + put.Warning + "."})
	}
	return v.RedirectWithNote(customerPath(login), web.Note{Kind: "ok", Text: "Customer updated."})
}

type filterPageData struct {
	web.Frame
	Login  mail.Login
	Domain mail.Domain // empty: the account's own
	Groups []settingGroup
	On     bool
	Fields web.Fields
	Others []wire.Domain

	Unlisted []mail.Domain // at which every address gets mail, and only listed ones should
}

type settingGroup struct {
	Name     string
	Settings []wire.FilterSetting
}

func filterPage(v *web.Request) error { return showFilter(v, nil) }

func loadFilter(v *web.Request, login mail.Login, domain mail.Domain) (wire.FilterInForce, error) {
	if domain != "" {
		return v.API.DomainFilter(v.Ctx, domain)
	}
	return v.API.AccountFilter(v.Ctx, login)
}

func showFilter(v *web.Request, wrong error) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	p := &filterPageData{Frame: web.Frame{Title: "Filter settings for " + string(a.Login), Current: "customers"}, Login: a.Login, Domain: mail.Domain(v.HTTP.FormValue("domain")), Others: a.Domains, Fields: v.PostedFields()}
	f, err := loadFilter(v, a.Login, p.Domain)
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
	}
	if wrong != nil {
		return v.RenderFormError("account-filter", p, &p.Fields, wrong)
	}
	return v.Render("account-filter", p)
}

// changeFilter sends what differs from what is in force: the rest follows whoever has chosen it. An
// empty value is his.
func changeFilter(v *web.Request) error {
	login, domain := mail.Login(v.HTTP.PathValue("login")), mail.Domain(v.Form("domain"))
	now, err := loadFilter(v, login, domain)
	if err != nil {
		return err
	}
	own := "account"
	if domain != "" {
		own = "domain"
	}
	set := wire.Filters{}
	for _, s := range now.Settings {
		value, given := v.Form("set-"+s.Key), v.HTTP.PostForm.Has("set-"+s.Key)
		switch {
		case !given:
		case value == "" && s.From == own:
			set[s.Key] = ""
		case value != "" && (value != s.Value || s.From != own):
			set[s.Key] = value
		}
	}
	if len(set) == 0 {
		return v.RedirectWithNote(customerPath(login)+"/filter", web.Note{Text: "No changes to save."})
	}
	if domain != "" {
		now, err = v.API.SetDomainFilter(v.Ctx, domain, set)
	} else {
		now, err = v.API.SetAccountFilter(v.Ctx, login, set)
	}
	if err != nil {
		return showFilter(v, err)
	}
	if now.NoEffect != "" {
		return v.RedirectWithNote(customerPath(login), web.Note{Kind: "look", Text: plural(v, len(set), "setting") + " saved.",
			Undo: v.Referrer(customerPath(login) + "/filter"), Word: "Review filter settings", Advice: "Warning: " + now.NoEffect + "."})
	}
	return v.RedirectWithNote(customerPath(login), web.Note{Kind: "ok", Text: "Filter updated: " + plural(v, len(set), "setting") + " saved."})
}

type routeForm struct {
	web.Frame
	Login   mail.Login
	Domain  mail.Domain // empty: the account's
	Now     string
	Fields  web.Fields
	Trial   *wire.RouteTrial
	Domains []wire.Domain
}

func newRouteForm(v *web.Request) (*routeForm, error) {
	a, err := loadAccount(v)
	if err != nil {
		return nil, err
	}
	p := &routeForm{Frame: web.Frame{Title: "Route for " + string(a.Login), Current: "customers"}, Login: a.Login, Domain: mail.Domain(v.HTTP.FormValue("domain")), Now: a.Route}
	for _, d := range a.Domains {
		if d.Name == p.Domain {
			p.Now = d.Route
		}
		if d.Route != "" {
			p.Domains = append(p.Domains, d)
		}
	}
	return p, nil
}

func routePage(v *web.Request) error {
	p, err := newRouteForm(v)
	if err != nil {
		return err
	}
	p.Fields = web.NewFields("route", p.Now)
	return v.Render("account-route", p)
}

func changeRoute(v *web.Request) error {
	p, err := newRouteForm(v)
	if err != nil {
		return err
	}
	p.Fields = v.PostedFields()
	order := wire.RouteOrder{Route: v.Form("route"), DryRun: v.Form("do") == "try", Anyway: v.Form("do") == "anyway"}
	var t wire.RouteTrial
	if p.Domain != "" {
		t, err = v.API.SetDomainRoute(v.Ctx, p.Domain, order)
	} else {
		t, err = v.API.SetAccountRoute(v.Ctx, p.Login, order)
	}
	if err != nil {
		return v.RenderFormError("account-route", p, &p.Fields, err, "route", "route")
	}
	if t.Taken {
		return v.RedirectWithNote(customerPath(p.Login), web.Note{Kind: "ok", Text: "Route changed to " + t.Route + ". Queued mail is being delivered there now."})
	}
	p.Trial, p.At = &t, time.Now()
	status := http.StatusOK
	if !order.DryRun {
		status = http.StatusUnprocessableEntity
	}
	return v.RenderStatus("account-route", status, p)
}
