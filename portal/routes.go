package portal

import (
	"net/http"

	"bsmtpd/portal/customer"
	"bsmtpd/portal/login"
	"bsmtpd/portal/staff"
	"bsmtpd/portal/web"
	"bsmtpd/portal/webhooks"
)

// registerRoutes registers the handlers of all portal pages.
func (s *Server) registerRoutes() {
	s.site.Mux.HandleFunc("GET /static/", s.serveAsset)
	s.site.Mux.HandleFunc("GET /{$}", s.site.RequireLogin(landingPage))
	s.site.Mux.HandleFunc("GET /", s.site.RequireLogin(func(req *web.Request) error { return web.NotFound() }))
	s.site.Mux.HandleFunc("GET /favicon.ico", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })

	login.Register(s.site)
	staff.Register(s.site)
	customer.Register(s.site)
	webhooks.Register(s.site)
}

// landingPage shows or redirects to the start page for the user's role.
func landingPage(req *web.Request) error {
	switch req.Me.Role {
	case "operator", "helpdesk":
		return staff.Dashboard(req)
	case "partner":
		return req.Redirect("/partner")
	case "reader":
		return req.Redirect("/my/quarantine")
	}
	return req.Redirect("/my/")
}
