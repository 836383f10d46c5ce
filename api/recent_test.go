package api

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/client"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestCreatingASecretNeedsARecentLogin(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.person("marloes", "operator")
	w.person("acme", "partner")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	ctx := w.ctx()
	operator, customer, partner := w.logIn("marloes", longPassword), w.logIn("jansen", "jansenjansen"), w.logIn("acme", longPassword).For("jansen")
	create := func(c *client.Client) map[string]error {
		errs := map[string]error{"sending account": second(c.SetPassword(ctx, "jansen", "exchange", wire.SetPassword{}))}
		if c != partner {
			errs["ATRN"] = second(c.SetPassword(ctx, "jansen", "", wire.SetPassword{ATRN: true}))
			errs["mirror"] = second(c.SetMirror(ctx, "jansen.example", wire.SetMirror{Keep: "2h", Password: longPassword}))
			errs["webhook"] = second(c.AddWebhook(ctx, "jansen", wire.AddWebhook{URL: "https://jansen.example/hook"}))
			errs["webhook secret"] = second(c.RotateWebhook(ctx, "jansen", 1, ""))
		}
		if c != partner && c != customer {
			errs["server"] = c.PutRelayServer(ctx, "jansen", "office", "")
			errs["password"] = second(c.SetPassword(ctx, "nobody", "", wire.SetPassword{}))
			errs["import"] = second(c.ImportPasswords(ctx, strings.NewReader("nobody:*\n"), "f", true, nil))
			errs["DKIM"] = second(c.AddDKIM(ctx, "nobody.example", wire.AddDKIM{}))
			errs["cluster token"] = second(c.MakeClusterToken(ctx, wire.ClusterTokenOrder{}))
			errs["authority"] = second(c.Rotate(ctx, ""))
			errs["data key"] = second(c.ExchangeKey(ctx))
			errs["backup"] = second(c.Backup(ctx, io.Discard, nil))
		}
		return errs
	}
	expect := func(refused bool, callers map[string]*client.Client) {
		t.Helper()
		for who, c := range callers {
			for what, err := range create(c) {
				if got := mail.KindOf(err) == mail.Denied; got != refused || got && !strings.Contains(err.Error(), wire.LogInAgain) {
					t.Errorf("%s, %s: %v; want refused: %v", who, what, err, refused)
				}
			}
		}
	}
	sessions := map[string]*client.Client{"operator": operator, "customer": customer, "partner": partner}
	expect(false, sessions)
	w.ahead += identity.RecentLoginWindow + time.Second
	expect(true, sessions)
	expect(false, map[string]*client.Client{"program": w.admin})
	// The old password is as good as a new login.
	w.must(customer.SetPassword(ctx, "jansen", "", wire.SetPassword{Old: "jansenjansen", Password: longPassword}))
}

// fixedIssuer reports an operator who authenticated at the given time.
type fixedIssuer struct {
	identity.OIDCProvider
	authenticated time.Time
}

func (fixedIssuer) Enabled() bool { return true }

func (i fixedIssuer) Redeem(context.Context, wire.Issued) (identity.OIDCIdentity, error) {
	return identity.OIDCIdentity{Issuer: "https://login.example", Subject: "17", Name: "anna", Role: users.Operator, AuthTime: i.authenticated}, nil
}

func TestAnOpenIDLoginIsRecentByItsAuthTime(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	for name, c := range map[string]struct {
		age, later time.Duration // no age: no auth_time
		recent     bool
	}{
		"just now":       {age: time.Second, recent: true},
		"clock ahead":    {age: -time.Minute, recent: true},
		"20 minutes ago": {age: 20 * time.Minute, recent: true},
		"then 11 more":   {age: 20 * time.Minute, later: 11 * time.Minute},
		"nine hours ago": {age: 9 * time.Hour},
		"in the future":  {age: -time.Hour},
		"missing":        {},
	} {
		issuer := fixedIssuer{}
		if c.age != 0 {
			issuer.authenticated = time.Now().Add(-c.age)
		}
		w.setDeps(func(d *Deps) { d.Issuer = issuer })
		in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Issued: &wire.Issued{}})
		w.must(nil, err)
		s := w.as(in.Token)
		w.ahead += c.later
		_, err = s.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{ATRN: true})
		if (err == nil) != c.recent || err != nil && !strings.Contains(err.Error(), wire.LogInAgain) {
			t.Errorf("%s: %v; want recent: %v", name, err, c.recent)
		}
		if w.ahead += 7 * time.Hour; !w.in(s) {
			t.Errorf("%s: the session has ended early", name)
		}
	}
}

func TestOnlyOperatorsSupplyAHash(t *testing.T) {
	const hash = "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/"
	w := newTown(t)
	w.account("jansen")
	w.person("marloes", "operator")
	customer := w.logIn("jansen", "jansenjansen")
	for _, text := range []string{hash, "{PLAIN}x"} {
		_, err := customer.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{Old: "jansenjansen", Hash: text})
		wantKind(t, err, mail.Denied, "only an operator")
	}
	_, err := customer.ImportPasswords(w.ctx(), strings.NewReader("jansen:"+hash+"\n"), "f", false, nil)
	wantKind(t, err, mail.Denied, "")
	w.must(w.logIn("marloes", longPassword).SetPassword(w.ctx(), "jansen", "", wire.SetPassword{Hash: hash}))
	if got := w.hashOf("jansen"); got != hash {
		t.Errorf("the stored hash is %q", got)
	}
}
