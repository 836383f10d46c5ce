package portal

import (
	"net/http"

	"bsmtpd/portal/customer"
	"bsmtpd/portal/login"
	"bsmtpd/portal/staff"
	"bsmtpd/portal/web"
	"bsmtpd/portal/webhooks"
)

// routes is every page.
func (s *Server) routes() {
	s.site.Mux.HandleFunc("GET /static/", s.file)
	s.site.Mux.HandleFunc("GET /{$}", s.site.RequireLogin(first))
	s.site.Mux.HandleFunc("GET /", s.site.RequireLogin(func(v *web.Request) error { return web.NotFound() }))
	s.site.Mux.HandleFunc("GET /favicon.ico", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })

	login.Register(s.site)
	staff.Register(s.site)
	customer.Register(s.site)
	webhooks.Register(s.site)
}

// first is the page that somebody sees first.
func first(v *web.Request) error {
	switch v.Me.Role {
	case "operator", "helpdesk":
		return staff.Dashboard(v)
	case "partner":
		return v.Redirect("/partner")
	case "reader":
		return v.Redirect("/my/quarantine")
	}
	return v.Redirect("/my/")
}
