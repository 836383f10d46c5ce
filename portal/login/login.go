package login

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type loginPage struct {
	web.Frame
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

func logInPage(v *web.Request) error {
	p := &loginPage{Next: web.LocalPath(v.Query("next")), Ended: v.Query("ended") != "", Sent: v.Query("sent") != ""}
	if v.Query("again") != "" && v.Cookie(web.SessionCookie) != "" {
		if me, err := v.API.Me(v.Ctx); err == nil {
			if p.Again, p.ByLink = true, me.Letter; me.Own {
				p.Login = web.NameOf(me.Name)
			}
		}
	}
	return showLogIn(v, http.StatusOK, p)
}

func showLogIn(v *web.Request, status int, p *loginPage) error {
	set := v.Site.Settings()
	p.Title, p.Links, p.Issuer, p.Origin = v.Text("login.title"), set.URL != "", set.SSO.Name, passkeyOrigin(v)
	if p.Wrong != "denied" || p.Left > few {
		p.Left = -1
	}
	return v.RenderStatus("login", status, p)
}

func logIn(v *web.Request) error {
	p := &loginPage{Login: v.Form("login"), Next: web.LocalPath(v.Form("next"))}
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Name: p.Login, Password: v.HTTP.PostFormValue("password")})
	if err != nil {
		return refused(v, p, err)
	}
	if in.Link != "" {
		v.SetCookie(web.PendingLoginCookie, in.Link, codeTime)
		return v.Redirect("/login/code?" + url.Values{"next": {p.Next}}.Encode())
	}
	return enter(v, in, p.Next)
}

// How long a browser keeps what a log-in that was begun needs.
const (
	codeTime = 5 * time.Minute
	linkTime = 30 * time.Minute
)

// enter keeps a session with the browser. The old one, if there is one, ends.
func enter(v *web.Request, in wire.LoggedIn, next string) error {
	if v.Cookie(web.SessionCookie) != "" {
		v.API.LogOut(v.Ctx) // it may have ended
	}
	v.SetCookie(web.SessionCookie, in.Token, time.Until(in.Until))
	v.SetCookie(web.PendingLoginCookie, "", 0)
	return v.Redirect(next)
}

// refused shows the log-in again, with what is wrong.
func refused(v *web.Request, p *loginPage, err error) error {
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
	return showLogIn(v, wire.StatusOf(kind), p)
}

// isDisabled reports whether a login was denied because the account or user is disabled. Older nodes say "closed".
func isDisabled(err error) bool {
	text := err.Error()
	return strings.Contains(text, "is disabled") || strings.Contains(text, "is inactive") || strings.Contains(text, "is closed")
}

type codeForm struct {
	web.Frame
	Next, Wrong string
}

func codePage(v *web.Request) error {
	if v.Cookie(web.PendingLoginCookie) == "" {
		return v.Redirect("/login")
	}
	return v.Render("code", &codeForm{Frame: web.Frame{Title: v.Text("code.title")}, Next: web.LocalPath(v.Query("next"))})
}

func code(v *web.Request) error {
	p := &codeForm{Frame: web.Frame{Title: v.Text("code.title")}, Next: web.LocalPath(v.Form("next"))}
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Link: v.Cookie(web.PendingLoginCookie), Code: v.Form("code")})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return enter(v, in, p.Next)
	case kind == mail.Denied && strings.Contains(err.Error(), "link"):
		v.SetCookie(web.PendingLoginCookie, "", 0)
		return v.Redirect("/login?ended=1")
	case kind == mail.Denied, kind == mail.Invalid:
		p.Wrong = "wrong"
		return v.RenderStatus("code", wire.StatusOf(kind), p)
	case kind == mail.Limit:
		p.Wrong = codeLimit(err)
		return v.RenderStatus("code", wire.StatusOf(kind), p)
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
func endAllSessions(v *web.Request) error {
	me, err := v.API.Me(v.Ctx)
	if mail.KindOf(err) == mail.Denied || err == nil && me.Role != "customer" {
		return nil
	}
	if err == nil {
		err = v.API.EndOwnSessions(v.Ctx, "")
	}
	if err == nil {
		v.SetCookie(web.SessionCookie, "", 0)
		err = v.API.LogOut(v.Ctx)
	}
	return err
}

func sendLink(v *web.Request) error {
	if v.Form("again") != "" {
		if err := endAllSessions(v); err != nil {
			return err
		}
	}
	if err := v.API.SendLink(v.Ctx, wire.Link{To: v.Form("mail"), Locale: v.Lang}); err != nil {
		return refused(v, &loginPage{Next: "/"}, err)
	}
	v.SetCookie(web.NextCookie, url.QueryEscape(v.Form("next")), linkTime)
	return v.Redirect("/login?sent=1")
}

type linkForm struct {
	web.Frame
	Next  string
	Wrong bool
}

// linkPage shows a button: programs that open all links of a letter use up nothing. What the link has
// goes into a cookie first, so that it stands neither in the page nor in the browser's history.
func linkPage(v *web.Request) error {
	next := web.LocalPath(v.Query("next"))
	if token := v.Query("t"); token != "" {
		if kept, err := url.QueryUnescape(v.Cookie(web.NextCookie)); err == nil && kept != "" && next == "/" {
			next = web.LocalPath(kept)
			v.SetCookie(web.NextCookie, "", 0)
		}
		v.SetCookie(web.PendingLoginCookie, token, linkTime)
		return v.Redirect("/link?" + url.Values{"next": {next}}.Encode())
	}
	return v.Render("link", &linkForm{Frame: web.Frame{Title: v.Text("login.title")}, Next: next, Wrong: v.Cookie(web.PendingLoginCookie) == ""})
}

func link(v *web.Request) error {
	next := web.LocalPath(v.Form("next"))
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Link: v.Cookie(web.PendingLoginCookie)})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return enter(v, in, next)
	case kind == mail.Invalid && v.Cookie(web.PendingLoginCookie) != "": // he has a second factor
		return v.Redirect("/login/code?" + url.Values{"next": {next}}.Encode())
	case kind == mail.Denied, kind == mail.Invalid:
		v.SetCookie(web.PendingLoginCookie, "", 0)
		return v.RenderStatus("link", wire.StatusOf(kind), &linkForm{Frame: web.Frame{Title: v.Text("login.title")}, Wrong: true})
	}
	return err
}

func logOut(v *web.Request) error {
	err := v.API.LogOut(v.Ctx)
	v.SetCookie(web.SessionCookie, "", 0)
	if err != nil && mail.KindOf(err) != mail.Denied {
		return err
	}
	return v.Redirect("/login")
}

func chooseLanguage(v *web.Request) error {
	if to := v.Query("to"); to == web.English || to == web.Dutch {
		v.SetCookie(web.LangCookie, to, 365*24*time.Hour)
	}
	return v.Redirect(web.LocalPath(v.Query("back")))
}
