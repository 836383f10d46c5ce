package login

import (
	"net/http"
	"net/url"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// OIDCCallbackPath is where browsers come back to from the server that vouches for the provider's people.
const OIDCCallbackPath = "/login/issuer"

// oidcCookieTTL is how long somebody may take there.
const oidcCookieTTL = 15 * time.Minute

// startOIDC leads there. It is a link and no form, for a form may lead nowhere else (see policy).
func startOIDC(req *web.Request) error {
	reauth := req.Query("again") != ""
	auth, err := req.API.AskIssuer(req.Ctx, wire.Ask{Again: reauth})
	if err != nil {
		return renderOIDCError(req, "/", err)
	}
	req.SetCookie(web.OIDCCookie, url.Values{"keep": {auth.Keep}, "again": {req.Query("again")}, "next": {web.LocalPath(req.Query("next"))}}.Encode(), oidcCookieTTL)
	return req.Redirect(auth.URL)
}

// finishOIDC takes the answer. Another node may have asked.
func finishOIDC(req *web.Request) error {
	saved, err := url.ParseQuery(req.Cookie(web.OIDCCookie))
	req.SetCookie(web.OIDCCookie, "", 0)
	next := web.LocalPath(saved.Get("next"))
	if errorCode := req.Query("error"); errorCode != "" || err != nil {
		return renderOIDCError(req, next, mail.Fail(mail.Denied, web.Sanitize(errorCode+" "+req.Query("error_description"))))
	}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Issued: &wire.Issued{Keep: saved.Get("keep"), State: req.Query("state"), Code: req.Query("code")}})
	if err != nil {
		return renderOIDCError(req, next, err)
	}
	if saved.Get("again") != "" {
		// Without this check, next would send the user back to the login page with no explanation.
		session := client.Local(req.Site.API, result.Token, req.ClientIP)
		if me, err := session.Me(req.Ctx); err == nil && time.Until(me.RecentUntil) <= web.FormGracePeriod {
			session.LogOut(req.Ctx) // if this fails, the unused session expires
			return renderLogin(req, http.StatusForbidden, &loginPage{Next: next, Reauthenticate: true, Error: "stale"})
		}
	}
	return startSession(req, result, next)
}

func renderOIDCError(req *web.Request, next string, err error) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Denied, mail.Unavailable:
		return renderLogin(req, wire.StatusOf(kind), &loginPage{Next: next, Error: "issuer", ErrorDetail: err.Error()})
	case mail.NotFound:
		return renderLogin(req, http.StatusNotFound, &loginPage{Next: next})
	}
	return err
}
