package customer

import (
	"cmp"
	"net/http"
	"slices"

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
