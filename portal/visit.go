package portal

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

// visit is one request, with who makes it.
type visit struct {
	s   *Server
	w   http.ResponseWriter
	r   *http.Request
	ctx context.Context

	api  *client.Client // makes calls as the visitor; on customers' pages for their account
	me   wire.Me
	lang string
	base string // of customers' pages: "/my", or "/as/jansen" for who looks at them
	tls  bool
	from string

	asOf *wire.AsOf // the page shows what this node had then: the others are not reached
}

// Names of cookies.
const (
	sessionCookie = "bsmtpd"       // a session's token
	halfCookie    = "bsmtpd-half"  // of a log-in that was begun, by a password or a link
	issuerCookie  = "bsmtpd-asked" // what an answer of portal.oidc belongs to
	nextCookie    = "bsmtpd-next"  // the page to return to after a login by link
	noteCookie    = "bsmtpd-note"  // what was just done
	langCookie    = "bsmtpd-lang"
)

// page shows a page, or does something and leads to one. An error that it returns is told.
type page func(*visit) error

// begin makes a visit of a request, without asking who it is.
func (s *Server) begin(w http.ResponseWriter, r *http.Request) *visit {
	from, tls := forwarded.Client(r, s.Proxies())
	v := &visit{s: s, w: w, r: r, ctx: r.Context(), tls: tls, from: from.String()}
	v.lang = v.language()
	v.api = client.Local(s.deps.API, v.cookie(sessionCookie), v.from)
	return v
}

// Bounds of forms, in bytes. Without them files that somebody sends along with one would fill the disk.
const (
	strangersForm = 64 << 10
	longestForm   = 10 << 20
)

// open is for pages that everybody sees.
func (s *Server) open(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, strangersForm)
		v := s.begin(w, r)
		if err := p(v); err != nil {
			v.fail(err)
		}
	}
}

// known is for pages of people who have logged in.
func (s *Server) known(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		r.Body = http.MaxBytesReader(w, r.Body, longestForm)
		v := s.begin(w, r)
		if v.cookie(sessionCookie) == "" {
			v.toLogIn("")
			return
		}
		v.serve(func(v *visit) error {
			me, err := v.api.Me(v.ctx)
			if err != nil {
				return err
			}
			v.me = me
			if v.isStaff() && !strings.HasPrefix(r.URL.Path, "/as/") {
				v.lang = english // these pages have no other
			}
			if me.Need && !strings.HasPrefix(r.URL.Path, "/me") {
				return v.goTo("/me/factor")
			}
			return p(v)
		})
	}
}

// staff is for pages of the provider's people.
func (s *Server) staff(p page) http.HandlerFunc {
	return s.known(func(v *visit) error {
		if !v.isStaff() {
			return noPage()
		}
		return p(v)
	})
}

func (v *visit) isStaff() bool { return v.me.Role == "operator" || v.me.Role == "helpdesk" }

// serve runs a page. Where the other nodes are not reached, it shows what this one has: whoever looks
// at a broken cluster needs that most.
func (v *visit) serve(p page) {
	err := p(v)
	if mail.KindOf(err) == mail.Unavailable && v.r.Method == http.MethodGet && v.ctx.Err() == nil {
		v.api.ReadStale(func(a wire.AsOf) { v.asOf = &a })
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
func (v *visit) named(name string) string {
	if v.tls {
		return "__Host-" + name
	}
	return name
}

func (v *visit) cookie(name string) string {
	if c, err := v.r.Cookie(v.named(name)); err == nil {
		return c.Value
	}
	return ""
}

// setCookie keeps a value with the browser until it is closed, or for a life; an empty value removes it.
func (v *visit) setCookie(name, value string, life time.Duration) {
	c := http.Cookie{Name: v.named(name), Value: value, Path: "/", HttpOnly: true, Secure: v.tls, SameSite: http.SameSiteLaxMode, MaxAge: int(life / time.Second)}
	if value == "" {
		c.MaxAge = -1
	}
	http.SetCookie(v.w, &c)
}

// goTo leads the browser on after a form.
func (v *visit) goTo(path string) error {
	http.Redirect(v.w, v.r, path, http.StatusSeeOther)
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

// did leads on, and says there what was done.
func (v *visit) did(path string, n Note) error {
	v.setNote(n)
	return v.goTo(path)
}

// setNote lets the next page say something. It goes into a cookie: nothing that is secret may stand there.
func (v *visit) setNote(n Note) {
	room := maxNote
	for _, text := range []*string{&n.Text, &n.Advice} {
		if len(*text) > room {
			*text = strings.ToValidUTF8((*text)[:room], "") + "…"
		}
		room = max(0, room-len(*text))
	}
	b, _ := json.Marshal(n) // texts always can be
	v.setCookie(noteCookie, base64.RawURLEncoding.EncodeToString(b), time.Minute)
}

// note takes what was to be said.
func (v *visit) note() *Note {
	text := v.cookie(noteCookie)
	if text == "" {
		return nil
	}
	v.setCookie(noteCookie, "", 0)
	b, err := base64.RawURLEncoding.DecodeString(text)
	var n Note
	if err != nil || json.Unmarshal(b, &n) != nil || n.Text == "" {
		return nil
	}
	if n.Undo != "" {
		n.Undo = local(n.Undo)
	}
	return &n
}

// local is an address on these pages; of any other the first page.
func local(path string) string {
	u, err := url.Parse(path)
	if path == "" || err != nil || u.Host != "" || u.Scheme != "" || !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.Contains(path, `\`) {
		return "/"
	}
	return path
}

// before is the page that he comes from; another, if that is none of these.
func (v *visit) before(other string) string {
	if u, err := url.Parse(v.r.Referer()); err == nil && u.Host != "" && (u.Host == v.r.Host || u.Host == v.s.set.Load().home) {
		return local(u.RequestURI())
	}
	return other
}

// toLogIn leads to the log-in, and from there back. why is "ended" if the session has, and "again" if what
// he wants needs a new one.
func (v *visit) toLogIn(why string) {
	next := v.r.URL.RequestURI()
	if v.r.Method != http.MethodGet { // what a form said is lost; its page is not
		next = v.before("/")
	}
	q := url.Values{}
	if next != "/" {
		q.Set("next", local(next))
	}
	if why != "" {
		q.Set(why, "1")
	}
	path := "/login"
	if len(q) > 0 {
		path += "?" + q.Encode()
	}
	v.goTo(path)
}

// fail tells an error, on a page of its own.
func (v *visit) fail(err error) {
	kind := mail.KindOf(err)
	if errors.Is(err, context.Canceled) {
		return // nobody is there any more
	}
	if limited, ok := errors.AsType[*wire.RateLimited](err); ok {
		v.showRateLimit(limited.RetryAfter)
		return
	}
	if kind == mail.Denied && v.me.Name == "" && v.cookie(sessionCookie) != "" {
		v.setCookie(sessionCookie, "", 0)
		v.toLogIn("ended")
		return
	}
	if kind == mail.Denied && strings.Contains(err.Error(), wire.LogInAgain) {
		v.toLogIn("again")
		return
	}
	if kind == mail.Other || kind == mail.Broken {
		v.s.deps.Log.Error("cannot serve portal page", "path", v.r.URL.Path, "error", err)
	}
	v.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	p := errorPage{Kind: kind.String(), Text: v.tells(kind, err), Missing: kind == mail.NotFound, Refused: kind == mail.Denied, Later: kind == mail.Unavailable}
	if serr := v.showAs("error", wire.StatusOf(kind), &p); serr != nil {
		http.Error(v.w, err.Error(), wire.StatusOf(kind))
	}
}

// tells is what somebody is told of an error. Customers can do nothing with one of ours, and it may name our files.
func (v *visit) tells(kind mail.Kind, err error) string {
	if kind == mail.NotFound && !v.isStaff() {
		return v.say("error.missing-more")
	}
	if (kind == mail.Other || kind == mail.Broken) && !v.isStaff() {
		return v.say("error.ours")
	}
	return err.Error()
}

type errorPage struct {
	Frame
	Kind, Text              string
	Missing, Refused, Later bool
}

// query is a value of the address; form one of a form.
func (v *visit) query(name string) string { return strings.TrimSpace(v.r.URL.Query().Get(name)) }
func (v *visit) form(name string) string  { return strings.TrimSpace(v.r.PostFormValue(name)) }
