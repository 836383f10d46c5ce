// Package portal serves the web interface for operators, customers and readers of a single address.
// Only presentation belongs here. Every page reads and changes data through api/client with the
// user's own session, so the API makes all authorization decisions.
//
// This package holds [Server], its configuration and the embedded files: templates in pages/, static files, and the
// message catalogs en.txt and nl.txt. The handlers are in sub-packages:
//
//   - web: request handling, role checks, rendering and translation, shared by all pages
//   - login: logging in and out, and the user's own password, second factor and passkeys
//   - customer: pages for customers, their partners and readers of a single address
//   - staff: pages for operators and the help desk
//   - webhooks: event and webhook pages, for both customers and staff
package portal

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/i18n"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Deps is what a Server works with.
type Deps struct {
	API     http.Handler // its calls, as callers with a token have them
	Node    string       // name of this node
	Host    string       // its host name
	Version string
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Server is the pages. Make it with New.
type Server struct {
	deps  Deps
	set   atomic.Pointer[settings]
	site  *web.Site
	files files

	served *prometheus.CounterVec
	took   prometheus.Histogram
}

type settings struct {
	web.Settings
	guard *http.CrossOriginProtection
}

// New makes the pages.
func New(c Config, d Deps) *Server {
	zone := time.Local
	if c.Zone != "" {
		if z, err := time.LoadLocation(c.Zone); err == nil { // Check has seen it
			zone = z
		}
	}
	s := &Server{deps: d,
		served: d.Metrics.CounterVec("portal_pages_total", "Portal pages served, by HTTP status class.", "status"),
		took:   d.Metrics.DurationHistogram("portal_page_seconds", "Portal response time, from request to last byte."),
	}
	s.SetConfig(c)
	s.files = newFiles()
	s.site = &web.Site{
		Mux: http.NewServeMux(), API: d.API, Node: d.Node, Version: d.Version, Log: d.Log, Zone: zone,
		Catalogs: map[string]i18n.Catalog{web.English: i18n.Parse(englishText), web.Dutch: i18n.Parse(dutchText)},
		Settings: func() *web.Settings { return &s.set.Load().Settings },
	}
	s.site.ParseTemplates(sources, s.files.names)
	s.routes()
	return s
}

// SetConfig takes what can change while running.
func (s *Server) SetConfig(c Config) {
	c.Name = cmp.Or(c.Name, s.deps.Host)
	c.URL = strings.TrimRight(c.URL, "/")
	proxies, _ := mail.ParseNetworks(c.Proxies) // Check has seen them
	guard, home := http.NewCrossOriginProtection(), ""
	if u, err := url.Parse(strings.ToLower(c.URL)); err == nil && u.Host != "" {
		// A web server in front may call these pages by another name than people do.
		home = strings.TrimSuffix(u.Host, map[string]string{"https": ":443", "http": ":80"}[u.Scheme])
		_ = guard.AddTrustedOrigin(u.Scheme + "://" + home) // Check has seen that it is one
	}
	s.set.Store(&settings{guard: guard, Settings: web.Settings{
		Name: c.Name, URL: c.URL, PublicHost: home, Help: c.Help, HelpNL: c.HelpNL, Proxies: proxies,
		SSO: web.SSO{Name: c.OIDC.called(), Operators: c.OIDC.Operators, Helpdesk: c.OIDC.Helpdesk},
	}})
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	began := time.Now()
	h := w.Header()
	h.Set("Content-Security-Policy", web.ContentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	out := &recorder{ResponseWriter: w}
	defer func() {
		if p := recover(); p != nil {
			if p == http.ErrAbortHandler {
				panic(p)
			}
			s.deps.Log.Error("panic in portal handler; please report this bug", "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			if out.status == 0 {
				http.Error(out, "Internal server error. See the server log for details.", http.StatusInternalServerError)
			}
		}
		s.served.WithLabelValues(string('0'+byte(max(out.status, 200)/100)) + "xx").Inc()
		s.took.Observe(time.Since(began).Seconds())
	}()
	if err := s.set.Load().guard.Check(r); err != nil {
		http.Error(out, foreign(r), http.StatusForbidden)
		return
	}
	s.site.Mux.ServeHTTP(out, r)
}

// foreign says why a form was refused. A browser that does not know itself whether a form is from the same site lets
// us compare names, and a web server in front may have changed ours.
func foreign(r *http.Request) string {
	text := "This form was submitted from another site and was rejected. Reload the page on this site and try again."
	if from := r.Header.Get("Origin"); r.Header.Get("Sec-Fetch-Site") == "" && from != "null" {
		text += fmt.Sprintf("\n\nIf you did submit it from this site, send this to the administrator: the form's origin is %.100q, but the "+
			"reverse proxy sent the host %.100q. The proxy must preserve the Host header, or portal.url must be set to the public URL.", from, r.Host)
	}
	return text
}

// recorder remembers the status.
type recorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *recorder) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *recorder) Write(b []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Proxies returns the networks of portal.proxies, which the API trusts too.
func (s *Server) Proxies() []netip.Prefix { return s.set.Load().Proxies }
