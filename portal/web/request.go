package web

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/internal/forwarded"
	"bsmtpd/mail"
)

// Request is one request, with who makes it.
type Request struct {
	Site   *Site
	Writer http.ResponseWriter
	HTTP   *http.Request
	Ctx    context.Context

	API      *client.Client // makes calls as the visitor; on customers' pages for their account
	Me       wire.Me
	Lang     string
	Base     string // of customers' pages: "/my", or "/as/jansen" for who looks at them
	tls      bool
	ClientIP string

	AsOf *wire.AsOf // the page shows what this node had then: the others are not reached
}

// Names of cookies.
const (
	SessionCookie      = "bsmtpd"       // a session's token
	PendingLoginCookie = "bsmtpd-half"  // of a log-in that was begun, by a password or a link
	OIDCCookie         = "bsmtpd-asked" // what an answer of portal.oidc belongs to
	NextCookie         = "bsmtpd-next"  // the page to return to after a login by link
	NoteCookie         = "bsmtpd-note"  // what was just done
	LangCookie         = "bsmtpd-lang"
)

// Handler shows a page, or does something and leads to one. An error that it returns is told.
type Handler func(*Request) error

// newRequest makes a visit of a request, without asking who it is.
func (s *Site) newRequest(w http.ResponseWriter, r *http.Request) *Request {
	addr, tls := forwarded.Client(r, s.Settings().Proxies)
	req := &Request{Site: s, Writer: w, HTTP: r, Ctx: r.Context(), tls: tls, ClientIP: addr.String()}
	req.Lang = req.language()
	req.API = client.Local(s.API, req.Cookie(SessionCookie), req.ClientIP)
	return req
}

// IsStaff reports whether the user has the operator or help desk role.
func (req *Request) IsStaff() bool { return req.Me.Role == "operator" || req.Me.Role == "helpdesk" }

// serve runs a page. Where the other nodes are not reached, it shows what this one has: whoever looks
// at a broken cluster needs that most.
func (req *Request) serve(h Handler) {
	err := h(req)
	if mail.KindOf(err) == mail.Unavailable && req.HTTP.Method == http.MethodGet && req.Ctx.Err() == nil {
		req.API.ReadStale(func(a wire.AsOf) { req.AsOf = &a })
		if serr := h(req); serr == nil {
			return
		}
	}
	if err != nil {
		req.renderError(err)
	}
}

// cookieName is a cookie's name. Where there is TLS, browsers take one that begins so from this host alone:
// no customer's web server below the same domain can put somebody into another one's session.
func (req *Request) cookieName(name string) string {
	if req.tls {
		return "__Host-" + name
	}
	return name
}

// Cookie returns the value of a cookie, or "" if the request does not have it.
func (req *Request) Cookie(name string) string {
	if c, err := req.HTTP.Cookie(req.cookieName(name)); err == nil {
		return c.Value
	}
	return ""
}

// SetCookie keeps a value with the browser until it is closed, or for a life; an empty value removes it.
func (req *Request) SetCookie(name, value string, ttl time.Duration) {
	c := http.Cookie{Name: req.cookieName(name), Value: value, Path: "/", HttpOnly: true, Secure: req.tls, SameSite: http.SameSiteLaxMode, MaxAge: int(ttl / time.Second)}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(req.Writer, &c)
}

// Redirect leads the browser on after a form.
func (req *Request) Redirect(path string) error {
	http.Redirect(req.Writer, req.HTTP, path, http.StatusSeeOther)
	return nil
}

// Note tells what was just done, on the next page.
type Note struct {
	Kind      string `json:"k,omitempty"` // ok, look, wrong
	Text      string `json:"t"`
	Undo      string `json:"u,omitempty"` // a page that offers to undo it
	UndoLabel string `json:"w,omitempty"` // what its link says

	Advice string `json:"a,omitempty"` // follows the link, and may contain commands
}

const maxNoteBytes = 1500 // bytes that a browser surely keeps

// RedirectWithNote leads on, and says there what was done.
func (req *Request) RedirectWithNote(path string, n Note) error {
	req.SetNote(n)
	return req.Redirect(path)
}

// SetNote lets the next page say something. It goes into a cookie: nothing that is secret may stand there.
func (req *Request) SetNote(n Note) {
	remaining := maxNoteBytes
	for _, text := range []*string{&n.Text, &n.Advice} {
		if len(*text) > remaining {
			*text = strings.ToValidUTF8((*text)[:remaining], "") + "…"
		}
		remaining = max(0, remaining-len(*text))
	}
	b, _ := json.Marshal(n) // texts always can be
	req.SetCookie(NoteCookie, base64.RawURLEncoding.EncodeToString(b), time.Minute)
}

// takeNote takes what was to be said.
func (req *Request) takeNote() *Note {
	text := req.Cookie(NoteCookie)
	if text == "" {
		return nil
	}
	req.SetCookie(NoteCookie, "", 0)
	b, err := base64.RawURLEncoding.DecodeString(text)
	var n Note
	if err != nil || json.Unmarshal(b, &n) != nil || n.Text == "" {
		return nil
	}
	if n.Undo != "" {
		n.Undo = LocalPath(n.Undo)
	}
	return &n
}

// LocalPath is an address on these pages; of any other the first page.
func LocalPath(path string) string {
	u, err := url.Parse(path)
	if path == "" || err != nil || u.Host != "" || u.Scheme != "" || !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.Contains(path, `\`) {
		return "/"
	}
	return path
}

// Referrer is the page that he comes from; another, if that is none of these.
func (req *Request) Referrer(fallback string) string {
	if u, err := url.Parse(req.HTTP.Referer()); err == nil && u.Host != "" && (u.Host == req.HTTP.Host || u.Host == req.Site.Settings().PublicHost) {
		return LocalPath(u.RequestURI())
	}
	return fallback
}

// redirectToLogin leads to the log-in, and from there back. why is "ended" if the session has, and "again" if what
// he wants needs a new one.
func (req *Request) redirectToLogin(reason string) {
	next := req.HTTP.URL.RequestURI()
	if req.HTTP.Method != http.MethodGet { // what a form said is lost; its page is not
		next = req.Referrer("/")
	}
	q := url.Values{}
	if next != "/" {
		q.Set("next", LocalPath(next))
	}
	if reason != "" {
		q.Set(reason, "1")
	}
	path := "/login"
	if len(q) > 0 {
		path += "?" + q.Encode()
	}
	req.Redirect(path)
}

// renderError tells an error, on a page of its own.
func (req *Request) renderError(err error) {
	kind := mail.KindOf(err)
	if errors.Is(err, context.Canceled) {
		return // nobody is there any more
	}
	if limited, ok := errors.AsType[*wire.RateLimited](err); ok {
		req.showRateLimit(limited.RetryAfter)
		return
	}
	if kind == mail.Denied && req.Me.Name == "" && req.Cookie(SessionCookie) != "" {
		req.SetCookie(SessionCookie, "", 0)
		req.redirectToLogin("ended")
		return
	}
	if kind == mail.Denied && strings.Contains(err.Error(), wire.LogInAgain) {
		req.redirectToLogin("again")
		return
	}
	if kind == mail.Other || kind == mail.Broken {
		req.Site.Log.Error("cannot serve portal page", "path", req.HTTP.URL.Path, "error", err)
	}
	req.Writer.Header().Set("Content-Type", "text/html; charset=utf-8")
	p := errorPage{Kind: kind.String(), Text: req.PublicErrorText(kind, err), Missing: kind == mail.NotFound, Refused: kind == mail.Denied, Temporary: kind == mail.Unavailable}
	if serr := req.RenderStatus("error", wire.StatusOf(kind), &p); serr != nil {
		http.Error(req.Writer, err.Error(), wire.StatusOf(kind))
	}
}

// PublicErrorText is what somebody is told of an error. Customers can do nothing with one of ours, and it may name our files.
func (req *Request) PublicErrorText(kind mail.Kind, err error) string {
	if kind == mail.NotFound && !req.IsStaff() {
		return req.Text("error.missing-more")
	}
	if (kind == mail.Other || kind == mail.Broken) && !req.IsStaff() {
		return req.Text("error.ours")
	}
	return err.Error()
}

type errorPage struct {
	Frame
	Kind, Text                  string
	Missing, Refused, Temporary bool
}

// Query returns a query parameter without surrounding spaces.
func (req *Request) Query(name string) string {
	return strings.TrimSpace(req.HTTP.URL.Query().Get(name))
}

// Form returns a posted form value without surrounding spaces.
func (req *Request) Form(name string) string { return strings.TrimSpace(req.HTTP.PostFormValue(name)) }

// Login is whose pages these are.
func (req *Request) Login() mail.Login { return req.Me.Account }
