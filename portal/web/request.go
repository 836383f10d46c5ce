package web

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/internal/forwarded"
	"bsmtpd/mail"
)

// Request is an HTTP request to the portal, together with the user who made it.
type Request struct {
	Site   *Site
	Writer http.ResponseWriter
	HTTP   *http.Request
	Ctx    context.Context

	API      *client.Client // calls the API as the user; on customer pages, for that customer's account
	Me       wire.Me
	Lang     string
	Base     string // path prefix of customer pages: "/my", or "/as/LOGIN" for staff and partners
	tls      bool
	ClientIP string
	rawBody  io.ReadCloser // the request body without a size limit; see AllowUpload

	AsOf *wire.AsOf // set if the page shows stale local data because other nodes are unreachable
}

// Names of cookies.
const (
	SessionCookie      = "bsmtpd"       // the session token
	PendingLoginCookie = "bsmtpd-half"  // the token of an unfinished login by password or link
	OIDCCookie         = "bsmtpd-asked" // the state of an OpenID Connect login in progress
	NextCookie         = "bsmtpd-next"  // the page to return to after a login by link
	NoteCookie         = "bsmtpd-note"  // the Note for the next page
	InboxCookie        = "bsmtpd-inbox" // set if the latest session began with an inbox link, whose holder has no password
	SubmittedCookie    = "bsmtpd-done"  // the forms that must not be submitted again; see MarkSubmitted
	LangCookie         = "bsmtpd-lang"
)

// Handler renders a page, or performs an action and redirects. A returned error is shown to the user.
type Handler func(*Request) error

// newRequest wraps an HTTP request. It does not authenticate the user.
func (s *Site) newRequest(w http.ResponseWriter, r *http.Request) *Request {
	addr, tls := forwarded.Client(r, s.Settings().Proxies)
	req := &Request{Site: s, Writer: w, HTTP: r, Ctx: r.Context(), tls: tls, ClientIP: addr.String(), rawBody: r.Body}
	req.Lang = req.language()
	req.API = client.Local(s.API, req.Cookie(SessionCookie), req.ClientIP)
	return req
}

// IsStaff reports whether the user has the operator or help desk role.
func (req *Request) IsStaff() bool {
	return req.Me.Role == "operator" || req.Me.Role == "support" || req.Me.Role == "helpdesk"
}

// serve calls h and renders any error. If a GET request fails because other nodes are unreachable, it retries with
// this node's stale data, which operators need most when the cluster is broken.
func (req *Request) serve(h Handler) {
	err := h(req)
	clusterUnavailable := mail.KindOf(err) == mail.Unavailable && mail.CodeOf(err) != mail.CodeObjectStoreFailure
	if clusterUnavailable && req.HTTP.Method == http.MethodGet && req.Ctx.Err() == nil {
		req.API.ReadStale(func(a wire.AsOf) { req.AsOf = &a })
		if serr := h(req); serr == nil {
			return
		}
	}
	if err != nil {
		req.renderError(err)
	}
}

// cookieName returns the full name of a cookie. With TLS it adds the __Host- prefix, so that browsers accept the
// cookie only from this host. That prevents session fixation by a customer's web server under the same domain.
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

// SetCookie sets a cookie that lasts for ttl, or until the browser is closed if ttl is 0. An empty value deletes
// the cookie.
func (req *Request) SetCookie(name, value string, ttl time.Duration) {
	c := http.Cookie{Name: req.cookieName(name), Value: value, Path: "/", HttpOnly: true, Secure: req.tls, SameSite: http.SameSiteLaxMode, MaxAge: int(ttl / time.Second)}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(req.Writer, &c)
}

// Redirect responds with 303 See Other. It always returns nil.
func (req *Request) Redirect(path string) error {
	http.Redirect(req.Writer, req.HTTP, path, http.StatusSeeOther)
	return nil
}

// Note is a flash message: it reports the result of an action once, on the next page.
type Note struct {
	Kind      string `json:"k,omitempty"` // "ok", "look" (warning) or "wrong" (error)
	Text      string `json:"t"`
	Undo      string `json:"u,omitempty"` // URL of a page that offers to undo or follow up the action
	UndoLabel string `json:"w,omitempty"` // text of the Undo link

	Advice string `json:"a,omitempty"` // follows the link, and may contain commands
}

const maxNoteBytes = 1500 // small enough for any browser's cookie size limit

// RedirectWithNote redirects to path and shows n there.
func (req *Request) RedirectWithNote(path string, n Note) error {
	req.SetNote(n)
	return req.Redirect(path)
}

// SetNote sets the note for the next page. The note is stored in a cookie, so it must not contain secrets.
func (req *Request) SetNote(n Note) {
	if len(n.Undo) > maxNoteBytes {
		n.Undo = ""
	}
	remaining := maxNoteBytes
	for _, text := range []*string{&n.Text, &n.Advice} {
		*text = mail.Shorten(*text, remaining, "…")
		remaining = max(0, remaining-len(*text))
	}
	b, _ := json.Marshal(n) // cannot fail for strings
	req.SetCookie(NoteCookie, base64.RawURLEncoding.EncodeToString(b), time.Minute)
}

// takeNote returns the pending note and deletes its cookie. It returns nil if there is none.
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

// LocalPath returns path if it is a path on this site, and "/" otherwise. This prevents open redirects.
func LocalPath(path string) string {
	u, err := url.Parse(path)
	if path == "" || err != nil || u.Host != "" || u.Scheme != "" || !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.Contains(path, `\`) {
		return "/"
	}
	return path
}

// Referrer returns the path and query of the referring page, or fallback if that page is not on this site.
func (req *Request) Referrer(fallback string) string {
	if u, err := url.Parse(req.HTTP.Referer()); err == nil && u.Host != "" && (u.Host == req.HTTP.Host || u.Host == req.Site.Settings().PublicHost) {
		return LocalPath(u.RequestURI())
	}
	return fallback
}

// redirectToLogin redirects to the login page, which returns to the current page afterward. reason is "ended" if
// the session has ended, "again" if the page requires a recent login, or empty. The holder of an inbox link is
// redirected to wire.InboxPath instead.
func (req *Request) redirectToLogin(reason string) {
	path := "/login"
	if req.Cookie(InboxCookie) != "" {
		path, reason = wire.InboxPath, "ended"
	}
	next := req.HTTP.URL.RequestURI()
	if req.HTTP.Method != http.MethodGet { // the posted values are lost, so return to the form's page
		next = req.Referrer("/")
	}
	q := url.Values{}
	if next != "/" {
		q.Set("next", LocalPath(next))
	}
	if reason != "" {
		q.Set(reason, "1")
	}
	if len(q) > 0 {
		path += "?" + q.Encode()
	}
	req.Redirect(path)
}

// renderError shows err on an error page, or redirects to the login page if the user must log in again.
func (req *Request) renderError(err error) {
	kind := mail.KindOf(err)
	if errors.Is(err, context.Canceled) {
		return // the client has disconnected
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
	if mail.CodeOf(err) == mail.CodeLoginNotRecent {
		req.redirectToLogin("again")
		return
	}
	if kind == mail.Other || kind == mail.Broken {
		req.Site.Log.Error("cannot serve portal page", "path", LogPath(req.HTTP), "error", err)
	}
	req.Writer.Header().Set("Content-Type", "text/html; charset=utf-8")
	p := errorPage{
		Kind:      kind.String(),
		Text:      req.PublicErrorText(err),
		Missing:   kind == mail.NotFound,
		Refused:   kind == mail.Denied,
		Temporary: kind == mail.Unavailable,
	}
	p.CatalogKey = errorKey(err)
	if serr := req.RenderStatus("error", wire.StatusOf(kind), &p); serr != nil {
		http.Error(req.Writer, err.Error(), wire.StatusOf(kind))
	}
}

// PublicErrorText returns the error message to show to the user. Only staff see the details of internal errors,
// because customers cannot act on them and they may contain file names.
func (req *Request) PublicErrorText(err error) string {
	if req.IsStaff() {
		return err.Error()
	}
	kind := mail.KindOf(err)
	hidesDetails := kind == mail.NotFound || kind == mail.Other || kind == mail.Broken
	if hidesDetails || slices.Contains(sharedCodes, mail.CodeOf(err)) {
		return req.Text(errorKey(err))
	}
	return err.Error()
}

// errorPage is the template data of the error page.
type errorPage struct {
	Frame
	CatalogKey                  string // names the text that replaces the English error message in other languages
	Kind, Text                  string
	Missing, Refused, Temporary bool
}

// Query returns a query parameter without surrounding spaces.
func (req *Request) Query(name string) string {
	return strings.TrimSpace(req.HTTP.URL.Query().Get(name))
}

// Form returns a posted form value without surrounding spaces.
func (req *Request) Form(name string) string { return strings.TrimSpace(req.HTTP.PostFormValue(name)) }

// Login returns the account whose customer pages are being served.
func (req *Request) Login() mail.Login { return req.Me.Account }
