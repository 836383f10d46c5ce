// Package web provides what all portal pages share: sessions and cookies, role checks, forms, templates, translation
// and error pages.
//
// A [Site] holds the routes, templates and settings. Each page is a [Handler] that receives a [Request], and renders a
// struct that embeds [Frame].
package web

import (
	"html/template"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"bsmtpd/internal/i18n"
)

// Site is the state that all requests share. Set its fields, call SetTemplates and register the pages before serving
// the first request.
type Site struct {
	Mux      *http.ServeMux
	API      http.Handler // the HTTP API, with token authentication
	Node     string       // name of this node
	Version  string
	Log      *slog.Logger
	Zone     *time.Location
	Catalogs map[string]i18n.Catalog // by language
	Settings func() *Settings        // returns the current settings, which a reload replaces

	templates     map[string]func() *template.Template // by language
	inboxPatterns []string                             // the routes that an emergency inbox has
}

// Settings is the part of the portal's configuration that pages use.
type Settings struct {
	Name         string // of the provider
	URL          string // public URL without a trailing slash, or empty
	PublicHost   string // the host of URL, as browsers send it
	Help, HelpNL string // support contact in English and Dutch
	Proxies      []netip.Prefix
	SSO          SSO
}

// SSO describes the OpenID Connect provider for staff logins.
type SSO struct {
	Name                         string   // empty if single sign-on is not configured
	Operators, Support, Helpdesk []string // the groups that have each role
}
