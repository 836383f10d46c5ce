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

// OIDCCallbackPath is the path to which the OpenID Connect provider redirects browsers after a staff login.
const OIDCCallbackPath = "/login/issuer"

// oidcCookieTTL is how long a user may take to log in at the OpenID Connect provider.
const oidcCookieTTL = 15 * time.Minute

// startOIDC redirects to the OpenID Connect provider. It is reached by a link, because web.ContentSecurityPolicy
// does not allow a form to lead to another site.
func startOIDC(req *web.Request) error {
	return redirectToIssuer(req, url.Values{"again": {req.Query("again")}, "next": {web.LocalPath(req.Query("next"))}})
}

// redirectToIssuer starts an authorization request. The browser keeps saved for finishOIDC.
func redirectToIssuer(req *web.Request, saved url.Values) error {
	auth, err := req.API.StartOIDCLogin(req.Ctx, wire.OIDCRequest{Again: saved.Get("again") != "", StandardScopes: saved.Has("standard")})
	if err != nil {
		return renderOIDCError(req, "/", err)
	}
	saved.Set("keep", auth.Keep)
	req.SetCookie(web.OIDCCookie, saved.Encode(), oidcCookieTTL)
	return req.Redirect(auth.URL)
}

// finishOIDC handles the OpenID Connect callback and starts a session. The login may have begun on another node.
func finishOIDC(req *web.Request) error {
	saved, err := url.ParseQuery(req.Cookie(web.OIDCCookie))
	if req.Query("error") == "invalid_scope" && saved.Has("keep") && !saved.Has("standard") {
		// Keycloak advertises every scope of a realm, but refuses those that the client lacks (RFC 6749 section 4.1.2.1).
		saved.Set("standard", "yes")
		return redirectToIssuer(req, saved)
	}
	req.SetCookie(web.OIDCCookie, "", 0)
	next := web.LocalPath(saved.Get("next"))
	if errorCode := req.Query("error"); errorCode != "" || err != nil {
		return renderOIDCError(req, next, mail.Fail(mail.Denied, web.Sanitize(errorCode+" "+req.Query("error_description"))))
	}
	result, err := req.API.LogIn(req.Ctx, wire.LogIn{Issued: &wire.OIDCCallback{Keep: saved.Get("keep"), State: req.Query("state"), Code: req.Query("code")}})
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
