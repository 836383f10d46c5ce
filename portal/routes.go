package portal

import (
	"net/http"

	"bsmtpd/portal/customer"
	"bsmtpd/portal/inbox"
	"bsmtpd/portal/login"
	"bsmtpd/portal/mailboxes"
	"bsmtpd/portal/staff"
	"bsmtpd/portal/web"
	"bsmtpd/portal/webhooks"
)

// registerRoutes registers the handlers of all portal pages.
func registerRoutes(site *web.Site, files assets) {
	site.Mux.HandleFunc("GET /static/", files.serve)
	site.Mux.HandleFunc("GET /{$}", site.RequireLogin(landingPage))
	site.Mux.HandleFunc("GET /", site.RequireLogin(func(req *web.Request) error { return web.NotFound() }))
	site.Mux.HandleFunc("GET /favicon.ico", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })

	login.Register(site)
	staff.Register(site)
	customer.Register(site)
	mailboxes.Register(site)
	inbox.Register(site)
	webhooks.Register(site)
}

// landingPage shows or redirects to the start page for the user's role.
func landingPage(req *web.Request) error {
	switch req.Me.Role {
	case "operator", "support", "helpdesk":
		return staff.Dashboard(req)
	case "partner":
		return req.Redirect("/partner")
	case "reader":
		return req.Redirect("/my/quarantine")
	}
	return req.Redirect("/my/")
}
