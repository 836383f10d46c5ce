package customer

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// settingsPage is the template data for the account settings.
type settingsPage struct {
	web.Frame
	Info   wire.AccountInfo
	Offers []wire.Offer
	Audit  []auditLine

	InboxLinks bool // the user can create inbox links

	Fields        web.Fields
	OutageChoices []outageChoice
	OutageWarning string
}

func showSettings(req *web.Request) error { return renderSettings(req, "") }

// renderSettings shows the settings. If contactError is not empty, the page shows it together with the posted values.
func renderSettings(req *web.Request, contactError string) (err error) {
	p := &settingsPage{Title: req.Text("menu.settings"), Current: "settings"}
	if p.Info, err = req.API.Account(req.Ctx, req.Login()); err != nil {
		return err
	}
	p.Fields = web.NewFields("contact", string(p.Info.Contact), "locale", cmp.Or(p.Info.Locale, web.English), "after", "default")
	if p.Info.OutageNotice != nil {
		p.Fields.Values.Set("after", *p.Info.OutageNotice)
	}
	p.InboxLinks = req.OffersInboxLinks(&p.Info)
	p.OutageChoices = outageChoices(req, p.Fields.Value("after"), p.Info.Outage.Default)
	p.OutageWarning = outageWarning(req, &p.Info)
	if p.Offers, err = req.API.Offers(req.Ctx, req.Login()); err != nil {
		return err
	}
	audit, err := req.API.AccountAudit(req.Ctx, req.Login(), 0, 5)
	if err != nil {
		return err
	}
	p.Audit = auditLines(req, audit.Records)
	if contactError == "" {
		return req.Render("customer-settings", p)
	}
	p.Fields = req.PostedFields()
	p.Fields.Error = contactError
	return req.RenderStatus("customer-settings", http.StatusUnprocessableEntity, p)
}

// updateSettings saves the contact address, the language and the outage notice. A partner's form has only the last.
func updateSettings(req *web.Request) error {
	contact := mail.Address(req.Form("contact"))
	put := wire.PutContact{Contact: web.IfChanged(req, "contact", contact), Locale: web.IfChanged(req, "locale", req.Form("locale"))}
	var err error
	if req.HTTP.PostForm.Has("contact") && put != (wire.PutContact{}) {
		err = req.API.SetContact(req.Ctx, req.Login(), put)
	}
	if code := mail.CodeOf(err); code == mail.CodeDomainWithoutDot || code == mail.CodeDomainNotInDNS {
		return renderSettings(req, req.CodeText(code, "domain", string(contact.Domain())))
	}
	if mail.KindOf(err) == mail.Invalid {
		return renderSettings(req, req.Text("settings.no-address"))
	}
	if err == nil && req.Form("after") != "" && req.Changed("after") {
		_, err = req.API.SetOutageNotice(req.Ctx, req.Login(), wire.PutOutageNotice{After: req.Form("after")})
	}
	if err != nil {
		return err
	}
	return redirectAfterSaving(req)
}

// routePage is the template data for changing a route.
type routePage struct {
	web.Frame
	Info wire.AccountInfo

	Route, RouteDomain string
	RouteAddresses     string
	TestResult         *wire.RouteTestResult // result of a failed route test; nil otherwise
	RouteError         string
}

func showRoute(req *web.Request) error { return renderRoute(req, http.StatusOK, &routePage{}) }

func renderRoute(req *web.Request, status int, p *routePage) (err error) {
	p.Title, p.Current = req.Text("settings.route"), "settings"
	if p.Info, err = req.API.Account(req.Ctx, req.Login()); err != nil {
		return err
	}
	if status == http.StatusOK {
		p.Route = p.Info.Route
	}
	return req.RenderStatus("customer-route", status, p)
}

// updateRoute tests a new route and saves it if the test passes. Otherwise it shows the test results.
func updateRoute(req *web.Request) error {
	p := &routePage{Route: strings.TrimSpace(req.PostedFields().Value("route")), RouteDomain: req.Form("domain"), RouteAddresses: req.Form("addresses")}
	change := wire.RouteRequest{Route: req.Form("route"), RoutePassword: req.HTTP.PostFormValue("route-password"), Locale: req.Lang}
	var result wire.RouteTestResult
	var err error
	addresses := strings.Fields(strings.NewReplacer(",", " ", ";", " ").Replace(p.RouteAddresses))
	switch {
	case len(addresses) > 0:
		_, name, _ := strings.Cut(addresses[0], "@")
		if name = cmp.Or(name, p.RouteDomain); name == "" {
			err = mail.Fail(mail.Invalid, "the address has no domain")
			break
		}
		result, err = req.API.SetAddressRoute(req.Ctx, mail.Domain(name), wire.AddressRouteRequest{Addresses: addresses, RouteRequest: change})
	case p.RouteDomain != "":
		result, err = req.API.SetDomainRoute(req.Ctx, mail.Domain(p.RouteDomain), change)
	default:
		result, err = req.API.SetAccountRoute(req.Ctx, req.Login(), change)
	}
	switch kind := mail.KindOf(err); {
	case err == nil && result.Taken:
		saved := req.Text("settings.saved")
		delivered := req.Text("settings.route-saved", "route", result.Route)
		if len(addresses) > 0 {
			delivered = saved
		}
		return req.RedirectWithNote(req.Base+"/settings", req.RouteSavedNote(req.Login(), &result, delivered, saved))
	case err == nil:
		for i := range result.Checks { // Advice is already translated here, but the template reads it from Do
			result.Checks[i].Do = result.Checks[i].Advice
		}
		p.TestResult = &result
	case len(addresses) > 0 && (kind == mail.Invalid || kind == mail.NotFound || kind == mail.Exists):
		p.RouteError = req.Text("settings.route-addresses-wrong")
	case kind == mail.Invalid:
		p.RouteError = req.Text("settings.route-wrong")
	case mail.CodeOf(err) == mail.CodeProviderOnly:
		p.RouteError = req.CodeText(mail.CodeProviderOnly)
	case kind == mail.Limit:
		p.RouteError = req.Text("settings.route-rate-limit")
	default:
		return err
	}
	return renderRoute(req, http.StatusUnprocessableEntity, p)
}

// orderPage is the template data for confirming an order.
type orderPage struct {
	web.Frame
	wire.Offer
	Offered, Cost string
	Changed       bool // the price has changed since the customer saw it
}

func showOrder(req *web.Request) error {
	return renderOrder(req, http.StatusOK, req.Query("offer"), false)
}

func renderOrder(req *web.Request, status int, name string, priceChanged bool) error {
	offers, err := req.API.Offers(req.Ctx, req.Login())
	if err != nil {
		return err
	}
	i := slices.IndexFunc(offers, func(o wire.Offer) bool { return o.Name == name })
	if i < 0 {
		return web.NotFound()
	}
	p := &orderPage{Title: req.Text("order.title"), Current: "settings", Offer: offers[i], Changed: priceChanged}
	p.Offered, p.Cost = localizeOffer(req, &p.Offer)
	return req.RenderStatus("customer-order", status, p)
}

// localizeOffer returns an offer's name and price in the user's language.
func localizeOffer(req *web.Request, o *wire.Offer) (name, price string) {
	name, price = o.Name, o.Price
	if req.Lang == web.Dutch && o.NameNL != "" {
		name = o.NameNL
	}
	if req.Lang == web.Dutch && o.PriceNL != "" {
		price = o.PriceNL
	}
	return name, price
}

func placeOrder(req *web.Request) error {
	name := req.Form("offer")
	err := req.API.Order(req.Ctx, req.Login(), wire.PutOrder{Name: name, Price: req.Form("price")})
	if mail.KindOf(err) == mail.Conflict {
		return renderOrder(req, http.StatusConflict, name, true)
	}
	if err != nil {
		return err
	}
	return req.Confirm(req.Base+"/settings", req.Text("order.done"))
}
