package login

import (
	"errors"
	"net/http"
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// loginPage is the template data of the login form.
type loginPage struct {
	web.Frame
	Login          string
	Next           string
	SessionExpired bool   // the previous session has ended
	Reauthenticate bool   // the requested page requires a recent login
	ByLink         bool   // the session began with a link, so the user may have no password
	Sent           bool   // a login link was just requested by email
	Links          bool   // login links are available, because the portal's public URL is set
	Origin         string // origin for which passkeys are valid; empty if they are unavailable
	Issuer         string // name of the OpenID Connect provider for staff; empty if there is none

	Error        string        // why the login failed: "denied", "limit", "closed", "moving", "moved", "empty", "later", "issuer", "stale" or "passkey"
	ErrorDetail  string        // the API's error message, if it is useful
	AttemptsLeft int           // failed attempts that are still allowed; -1 hides the count
	Wait         time.Duration // time until the next attempt is allowed, once none is left
}

// maxAttemptsShown is the highest count of remaining login attempts that the page shows. Showing the count earlier
// would worry the user needlessly.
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
	if p.Error != "denied" || p.AttemptsLeft > maxAttemptsShown { //textmatch: Error is a key of the template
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

// Lifetimes of the cookies that hold the state of a login in progress.
const (
	codeCookieTTL = 5 * time.Minute
	linkCookieTTL = 30 * time.Minute
)

// startSession completes a login other than by inbox link, and redirects to next.
func startSession(req *web.Request, result wire.LoggedIn, next string) error {
	replaceSession(req, result)
	if req.Cookie(web.InboxCookie) != "" {
		req.SetCookie(web.InboxCookie, "", 0)
	}
	return req.Redirect(next)
}

// replaceSession stores a new session in the session cookie. It ends the browser's previous session, if any.
func replaceSession(req *web.Request, result wire.LoggedIn) {
	if req.Cookie(web.SessionCookie) != "" {
		req.API.LogOut(req.Ctx) // the old session may have ended already
	}
	req.SetCookie(web.SessionCookie, result.Token, time.Until(result.Until))
	req.SetCookie(web.PendingLoginCookie, "", 0)
}

// accountErrors gives loginPage.Error for the codes that are about the state of the account.
var accountErrors = map[mail.Code]string{
	mail.CodeAccountDisabled: "closed",
	mail.CodeAccountMoving:   "moving",
	mail.CodeAccountMoved:    "moved",
}

// renderLoginError shows the login form again with the reason for the failure. It returns errors of unexpected
// kinds unchanged.
func renderLoginError(req *web.Request, p *loginPage, err error) error {
	kind := mail.KindOf(err)
	if p.Error = accountErrors[mail.CodeOf(err)]; p.Error != "" {
		return renderLogin(req, wire.StatusOf(kind), p)
	}
	switch kind {
	case mail.Denied:
		p.Error = "denied"
	case mail.Invalid:
		p.Error = "empty"
	case mail.Limit:
		p.Error, p.Wait = "limit", time.Minute
	case mail.Unavailable:
		p.Error = "later"
		if mail.CodeOf(err) != mail.CodeUpgradeIncomplete { // its text is for operators
			p.ErrorDetail = err.Error()
		}
	default:
		return err
	}
	if loginErr, ok := errors.AsType[*wire.LoginError](err); ok {
		p.AttemptsLeft, p.Wait = loginErr.Tries.Left, time.Duration(loginErr.Tries.Wait)*time.Second
	}
	return renderLogin(req, wire.StatusOf(kind), p)
}

// codePage is the template data of the form that asks for a two-factor authentication code.
type codePage struct {
	web.Frame
	Next, Error string
}

func showCodeForm(req *web.Request) error {
	if req.Cookie(web.PendingLoginCookie) == "" {
		return req.Redirect("/login")
	}
	return req.Render("login-code", &codePage{Title: req.Text("code.title"), Next: web.LocalPath(req.Query("next"))})
}

func submitCode(req *web.Request) error {
	p := &codePage{Title: req.Text("code.title"), Next: web.LocalPath(req.Form("next"))}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Link: req.Cookie(web.PendingLoginCookie), Code: req.Form("code")})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return startSession(req, result, p.Next)
	case mail.CodeOf(err) == mail.CodeLinkExpired:
		req.SetCookie(web.PendingLoginCookie, "", 0)
		return req.Redirect("/login?ended=1")
	case kind == mail.Denied, kind == mail.Invalid:
		p.Error = "wrong"
		return req.RenderStatus("login-code", wire.StatusOf(kind), p)
	case mail.CodeOf(err) == mail.CodeTooManyWrongCodes:
		p.Error = "limit"
		return req.RenderStatus("login-code", wire.StatusOf(kind), p)
	case kind == mail.Limit: // the limit of the client's address
		p.Error = "throttled"
		return req.RenderStatus("login-code", wire.StatusOf(kind), p)
	}
	return err
}

// endAllSessions logs a customer out everywhere. A login by link does not count as recent while an older session
// could read the link.
func endAllSessions(req *web.Request) error {
	me, err := req.API.Me(req.Ctx)
	if mail.KindOf(err) == mail.Denied || err == nil && me.Role != "customer" && me.Role != "mailbox" {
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

// linkPage is the template data of the page that completes a login by emailed link.
type linkPage struct {
	web.Frame
	Next    string
	Invalid bool
}

// showLinkForm shows a button that redeems a login link, so that scanners that open every link in a message do not
// use it up. The link's token is first moved to a cookie, which keeps it out of the page and the browser history.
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
	return req.Render("login-link", &linkPage{Title: req.Text("login.title"), Next: next, Invalid: req.Cookie(web.PendingLoginCookie) == ""})
}

func redeemLink(req *web.Request) error {
	next := web.LocalPath(req.Form("next"))
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Link: req.Cookie(web.PendingLoginCookie)})
	switch kind := mail.KindOf(err); {
	case err == nil:
		return startSession(req, result, next)
	case kind == mail.Invalid && req.Cookie(web.PendingLoginCookie) != "": // the user has two-factor authentication
		return req.Redirect("/login/code?" + url.Values{"next": {next}}.Encode())
	case kind == mail.Denied, kind == mail.Invalid:
		req.SetCookie(web.PendingLoginCookie, "", 0)
		return req.RenderStatus("login-link", wire.StatusOf(kind), &linkPage{Title: req.Text("login.title"), Invalid: true})
	}
	return err
}

func logOut(req *web.Request) error {
	err := req.API.LogOut(req.Ctx)
	req.SetCookie(web.SessionCookie, "", 0)
	if err != nil && mail.KindOf(err) != mail.Denied {
		return err
	}
	if req.Cookie(web.InboxCookie) != "" {
		req.SetCookie(web.InboxCookie, "", 0)
		return req.Redirect(wire.InboxPath)
	}
	return req.Redirect("/login")
}

func setLanguage(req *web.Request) error {
	if lang := req.Query("to"); lang == web.English || lang == web.Dutch {
		req.SetCookie(web.LangCookie, lang, 365*24*time.Hour)
	}
	return req.Redirect(web.LocalPath(req.Query("back")))
}
