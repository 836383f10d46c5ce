package portal

import (
	"cmp"
	"net/http"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func holdPage(v *visit) error { return askHold(v, nil) }

func askHold(v *visit, wrong error) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	return v.sure(&surePage{Frame: Frame{Current: "customers"}, Head: "Hold all mail for " + string(a.Login) + "?", To: customerPath(a.Login) + "/hold", Back: customerPath(a.Login),
		What: []string{"Mail is still accepted, but is not delivered until you release it.", "This applies to the " + v.plural(int(a.Messages), "message") + " already here and to all new mail."},
		Undo: "Choose “Release mail” on the customer’s page.", Reason: "Reason (visible to the customer)", Need: true, Word: "Hold mail"}, wrong)
}

func hold(v *visit) error {
	why, err := v.reason(true)
	if err == nil {
		err = v.api.HoldQueue(v.ctx, "account/"+v.r.PathValue("login"), wire.QueueHold{Reason: why})
	}
	if err != nil {
		return askHold(v, err)
	}
	login := mail.Login(v.r.PathValue("login"))
	return v.did(customerPath(login), Note{Kind: "ok", Text: "Mail is on hold until you release it."})
}

func release(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	if err := v.api.ReleaseQueue(v.ctx, "account/"+string(login)); err != nil {
		return err
	}
	return v.did(customerPath(login), Note{Kind: "ok", Text: "Mail released for the next delivery attempt."})
}

type accountForm struct {
	Frame
	Login  mail.Login
	Fields Fields
}

func changeAccountPage(v *visit) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	p := &accountForm{Frame: Frame{Title: "Edit " + string(a.Login), Current: "customers"}, Login: a.Login, Fields: filled(
		"contact", string(a.Contact), "locale", cmp.Or(a.Locale, "en"), "plan", cmp.Or(a.Plan, "free"), "access", a.Access, "address", strings.Join(a.Addresses, " "),
		"alias", strings.Join(a.Aliases, " "), "inactive", a.Inactive)}
	if a.Quota != 0 {
		p.Fields.Values.Set("quota", mail.Size(a.Quota).Exact())
	}
	if a.Filtered {
		p.Fields.Values.Set("filtered", "yes")
	}
	return v.show("account-change", p)
}

func words(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func changeAccount(v *visit) error {
	login := mail.Login(v.r.PathValue("login"))
	p := &accountForm{Frame: Frame{Title: "Edit " + string(login), Current: "customers"}, Login: login, Fields: v.given()}
	contact, locale, plan, access, inactive := mail.Address(v.form("contact")), v.form("locale"), v.form("plan"), v.form("access"), v.form("inactive")
	addresses, aliases, filtered := words(v.form("address")), words(v.form("alias")), v.form("filtered") != ""
	quota, err := sizeOf(v.form("quota"))
	var put wire.Put
	if err == nil {
		put, err = v.api.SetAccount(v.ctx, login, wire.AccountPatch{Contact: &contact, Locale: &locale, Plan: &plan, Access: &access, Inactive: &inactive,
			Addresses: &addresses, Aliases: &aliases, Filtered: &filtered, Quota: &quota})
	}
	if err != nil {
		return v.again("account-change", p, &p.Fields, err, "quota", "quota", "alias", "alias", "alias", "local part", "contact", "contact", "address", "address")
	}
	if put.Warning != "" {
		return v.did(customerPath(login), Note{Kind: "look", Text: "Customer updated, but " + put.Warning + "."})
	}
	return v.did(customerPath(login), Note{Kind: "ok", Text: "Customer updated."})
}

type filterPageData struct {
	Frame
	Login  mail.Login
	Domain mail.Domain // empty: the account's own
	Groups []settingGroup
	On     bool
	Fields Fields
	Others []wire.Domain

	Unlisted []mail.Domain // at which every address gets mail, and only listed ones should
}

type settingGroup struct {
	Name     string
	Settings []wire.FilterSetting
}

func filterPage(v *visit) error { return showFilter(v, nil) }

func (v *visit) filter(login mail.Login, domain mail.Domain) (wire.FilterInForce, error) {
	if domain != "" {
		return v.api.DomainFilter(v.ctx, domain)
	}
	return v.api.AccountFilter(v.ctx, login)
}

func showFilter(v *visit, wrong error) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	p := &filterPageData{Frame: Frame{Title: "Filter settings for " + string(a.Login), Current: "customers"}, Login: a.Login, Domain: mail.Domain(v.r.FormValue("domain")), Others: a.Domains, Fields: v.given()}
	f, err := v.filter(a.Login, p.Domain)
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
		return v.again("account-filter", p, &p.Fields, wrong)
	}
	return v.show("account-filter", p)
}

// changeFilter sends what differs from what is in force: the rest follows whoever has chosen it. An
// empty value is his.
func changeFilter(v *visit) error {
	login, domain := mail.Login(v.r.PathValue("login")), mail.Domain(v.form("domain"))
	now, err := v.filter(login, domain)
	if err != nil {
		return err
	}
	own := "account"
	if domain != "" {
		own = "domain"
	}
	set := wire.Filters{}
	for _, s := range now.Settings {
		value, given := v.form("set-"+s.Key), v.r.PostForm.Has("set-"+s.Key)
		switch {
		case !given:
		case value == "" && s.From == own:
			set[s.Key] = ""
		case value != "" && (value != s.Value || s.From != own):
			set[s.Key] = value
		}
	}
	if len(set) == 0 {
		return v.did(customerPath(login)+"/filter", Note{Text: "No changes to save."})
	}
	if domain != "" {
		now, err = v.api.SetDomainFilter(v.ctx, domain, set)
	} else {
		now, err = v.api.SetAccountFilter(v.ctx, login, set)
	}
	if err != nil {
		return showFilter(v, err)
	}
	if now.NoEffect != "" {
		return v.did(customerPath(login), Note{Kind: "look", Text: v.plural(len(set), "setting") + " saved.",
			Undo: v.before(customerPath(login) + "/filter"), Word: "Review filter settings", Advice: "Warning: " + now.NoEffect + "."})
	}
	return v.did(customerPath(login), Note{Kind: "ok", Text: "Filter updated: " + v.plural(len(set), "setting") + " saved."})
}

type routeForm struct {
	Frame
	Login   mail.Login
	Domain  mail.Domain // empty: the account's
	Now     string
	Fields  Fields
	Trial   *wire.RouteTrial
	Domains []wire.Domain
}

func newRouteForm(v *visit) (*routeForm, error) {
	a, err := v.account()
	if err != nil {
		return nil, err
	}
	p := &routeForm{Frame: Frame{Title: "Route for " + string(a.Login), Current: "customers"}, Login: a.Login, Domain: mail.Domain(v.r.FormValue("domain")), Now: a.Route}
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

func routePage(v *visit) error {
	p, err := newRouteForm(v)
	if err != nil {
		return err
	}
	p.Fields = filled("route", p.Now)
	return v.show("account-route", p)
}

func changeRoute(v *visit) error {
	p, err := newRouteForm(v)
	if err != nil {
		return err
	}
	p.Fields = v.given()
	order := wire.RouteOrder{Route: v.form("route"), DryRun: v.form("do") == "try", Anyway: v.form("do") == "anyway"}
	var t wire.RouteTrial
	if p.Domain != "" {
		t, err = v.api.SetDomainRoute(v.ctx, p.Domain, order)
	} else {
		t, err = v.api.SetAccountRoute(v.ctx, p.Login, order)
	}
	if err != nil {
		return v.again("account-route", p, &p.Fields, err, "route", "route")
	}
	if t.Taken {
		return v.did(customerPath(p.Login), Note{Kind: "ok", Text: "Route changed to " + t.Route + ". Queued mail is being delivered there now."})
	}
	p.Trial, p.At = &t, time.Now()
	status := http.StatusOK
	if !order.DryRun {
		status = http.StatusUnprocessableEntity
	}
	return v.showAs("account-route", status, p)
}
