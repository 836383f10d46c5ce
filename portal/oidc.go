package portal

import (
	"net/http"
	"net/url"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// IssuerPath is where browsers come back to from the server that vouches for the provider's people.
const IssuerPath = "/login/issuer"

// called is what the log-in page calls that server; empty: there is none.
func (o OIDC) called() string {
	if o.Issuer == "" || o.Name != "" {
		return o.Name
	}
	u, err := url.Parse(o.Issuer)
	if err != nil { // check has seen it
		return o.Issuer
	}
	return u.Host
}

// issuerTime is how long somebody may take there.
const issuerTime = 15 * time.Minute

// askIssuer leads there. It is a link and no form, for a form may lead nowhere else (see policy).
func askIssuer(v *visit) error {
	again := v.query("again") != ""
	ask, err := v.api.AskIssuer(v.ctx, wire.Ask{Again: again})
	if err != nil {
		return v.notVouched("/", err)
	}
	v.setCookie(issuerCookie, url.Values{"keep": {ask.Keep}, "again": {v.query("again")}, "next": {local(v.query("next"))}}.Encode(), issuerTime)
	return v.goTo(ask.URL)
}

// fromIssuer takes the answer. Another node may have asked.
func fromIssuer(v *visit) error {
	kept, err := url.ParseQuery(v.cookie(issuerCookie))
	v.setCookie(issuerCookie, "", 0)
	next := local(kept.Get("next"))
	if what := v.query("error"); what != "" || err != nil {
		return v.notVouched(next, mail.Fail(mail.Denied, plain(what+" "+v.query("error_description"))))
	}
	in, err := v.api.LogIn(v.ctx, wire.LogIn{Issued: &wire.Issued{Keep: kept.Get("keep"), State: v.query("state"), Code: v.query("code")}})
	if err != nil {
		return v.notVouched(next, err)
	}
	if kept.Get("again") != "" {
		// Without this check, next would send the user back to the login page with no explanation.
		session := client.Local(v.s.deps.API, in.Token, v.from)
		if me, err := session.Me(v.ctx); err == nil && time.Until(me.RecentUntil) <= formTime {
			session.LogOut(v.ctx) // if this fails, the unused session expires
			return v.showLogIn(http.StatusForbidden, &loginPage{Next: next, Again: true, Wrong: "stale"})
		}
	}
	return v.enter(in, next)
}

func (v *visit) notVouched(next string, err error) error {
	switch kind := mail.KindOf(err); kind {
	case mail.Denied, mail.Unavailable:
		return v.showLogIn(wire.StatusOf(kind), &loginPage{Next: next, Wrong: "issuer", Says: err.Error()})
	case mail.NotFound:
		return v.showLogIn(http.StatusNotFound, &loginPage{Next: next})
	}
	return err
}
