package portal

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

type loginPage struct {
	Frame
	Login  string
	Next   string
	Ended  bool   // the session has
	Again  bool   // what he wants needs a new one
	ByLink bool   // the session began with a link, so the user may have no password
	Sent   bool   // a letter is on its way
	Links  bool   // letters can have links
	Origin string // where passkeys are good; empty: nowhere
	Issuer string // the other server that knows the provider's people; empty: there is none

	Wrong string        // what is wrong: "denied", "limit", "closed", "empty", "later", "issuer", "stale", "passkey"
	Says  string        // in the API's words, where they help
	Left  int           // how often he may still be wrong; -1: not told
	Wait  time.Duration // until there is another try when none is left
}

// few is when somebody is told how many tries he has: before, it would only make him nervous.
const few = 5

func logInPage(v *visit) error {
	p := &loginPage{Next: local(v.query("next")), Ended: v.query("ended") != "", Sent: v.query("sent") != ""}
	if v.query("again") != "" && v.cookie(sessionCookie) != "" {
		if me, err := v.api.Me(v.ctx); err == nil {
			if p.Again, p.ByLink = true, me.Letter; me.Own {
				p.Login = nameOf(me.Name)
			}
		}
	}
	return v.showLogIn(http.StatusOK, p)
}

func (v *visit) showLogIn(status int, p *loginPage) error {
	set := v.s.set.Load()
	p.Title, p.Links, p.Issuer, p.Origin = v.say("login.title"), set.URL != "", set.OIDC.called(), v.passkeyOrigin()
	if p.Wrong != "denied" || p.Left > few {
		p.Left = -1
	}
	return v.showAs("login", status, p)
}

// has reports whether there is a sentence of that name.
func (v *visit) has(name string) bool { _, ok := v.s.forms(v.lang).book[name]; return ok }

// say is a sentence in the visitor's language, for what is no template. A name that there is not is
// shown as it is, and a test finds it.
func (v *visit) say(name string, with ...any) string {
	s, err := v.s.forms(v.lang).say(name, with...)
	if err != nil {
		v.s.deps.Log.Error("missing catalog entry", "error", err)
		return name
	}
	return s
}

func logIn(v *visit) error {
	p := &loginPage{Login: v.form("login"), Next: local(v.form("next"))}
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Name: p.Login, Password: v.r.PostFormValue("password")})
	if err != nil {
		return v.refused(p, err)
	}
	if in.Link != "" {
		v.setCookie(halfCookie, in.Link, codeTime)
		return v.goTo("/login/code?" + url.Values{"next": {p.Next}}.Encode())
	}
	return v.enter(in, p.Next)
}

// How long a browser keeps what a log-in that was begun needs.
const (
	codeTime = 5 * time.Minute
	linkTime = 30 * time.Minute
)

// enter keeps a session with the browser. The old one, if there is one, ends.
func (v *visit) enter(in wire.LoggedIn, next string) error {
	if v.cookie(sessionCookie) != "" {
		v.api.LogOut(v.ctx) // it may have ended
	}
	v.setCookie(sessionCookie, in.Token, time.Until(in.Until))
	v.setCookie(halfCookie, "", 0)
	return v.goTo(next)
}

// refused shows the log-in again, with what is wrong.
func (v *visit) refused(p *loginPage, err error) error {
	kind := mail.KindOf(err)
	switch kind {
	case mail.Denied:
		p.Wrong = "denied"
		if isDisabled(err) {
			p.Wrong = "closed"
		}
	case mail.Invalid:
		p.Wrong = "empty"
	case mail.Limit:
		p.Wrong, p.Wait = "limit", time.Minute
	case mail.Unavailable:
		p.Wrong, p.Says = "later", err.Error()
	default:
		return err
	}
	var wrong *wire.WrongLogIn
	if errors.As(err, &wrong) {
		p.Left, p.Wait = wrong.Tries.Left, time.Duration(wrong.Tries.Wait)*time.Second
	}
	return v.showLogIn(wire.StatusOf(kind), p)
}

// isDisabled reports whether a login was denied because the account or user is disabled. Older nodes say "closed".
func isDisabled(err error) bool {
	text := err.Error()
	return strings.Contains(text, "is disabled") || strings.Contains(text, "is inactive") || strings.Contains(text, "is closed")
}

type codeForm struct {
	Frame
	Next, Wrong string
}

func codePage(v *visit) error {
	if v.cookie(halfCookie) == "" {
		return v.goTo("/login")
	}
	return v.show("code", &codeForm{Frame: Frame{Title: v.say("code.title")}, Next: local(v.query("next"))})
}

func code(v *visit) error {
	p := &codeForm{Frame: Frame{Title: v.say("code.title")}, Next: local(v.form("next"))}
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Link: v.cookie(halfCookie), Code: v.form("code")})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return v.enter(in, p.Next)
	case kind == mail.Denied && strings.Contains(err.Error(), "link"):
		v.setCookie(halfCookie, "", 0)
		return v.goTo("/login?ended=1")
	case kind == mail.Denied, kind == mail.Invalid:
		p.Wrong = "wrong"
		return v.showAs("code", wire.StatusOf(kind), p)
	case kind == mail.Limit:
		p.Wrong = codeLimit(err)
		return v.showAs("code", wire.StatusOf(kind), p)
	}
	return err
}

// codeLimit names the limit that rejected a code: "limit" is the user's, and "throttled" that of the client's address.
func codeLimit(err error) string {
	if strings.Contains(err.Error(), "codes were wrong") {
		return "limit"
	}
	return "throttled"
}

// endAllSessions logs a customer out everywhere. A link gives no recent login while an old session can read it.
func (v *visit) endAllSessions() error {
	me, err := v.api.Me(v.ctx)
	if mail.KindOf(err) == mail.Denied || err == nil && me.Role != "customer" {
		return nil
	}
	if err == nil {
		err = v.api.EndOwnSessions(v.ctx, "")
	}
	if err == nil {
		v.setCookie(sessionCookie, "", 0)
		err = v.api.LogOut(v.ctx)
	}
	return err
}

func sendLink(v *visit) error {
	if v.form("again") != "" {
		if err := v.endAllSessions(); err != nil {
			return err
		}
	}
	if err := v.api.SendLink(v.ctx, wire.Link{To: v.form("mail"), Locale: v.lang}); err != nil {
		return v.refused(&loginPage{Next: "/"}, err)
	}
	v.setCookie(nextCookie, url.QueryEscape(v.form("next")), linkTime)
	return v.goTo("/login?sent=1")
}

type linkForm struct {
	Frame
	Next  string
	Wrong bool
}

// linkPage shows a button: programs that open all links of a letter use up nothing. What the link has
// goes into a cookie first, so that it stands neither in the page nor in the browser's history.
func linkPage(v *visit) error {
	next := local(v.query("next"))
	if token := v.query("t"); token != "" {
		if kept, err := url.QueryUnescape(v.cookie(nextCookie)); err == nil && kept != "" && next == "/" {
			next = local(kept)
			v.setCookie(nextCookie, "", 0)
		}
		v.setCookie(halfCookie, token, linkTime)
		return v.goTo("/link?" + url.Values{"next": {next}}.Encode())
	}
	return v.show("link", &linkForm{Frame: Frame{Title: v.say("login.title")}, Next: next, Wrong: v.cookie(halfCookie) == ""})
}

func link(v *visit) error {
	next := local(v.form("next"))
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Link: v.cookie(halfCookie)})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return v.enter(in, next)
	case kind == mail.Invalid && v.cookie(halfCookie) != "": // he has a second factor
		return v.goTo("/login/code?" + url.Values{"next": {next}}.Encode())
	case kind == mail.Denied, kind == mail.Invalid:
		v.setCookie(halfCookie, "", 0)
		return v.showAs("link", wire.StatusOf(kind), &linkForm{Frame: Frame{Title: v.say("login.title")}, Wrong: true})
	}
	return err
}

func logOut(v *visit) error {
	err := v.api.LogOut(v.ctx)
	v.setCookie(sessionCookie, "", 0)
	if err != nil && mail.KindOf(err) != mail.Denied {
		return err
	}
	return v.goTo("/login")
}

// language is the one that the visitor has chosen, or else his browser's.
func (v *visit) language() string {
	if l := v.cookie(langCookie); l == english || l == dutch {
		return l
	}
	for part := range strings.SplitSeq(v.r.Header.Get("Accept-Language"), ",") {
		switch l, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(part)), ";"); {
		case l == dutch || strings.HasPrefix(l, dutch+"-"):
			return dutch
		case l == english || strings.HasPrefix(l, english+"-"):
			return english
		}
	}
	return english
}

func chooseLanguage(v *visit) error {
	if to := v.query("to"); to == english || to == dutch {
		v.setCookie(langCookie, to, 365*24*time.Hour)
	}
	return v.goTo(local(v.query("back")))
}
