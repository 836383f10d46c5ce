package portal

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

type customerSettingsPage struct {
	Frame
	Info    wire.AccountInfo
	Domains []wire.Domain
	Offers  []wire.Offer
	Trail   []trailLine

	Contact, ContactWrong string
	Route, RouteOf        string
	Trial                 *wire.RouteTrial // what became of a route that was tried
	RouteWrong            string
}

func customerSettings(v *visit) error { return v.showSettings(http.StatusOK, &customerSettingsPage{}) }

func (v *visit) showSettings(status int, p *customerSettingsPage) error {
	p.Title, p.Current = v.say("menu.settings"), "settings"
	var err error
	if p.Info, err = v.api.Account(v.ctx, v.login()); err != nil {
		return err
	}
	if p.ContactWrong == "" {
		p.Contact = string(p.Info.Contact)
	}
	if p.Trial == nil && p.RouteWrong == "" {
		p.Route = p.Info.Route
	}
	p.Domains = p.Info.Domains[:min(len(p.Info.Domains), pickedDomains)]
	if p.Offers, err = v.api.Offers(v.ctx, v.login()); err != nil {
		return err
	}
	t, err := v.api.Trail(v.ctx, v.login(), 0, 5)
	if err != nil {
		return err
	}
	p.Trail = v.trailLines(t.Records)
	return v.showAs("customer-settings", status, p)
}

func customerSetContact(v *visit) error {
	to, locale := mail.Address(v.form("contact")), v.form("locale")
	err := v.api.SetContact(v.ctx, v.login(), wire.PutContact{Contact: &to, Locale: &locale})
	if mail.KindOf(err) == mail.Invalid {
		wrong := v.say("settings.no-address")
		if strings.Contains(err.Error(), wire.NoDot) {
			wrong = v.say("settings.no-dot")
		} else if strings.Contains(err.Error(), wire.NoSuchDomain) {
			wrong = v.say("settings.no-domain", "domain", string(to.Domain()))
		}
		return v.showSettings(http.StatusUnprocessableEntity, &customerSettingsPage{Contact: string(to), ContactWrong: wrong})
	}
	if err != nil {
		return err
	}
	return v.did(v.base+"/settings", Note{Kind: "ok", Text: v.say("settings.saved")})
}

// customerSetRoute has a new route tried. It is taken if the trial passes; what went wrong is shown on the
// answer itself.
func customerSetRoute(v *visit) error {
	p := &customerSettingsPage{Route: v.form("route"), RouteOf: v.form("domain")}
	order := wire.RouteOrder{Route: p.Route, Locale: v.lang}
	var trial wire.RouteTrial
	var err error
	if p.RouteOf != "" {
		trial, err = v.api.SetDomainRoute(v.ctx, mail.Domain(p.RouteOf), order)
	} else {
		trial, err = v.api.SetAccountRoute(v.ctx, v.login(), order)
	}
	switch kind := mail.KindOf(err); {
	case err == nil && trial.Taken:
		return v.did(v.base+"/settings", Note{Kind: "ok", Text: v.say("settings.route-taken", "route", trial.Route)})
	case err == nil:
		for i := range trial.Checks { // a trial speaks his language by itself, with advice that others get apart
			trial.Checks[i].Do = trial.Checks[i].Advice
			trial.Checks[i].Found = v.routeResult(trial.Checks[i].Found)
		}
		p.Trial = &trial
	case kind == mail.Invalid:
		p.RouteWrong = v.say("settings.route-wrong")
	case kind == mail.Limit:
		p.RouteWrong = v.say("settings.route-often")
	default:
		return err
	}
	return v.showSettings(http.StatusUnprocessableEntity, p)
}

type customerOrderForm struct {
	Frame
	wire.Offer
	Offered, Cost string
	Changed       bool // the price is another one than he has seen
}

func customerOrderPage(v *visit) error { return v.showOrder(http.StatusOK, v.query("offer"), false) }

func (v *visit) showOrder(status int, name string, changed bool) error {
	offers, err := v.api.Offers(v.ctx, v.login())
	if err != nil {
		return err
	}
	i := slices.IndexFunc(offers, func(o wire.Offer) bool { return o.Name == name })
	if i < 0 {
		return noPage()
	}
	p := &customerOrderForm{Frame: Frame{Title: v.say("order.title"), Current: "settings"}, Offer: offers[i], Changed: changed}
	p.Offered, p.Cost = v.wording(&p.Offer)
	return v.showAs("customer-order", status, p)
}

// wording is an offer in his language.
func (v *visit) wording(o *wire.Offer) (name, price string) {
	name, price = o.Name, o.Price
	if v.lang == dutch && o.NameNL != "" {
		name = o.NameNL
	}
	if v.lang == dutch && o.PriceNL != "" {
		price = o.PriceNL
	}
	return name, price
}

func customerOrder(v *visit) error {
	name := v.form("offer")
	err := v.api.Order(v.ctx, v.login(), wire.PutOrder{Name: name, Price: v.form("price")})
	if mail.KindOf(err) == mail.Conflict {
		return v.showOrder(http.StatusConflict, name, true)
	}
	if err != nil {
		return err
	}
	return v.did(v.base+"/settings", Note{Kind: "ok", Text: v.say("order.done")})
}
