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
	IssuerCookie       = "bsmtpd-asked" // what an answer of portal.oidc belongs to
	NextCookie         = "bsmtpd-next"  // the page to return to after a login by link
	NoteCookie         = "bsmtpd-note"  // what was just done
	LangCookie         = "bsmtpd-lang"
)

// Handler shows a page, or does something and leads to one. An error that it returns is told.
type Handler func(*Request) error

// begin makes a visit of a request, without asking who it is.
func (s *Site) begin(w http.ResponseWriter, r *http.Request) *Request {
	from, tls := forwarded.Client(r, s.Settings().Proxies)
	v := &Request{Site: s, Writer: w, HTTP: r, Ctx: r.Context(), tls: tls, ClientIP: from.String()}
	v.Lang = v.language()
	v.API = client.Local(s.API, v.Cookie(SessionCookie), v.ClientIP)
	return v
}

// IsStaff reports whether the user has the operator or help desk role.
func (v *Request) IsStaff() bool { return v.Me.Role == "operator" || v.Me.Role == "helpdesk" }

// serve runs a page. Where the other nodes are not reached, it shows what this one has: whoever looks
// at a broken cluster needs that most.
func (v *Request) serve(p Handler) {
	err := p(v)
	if mail.KindOf(err) == mail.Unavailable && v.HTTP.Method == http.MethodGet && v.Ctx.Err() == nil {
		v.API.ReadStale(func(a wire.AsOf) { v.AsOf = &a })
		if serr := p(v); serr == nil {
			return
		}
	}
	if err != nil {
		v.fail(err)
	}
}

// named is a cookie's name. Where there is TLS, browsers take one that begins so from this host alone:
// no customer's web server below the same domain can put somebody into another one's session.
func (v *Request) named(name string) string {
	if v.tls {
		return "__Host-" + name
	}
	return name
}

// Cookie returns the value of a cookie, or "" if the request does not have it.
func (v *Request) Cookie(name string) string {
	if c, err := v.HTTP.Cookie(v.named(name)); err == nil {
		return c.Value
	}
	return ""
}

// SetCookie keeps a value with the browser until it is closed, or for a life; an empty value removes it.
func (v *Request) SetCookie(name, value string, life time.Duration) {
	c := http.Cookie{Name: v.named(name), Value: value, Path: "/", HttpOnly: true, Secure: v.tls, SameSite: http.SameSiteLaxMode, MaxAge: int(life / time.Second)}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(v.Writer, &c)
}

// Redirect leads the browser on after a form.
func (v *Request) Redirect(path string) error {
	http.Redirect(v.Writer, v.HTTP, path, http.StatusSeeOther)
	return nil
}

// Note tells what was just done, on the next page.
type Note struct {
	Kind string `json:"k,omitempty"` // ok, look, wrong
	Text string `json:"t"`
	Undo string `json:"u,omitempty"` // a page that offers to undo it
	Word string `json:"w,omitempty"` // what its link says

	Advice string `json:"a,omitempty"` // follows the link, and may contain commands
}

const maxNote = 1500 // bytes that a browser surely keeps

// RedirectWithNote leads on, and says there what was done.
func (v *Request) RedirectWithNote(path string, n Note) error {
	v.SetNote(n)
	return v.Redirect(path)
}

// SetNote lets the next page say something. It goes into a cookie: nothing that is secret may stand there.
func (v *Request) SetNote(n Note) {
	room := maxNote
	for _, text := range []*string{&n.Text, &n.Advice} {
		if len(*text) > room {
			*text = strings.ToValidUTF8((*text)[:room], "") + "…"
		}
		room = max(0, room-len(*text))
	}
	b, _ := json.Marshal(n) // texts always can be
	v.SetCookie(NoteCookie, base64.RawURLEncoding.EncodeToString(b), time.Minute)
}

// note takes what was to be said.
func (v *Request) note() *Note {
	text := v.Cookie(NoteCookie)
	if text == "" {
		return nil
	}
	v.SetCookie(NoteCookie, "", 0)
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
func (v *Request) Referrer(other string) string {
	if u, err := url.Parse(v.HTTP.Referer()); err == nil && u.Host != "" && (u.Host == v.HTTP.Host || u.Host == v.Site.Settings().PublicHost) {
		return LocalPath(u.RequestURI())
	}
	return other
}

// toLogIn leads to the log-in, and from there back. why is "ended" if the session has, and "again" if what
// he wants needs a new one.
func (v *Request) toLogIn(why string) {
	next := v.HTTP.URL.RequestURI()
	if v.HTTP.Method != http.MethodGet { // what a form said is lost; its page is not
		next = v.Referrer("/")
	}
	q := url.Values{}
	if next != "/" {
		q.Set("next", LocalPath(next))
	}
	if why != "" {
		q.Set(why, "1")
	}
	path := "/login"
	if len(q) > 0 {
		path += "?" + q.Encode()
	}
	v.Redirect(path)
}

// fail tells an error, on a page of its own.
func (v *Request) fail(err error) {
	kind := mail.KindOf(err)
	if errors.Is(err, context.Canceled) {
		return // nobody is there any more
	}
	if limited, ok := errors.AsType[*wire.RateLimited](err); ok {
		v.showRateLimit(limited.RetryAfter)
		return
	}
	if kind == mail.Denied && v.Me.Name == "" && v.Cookie(SessionCookie) != "" {
		v.SetCookie(SessionCookie, "", 0)
		v.toLogIn("ended")
		return
	}
	if kind == mail.Denied && strings.Contains(err.Error(), wire.LogInAgain) {
		v.toLogIn("again")
		return
	}
	if kind == mail.Other || kind == mail.Broken {
		v.Site.Log.Error("cannot serve portal page", "path", v.HTTP.URL.Path, "error", err)
	}
	v.Writer.Header().Set("Content-Type", "text/html; charset=utf-8")
	p := errorPage{Kind: kind.String(), Text: v.PublicErrorText(kind, err), Missing: kind == mail.NotFound, Refused: kind == mail.Denied, Later: kind == mail.Unavailable}
	if serr := v.RenderStatus("error", wire.StatusOf(kind), &p); serr != nil {
		http.Error(v.Writer, err.Error(), wire.StatusOf(kind))
	}
}

// PublicErrorText is what somebody is told of an error. Customers can do nothing with one of ours, and it may name our files.
func (v *Request) PublicErrorText(kind mail.Kind, err error) string {
	if kind == mail.NotFound && !v.IsStaff() {
		return v.Text("error.missing-more")
	}
	if (kind == mail.Other || kind == mail.Broken) && !v.IsStaff() {
		return v.Text("error.ours")
	}
	return err.Error()
}

type errorPage struct {
	Frame
	Kind, Text              string
	Missing, Refused, Later bool
}

// Query returns a query parameter without surrounding spaces.
func (v *Request) Query(name string) string { return strings.TrimSpace(v.HTTP.URL.Query().Get(name)) }

// Form returns a posted form value without surrounding spaces.
func (v *Request) Form(name string) string { return strings.TrimSpace(v.HTTP.PostFormValue(name)) }

// Login is whose pages these are.
func (v *Request) Login() mail.Login { return v.Me.Account }
