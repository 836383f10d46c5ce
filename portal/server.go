// Package portal serves the web interface for staff, partners, customers and per-address quarantine users. Only
// presentation belongs here. Every page reads and changes data through api/client with the user's own session, so
// the API makes all authorization decisions.
//
// This package holds [Server], its [Config] and the embedded files: templates in pages/, static files, and the
// message catalogs en.txt and nl.txt. The handlers are in sub-packages:
//
//	web       request handling, role checks, rendering and translation, shared by all pages
//	login     logging in and out, and the user's own password, second factor and passkeys
//	customer  pages for customers, their partners and quarantine users
//	staff     pages for operators and the help desk
//	mailboxes the pages that manage user mailboxes, for both customers and staff
//	inbox     the page that manages links to emergency inboxes, for both customers and operators
//	webhooks  event and webhook pages, for both customers and staff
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
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/internal/i18n"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// Deps holds the dependencies of a Server.
type Deps struct {
	API      http.Handler // the API handler that authenticates callers by token
	Node     string       // name of this node
	Hostname string       // hostname of this node
	Version  string
	Log      *slog.Logger
	Metrics  *metric.Registry
}

// Server is the portal's HTTP handler. Create it with New.
type Server struct {
	deps     Deps
	settings atomic.Pointer[settings]
	site     func() *web.Site // built at the first request, so that an unused portal takes no memory

	requests *prometheus.CounterVec
	duration prometheus.Histogram
}

// settings holds the reloadable configuration of a Server.
type settings struct {
	web.Settings
	csrf *http.CrossOriginProtection
}

// New returns a portal server. c must have passed Config.Check.
func New(c Config, d Deps) *Server {
	zone := time.Local
	if c.TimeZone != "" {
		if z, err := time.LoadLocation(c.TimeZone); err == nil { // validated by Config.Check
			zone = z
		}
	}
	s := &Server{deps: d,
		requests: d.Metrics.CounterVec("portal_pages_total", "Portal pages served, by HTTP status class.", "status"),
		duration: d.Metrics.DurationHistogram("portal_page_seconds", "Portal response time, from request to last byte."),
	}
	s.SetConfig(c)
	s.site = sync.OnceValue(func() *web.Site { return s.newSite(zone) })
	return s
}

// newSite loads the static files and the message catalogs, and registers the pages.
func (s *Server) newSite(zone *time.Location) *web.Site {
	site := &web.Site{
		Mux: http.NewServeMux(), API: s.deps.API, Node: s.deps.Node, Version: s.deps.Version, Log: s.deps.Log, Zone: zone,
		Catalogs: map[string]i18n.Catalog{web.English: i18n.Parse(englishCatalog), web.Dutch: i18n.Parse(dutchCatalog)},
		Settings: func() *web.Settings { return &s.settings.Load().Settings },
	}
	files := loadAssets()
	site.SetTemplates(templateFS, files.urls)
	registerRoutes(site, files)
	return site
}

// SetConfig applies the settings that can be reloaded at run time.
func (s *Server) SetConfig(c Config) {
	c.Name = cmp.Or(c.Name, s.deps.Hostname)
	c.URL = strings.TrimRight(c.URL, "/")
	proxies, _ := mail.ParseNetworks(c.Proxies) // validated by Config.Check
	csrf, publicHost := http.NewCrossOriginProtection(), ""
	if u, err := url.Parse(strings.ToLower(c.URL)); err == nil && u.Host != "" {
		// Trust the public origin, because a reverse proxy may rewrite the Host header.
		publicHost = strings.TrimSuffix(u.Host, map[string]string{"https": ":443", "http": ":80"}[u.Scheme])
		_ = csrf.AddTrustedOrigin(u.Scheme + "://" + publicHost) // validated by Config.Check
	}
	s.settings.Store(&settings{csrf: csrf,
		Name: c.Name, URL: c.URL, PublicHost: publicHost, Help: c.Help, HelpNL: c.HelpNL, Proxies: proxies,
		SSO: web.SSO{Name: c.OIDC.displayName(), Operators: c.OIDC.Operators, Support: c.OIDC.Support, Helpdesk: c.OIDC.Helpdesk}})
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	h := w.Header()
	h.Set("Content-Security-Policy", web.ContentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	rec := &statusRecorder{ResponseWriter: w}
	defer func() {
		if p := recover(); p != nil {
			if p == http.ErrAbortHandler {
				panic(p)
			}
			s.deps.Log.Error("panic in portal handler; please report this bug", "path", web.LogPath(r), "panic", p, "stack", string(debug.Stack()))
			if rec.status == 0 {
				http.Error(rec, "Internal server error. See the server log for details.", http.StatusInternalServerError)
			}
		}
		s.requests.WithLabelValues(string('0'+byte(max(rec.status, 200)/100)) + "xx").Inc()
		s.duration.Observe(time.Since(start).Seconds())
	}()
	if err := s.settings.Load().csrf.Check(r); err != nil {
		http.Error(rec, crossOriginMessage(r), http.StatusForbidden)
		return
	}
	s.site().Mux.ServeHTTP(rec, r)
}

// crossOriginMessage returns the error text for a form that failed the CSRF check. If the browser sends no
// Sec-Fetch-Site header, the check compares Origin with Host. A reverse proxy may have rewritten Host, so the text
// then includes a hint for the administrator.
func crossOriginMessage(r *http.Request) string {
	text := "This form was submitted from another site and was rejected. Reload the page on this site and try again."
	if origin := r.Header.Get("Origin"); r.Header.Get("Sec-Fetch-Site") == "" && origin != "null" {
		text += fmt.Sprintf("\n\nIf you did submit it from this site, send this to the administrator: the form's origin is %.100q, but the "+
			"reverse proxy sent the host %.100q. The proxy must preserve the Host header, or portal.url must be set to the public URL.", origin, r.Host)
	}
	return text
}

// statusRecorder records the status code of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *statusRecorder) WriteHeader(status int) {
	if w.status == 0 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *statusRecorder) Write(b []byte) (int, error) {
	w.status = cmp.Or(w.status, http.StatusOK)
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *statusRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Proxies returns the networks of portal.proxies, which the API trusts too.
func (s *Server) Proxies() []netip.Prefix { return s.settings.Load().Proxies }
