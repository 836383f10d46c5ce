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
	Login          string
	Next           string
	SessionExpired bool   // the session has
	Reauthenticate bool   // what he wants needs a new one
	ByLink         bool   // the session began with a link, so the user may have no password
	Sent           bool   // a letter is on its way
	Links          bool   // letters can have links
	Origin         string // where passkeys are good; empty: nowhere
	Issuer         string // the other server that knows the provider's people; empty: there is none

	Error        string        // what is wrong: "denied", "limit", "closed", "empty", "later", "issuer", "stale", "passkey"
	ErrorDetail  string        // in the API's words, where they help
	AttemptsLeft int           // how often he may still be wrong; -1: not told
	Wait         time.Duration // until there is another try when none is left
}

// maxAttemptsShown is when somebody is told how many tries he has: before, it would only make him nervous.
const maxAttemptsShown = 5

func showLogin(req *web.Request) error {
	p := &loginPage{Next: web.LocalPath(req.Query("next")), SessionExpired: req.Query("ended") != "", Sent: req.Query("sent") != ""}
	if req.Query("again") != "" && req.Cookie(web.SessionCookie) != "" {
		if me, err := req.API.Me(req.Ctx); err == nil {
			if p.Reauthenticate, p.ByLink = true, me.Letter; me.Own {
				p.Login = web.DisplayName(me.Name)
			}
		}
	}
	return renderLogin(req, http.StatusOK, p)
}

func renderLogin(req *web.Request, status int, p *loginPage) error {
	settings := req.Site.Settings()
	p.Title, p.Links, p.Issuer, p.Origin = req.Text("login.title"), settings.URL != "", settings.SSO.Name, passkeyOrigin(req)
	if p.Error != "denied" || p.AttemptsLeft > maxAttemptsShown {
		p.AttemptsLeft = -1
	}
	return req.RenderStatus("login", status, p)
}

func logIn(req *web.Request) error {
	p := &loginPage{Login: req.Form("login"), Next: web.LocalPath(req.Form("next"))}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Name: p.Login, Password: req.HTTP.PostFormValue("password")})
	if err != nil {
		return renderLoginError(req, p, err)
	}
	if result.Link != "" {
		req.SetCookie(web.PendingLoginCookie, result.Link, codeCookieTTL)
		return req.Redirect("/login/code?" + url.Values{"next": {p.Next}}.Encode())
	}
	return startSession(req, result, p.Next)
}

// How long a browser keeps what a log-in that was begun needs.
const (
	codeCookieTTL = 5 * time.Minute
	linkCookieTTL = 30 * time.Minute
)

// startSession keeps a session with the browser. The old one, if there is one, ends.
func startSession(req *web.Request, result wire.LoggedIn, next string) error {
	if req.Cookie(web.SessionCookie) != "" {
		req.API.LogOut(req.Ctx) // it may have ended
	}
	req.SetCookie(web.SessionCookie, result.Token, time.Until(result.Until))
	req.SetCookie(web.PendingLoginCookie, "", 0)
	return req.Redirect(next)
}

// renderLoginError shows the log-in again, with what is wrong.
func renderLoginError(req *web.Request, p *loginPage, err error) error {
	kind := mail.KindOf(err)
	switch kind {
	case mail.Denied:
		p.Error = "denied"
		if isDisabled(err) {
			p.Error = "closed"
		}
	case mail.Invalid:
		p.Error = "empty"
	case mail.Limit:
		p.Error, p.Wait = "limit", time.Minute
	case mail.Unavailable:
		p.Error, p.ErrorDetail = "later", err.Error()
	default:
		return err
	}
	var loginErr *wire.WrongLogIn
	if errors.As(err, &loginErr) {
		p.AttemptsLeft, p.Wait = loginErr.Tries.Left, time.Duration(loginErr.Tries.Wait)*time.Second
	}
	return renderLogin(req, wire.StatusOf(kind), p)
}

// isDisabled reports whether a login was denied because the account or user is disabled. Older nodes say "closed".
func isDisabled(err error) bool {
	text := err.Error()
	return strings.Contains(text, "is disabled") || strings.Contains(text, "is inactive") || strings.Contains(text, "is closed")
}

type codePage struct {
	web.Frame
	Next, Error string
}

func showCodeForm(req *web.Request) error {
	if req.Cookie(web.PendingLoginCookie) == "" {
		return req.Redirect("/login")
	}
	return req.Render("code", &codePage{Frame: web.Frame{Title: req.Text("code.title")}, Next: web.LocalPath(req.Query("next"))})
}

func submitCode(req *web.Request) error {
	p := &codePage{Frame: web.Frame{Title: req.Text("code.title")}, Next: web.LocalPath(req.Form("next"))}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Link: req.Cookie(web.PendingLoginCookie), Code: req.Form("code")})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return startSession(req, result, p.Next)
	case kind == mail.Denied && strings.Contains(err.Error(), "link"):
		req.SetCookie(web.PendingLoginCookie, "", 0)
		return req.Redirect("/login?ended=1")
	case kind == mail.Denied, kind == mail.Invalid:
		p.Error = "wrong"
		return req.RenderStatus("code", wire.StatusOf(kind), p)
	case kind == mail.Limit:
		p.Error = codeLimitKind(err)
		return req.RenderStatus("code", wire.StatusOf(kind), p)
	}
	return err
}

// codeLimitKind names the limit that rejected a code: "limit" is the user's, and "throttled" that of the client's address.
func codeLimitKind(err error) string {
	if strings.Contains(err.Error(), "codes were wrong") {
		return "limit"
	}
	return "throttled"
}

// endAllSessions logs a customer out everywhere. A link gives no recent login while an old session can read it.
func endAllSessions(req *web.Request) error {
	me, err := req.API.Me(req.Ctx)
	if mail.KindOf(err) == mail.Denied || err == nil && me.Role != "customer" {
		return nil
	}
	if err == nil {
		err = req.API.EndOwnSessions(req.Ctx, "")
	}
	if err == nil {
		req.SetCookie(web.SessionCookie, "", 0)
		err = req.API.LogOut(req.Ctx)
	}
	return err
}

func sendLink(req *web.Request) error {
	if req.Form("again") != "" {
		if err := endAllSessions(req); err != nil {
			return err
		}
	}
	if err := req.API.SendLink(req.Ctx, wire.Link{To: req.Form("mail"), Locale: req.Lang}); err != nil {
		return renderLoginError(req, &loginPage{Next: "/"}, err)
	}
	req.SetCookie(web.NextCookie, url.QueryEscape(req.Form("next")), linkCookieTTL)
	return req.Redirect("/login?sent=1")
}

type linkPage struct {
	web.Frame
	Next    string
	Invalid bool
}

// showLinkForm shows a button: programs that open all links of a letter use up nothing. What the link has
// goes into a cookie first, so that it stands neither in the page nor in the browser's history.
func showLinkForm(req *web.Request) error {
	next := web.LocalPath(req.Query("next"))
	if token := req.Query("t"); token != "" {
		if saved, err := url.QueryUnescape(req.Cookie(web.NextCookie)); err == nil && saved != "" && next == "/" {
			next = web.LocalPath(saved)
			req.SetCookie(web.NextCookie, "", 0)
		}
		req.SetCookie(web.PendingLoginCookie, token, linkCookieTTL)
		return req.Redirect("/link?" + url.Values{"next": {next}}.Encode())
	}
	return req.Render("link", &linkPage{Frame: web.Frame{Title: req.Text("login.title")}, Next: next, Invalid: req.Cookie(web.PendingLoginCookie) == ""})
}

func redeemLink(req *web.Request) error {
	next := web.LocalPath(req.Form("next"))
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Link: req.Cookie(web.PendingLoginCookie)})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return startSession(req, result, next)
	case kind == mail.Invalid && req.Cookie(web.PendingLoginCookie) != "": // he has a second factor
		return req.Redirect("/login/code?" + url.Values{"next": {next}}.Encode())
	case kind == mail.Denied, kind == mail.Invalid:
		req.SetCookie(web.PendingLoginCookie, "", 0)
		return req.RenderStatus("link", wire.StatusOf(kind), &linkPage{Frame: web.Frame{Title: req.Text("login.title")}, Invalid: true})
	}
	return err
}

func logOut(req *web.Request) error {
	err := req.API.LogOut(req.Ctx)
	req.SetCookie(web.SessionCookie, "", 0)
	if err != nil && mail.KindOf(err) != mail.Denied {
		return err
	}
	return req.Redirect("/login")
}

func setLanguage(req *web.Request) error {
	if lang := req.Query("to"); lang == web.English || lang == web.Dutch {
		req.SetCookie(web.LangCookie, lang, 365*24*time.Hour)
	}
	return req.Redirect(web.LocalPath(req.Query("back")))
}
