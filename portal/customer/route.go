package customer

import (
	"cmp"
	"net/http"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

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
