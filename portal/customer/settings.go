package customer

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type customerSettingsPage struct {
	web.Frame
	Info    wire.AccountInfo
	Domains []wire.Domain
	Offers  []wire.Offer
	Trail   []trailLine

	Contact, ContactWrong string
	Route, RouteOf        string
	Trial                 *wire.RouteTrial // what became of a route that was tried
	RouteWrong            string
}

func customerSettings(v *web.Request) error {
	return showSettings(v, http.StatusOK, &customerSettingsPage{})
}

func showSettings(v *web.Request, status int, p *customerSettingsPage) error {
	p.Title, p.Current = v.Text("menu.settings"), "settings"
	var err error
	if p.Info, err = v.API.Account(v.Ctx, v.Login()); err != nil {
		return err
	}
	if p.ContactWrong == "" {
		p.Contact = string(p.Info.Contact)
	}
	if p.Trial == nil && p.RouteWrong == "" {
		p.Route = p.Info.Route
	}
	p.Domains = p.Info.Domains[:min(len(p.Info.Domains), pickedDomains)]
	if p.Offers, err = v.API.Offers(v.Ctx, v.Login()); err != nil {
		return err
	}
	t, err := v.API.Trail(v.Ctx, v.Login(), 0, 5)
	if err != nil {
		return err
	}
	p.Trail = trailLines(v, t.Records)
	return v.RenderStatus("customer-settings", status, p)
}

func customerSetContact(v *web.Request) error {
	to, locale := mail.Address(v.Form("contact")), v.Form("locale")
	err := v.API.SetContact(v.Ctx, v.Login(), wire.PutContact{Contact: &to, Locale: &locale})
	if mail.KindOf(err) == mail.Invalid {
		wrong := v.Text("settings.no-address")
		if strings.Contains(err.Error(), wire.NoDot) {
			wrong = v.Text("settings.no-dot")
		} else if strings.Contains(err.Error(), wire.NoSuchDomain) {
			wrong = v.Text("settings.no-domain", "domain", string(to.Domain()))
		}
		return showSettings(v, http.StatusUnprocessableEntity, &customerSettingsPage{Contact: string(to), ContactWrong: wrong})
	}
	if err != nil {
		return err
	}
	return v.RedirectWithNote(v.Base+"/settings", web.Note{Kind: "ok", Text: v.Text("settings.saved")})
}

// customerSetRoute has a new route tried. It is taken if the trial passes; what went wrong is shown on the
// answer itself.
func customerSetRoute(v *web.Request) error {
	p := &customerSettingsPage{Route: v.Form("route"), RouteOf: v.Form("domain")}
	order := wire.RouteOrder{Route: p.Route, Locale: v.Lang}
	var trial wire.RouteTrial
	var err error
	if p.RouteOf != "" {
		trial, err = v.API.SetDomainRoute(v.Ctx, mail.Domain(p.RouteOf), order)
	} else {
		trial, err = v.API.SetAccountRoute(v.Ctx, v.Login(), order)
	}
	switch kind := mail.KindOf(err); {
	case err == nil && trial.Taken:
		return v.RedirectWithNote(v.Base+"/settings", web.Note{Kind: "ok", Text: v.Text("settings.route-taken", "route", trial.Route)})
	case err == nil:
		for i := range trial.Checks { // a trial speaks his language by itself, with advice that others get apart
			trial.Checks[i].Do = trial.Checks[i].Advice
			trial.Checks[i].Found = routeResult(v, trial.Checks[i].Found)
		}
		p.Trial = &trial
	case kind == mail.Invalid:
		p.RouteWrong = v.Text("settings.route-wrong")
	case kind == mail.Limit:
		p.RouteWrong = v.Text("settings.route-often")
	default:
		return err
	}
	return showSettings(v, http.StatusUnprocessableEntity, p)
}

type customerOrderForm struct {
	web.Frame
	wire.Offer
	Offered, Cost string
	Changed       bool // the price is another one than he has seen
}

func customerOrderPage(v *web.Request) error {
	return showOrder(v, http.StatusOK, v.Query("offer"), false)
}

func showOrder(v *web.Request, status int, name string, changed bool) error {
	offers, err := v.API.Offers(v.Ctx, v.Login())
	if err != nil {
		return err
	}
	i := slices.IndexFunc(offers, func(o wire.Offer) bool { return o.Name == name })
	if i < 0 {
		return web.NotFound()
	}
	p := &customerOrderForm{Frame: web.Frame{Title: v.Text("order.title"), Current: "settings"}, Offer: offers[i], Changed: changed}
	p.Offered, p.Cost = wording(v, &p.Offer)
	return v.RenderStatus("customer-order", status, p)
}

// wording is an offer in his language.
func wording(v *web.Request, o *wire.Offer) (name, price string) {
	name, price = o.Name, o.Price
	if v.Lang == web.Dutch && o.NameNL != "" {
		name = o.NameNL
	}
	if v.Lang == web.Dutch && o.PriceNL != "" {
		price = o.PriceNL
	}
	return name, price
}

func customerOrder(v *web.Request) error {
	name := v.Form("offer")
	err := v.API.Order(v.Ctx, v.Login(), wire.PutOrder{Name: name, Price: v.Form("price")})
	if mail.KindOf(err) == mail.Conflict {
		return showOrder(v, http.StatusConflict, name, true)
	}
	if err != nil {
		return err
	}
	return v.RedirectWithNote(v.Base+"/settings", web.Note{Kind: "ok", Text: v.Text("order.done")})
}
