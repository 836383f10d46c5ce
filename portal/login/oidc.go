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

// IssuerPath is where browsers come back to from the server that vouches for the provider's people.
const IssuerPath = "/login/issuer"

// issuerTime is how long somebody may take there.
const issuerTime = 15 * time.Minute

// askIssuer leads there. It is a link and no form, for a form may lead nowhere else (see policy).
func askIssuer(v *web.Request) error {
	again := v.Query("again") != ""
	ask, err := v.API.AskIssuer(v.Ctx, wire.Ask{Again: again})
	if err != nil {
		return notVouched(v, "/", err)
	}
	v.SetCookie(web.IssuerCookie, url.Values{"keep": {ask.Keep}, "again": {v.Query("again")}, "next": {web.LocalPath(v.Query("next"))}}.Encode(), issuerTime)
	return v.Redirect(ask.URL)
}

// fromIssuer takes the answer. Another node may have asked.
func fromIssuer(v *web.Request) error {
	kept, err := url.ParseQuery(v.Cookie(web.IssuerCookie))
	v.SetCookie(web.IssuerCookie, "", 0)
	next := web.LocalPath(kept.Get("next"))
	if what := v.Query("error"); what != "" || err != nil {
		return notVouched(v, next, mail.Fail(mail.Denied, web.Plain(what+" "+v.Query("error_description"))))
	}
	in, err := v.API.LogIn(v.Ctx, wire.LogIn{Issued: &wire.Issued{Keep: kept.Get("keep"), State: v.Query("state"), Code: v.Query("code")}})
	if err != nil {
		return notVouched(v, next, err)
	}
	if kept.Get("again") != "" {
		// Without this check, next would send the user back to the login page with no explanation.
		session := client.Local(v.Site.API, in.Token, v.ClientIP)
		if me, err := session.Me(v.Ctx); err == nil && time.Until(me.RecentUntil) <= web.FormTime {
			session.LogOut(v.Ctx) // if this fails, the unused session expires
			return showLogIn(v, http.StatusForbidden, &loginPage{Next: next, Again: true, Wrong: "stale"})
		}
	}
	return enter(v, in, next)
}

func notVouched(v *web.Request, next string, err error) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Denied, mail.Unavailable:
		return showLogIn(v, wire.StatusOf(kind), &loginPage{Next: next, Wrong: "issuer", Says: err.Error()})
	case mail.NotFound:
		return showLogIn(v, http.StatusNotFound, &loginPage{Next: next})
	}
	return err
}
