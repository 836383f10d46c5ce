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
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("marloes", "operator")
	fx.addUser("acme", "partner")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	ctx := fx.ctx()
	operator, customer, partner := fx.logIn("marloes", longPassword), fx.logIn("jansen", "jansenjansen"), fx.logIn("acme", longPassword).For("jansen")
	create := func(c *client.Client) map[string]error {
		errs := map[string]error{"sending account": errOf(c.SetPassword(ctx, "jansen", "exchange", wire.SetPassword{}))}
		errs["new sending account"] = errOf(c.AddRelayServer(ctx, "jansen", wire.AddRelayServer{Name: "printer"}))
		if c != partner {
			errs["ATRN"] = errOf(c.SetPassword(ctx, "jansen", "", wire.SetPassword{ATRN: true}))
			errs["mirror"] = errOf(c.SetMirror(ctx, "jansen.example", wire.SetMirror{Keep: "2h", Password: longPassword}))
			errs["webhook"] = errOf(c.AddWebhook(ctx, "jansen", wire.AddWebhook{URL: "https://jansen.example/hook"}))
			errs["webhook secret"] = errOf(c.RotateWebhook(ctx, "jansen", 1, ""))
		}
		if c != partner && c != customer {
			errs["server"] = c.PutRelayServer(ctx, "jansen", "office", "")
			errs["password"] = errOf(c.SetPassword(ctx, "nobody", "", wire.SetPassword{}))
			errs["import"] = errOf(c.ImportPasswords(ctx, strings.NewReader("nobody:*\n"), "f", true, nil))
			errs["DKIM"] = errOf(c.AddDKIM(ctx, "nobody.example", wire.AddDKIM{}))
			errs["cluster token"] = errOf(c.CreateClusterToken(ctx, wire.ClusterTokenRequest{}))
			errs["authority"] = errOf(c.RotateCA(ctx, ""))
			errs["data key"] = errOf(c.RotateKey(ctx))
			errs["backup"] = errOf(c.Backup(ctx, io.Discard, nil))
			errs["repository backup"] = c.CreateBackup(ctx, wire.CreateBackup{}, nil)
			errs["account restore"] = c.RestoreAccount(ctx, wire.RestoreAccount{Login: "nobody"}, nil)
		}
		return errs
	}
	expect := func(refused bool, callers map[string]*client.Client) {
		t.Helper()
		for caller, c := range callers {
			for secretKind, err := range create(c) {
				if got := mail.KindOf(err) == mail.Denied; got != refused || got && !strings.Contains(err.Error(), wire.LogInAgain) {
					t.Errorf("%s, %s: %v; want refused: %v", caller, secretKind, err, refused)
				}
			}
		}
	}
	sessions := map[string]*client.Client{"operator": operator, "customer": customer, "partner": partner}
	expect(false, sessions)
	fx.clockOffset += identity.RecentLoginWindow + time.Second
	expect(true, sessions)
	expect(false, map[string]*client.Client{"program": fx.admin})
	// The old password is as good as a new login.
	fx.must(customer.SetPassword(ctx, "jansen", "", wire.SetPassword{Old: "jansenjansen", Password: longPassword}))
}

// fixedIssuer reports an operator who authenticated at the given time.
type fixedIssuer struct {
	identity.OIDCProvider
	authenticated time.Time
}

func (fixedIssuer) Enabled() bool { return true }

func (i fixedIssuer) Redeem(context.Context, wire.OIDCCallback) (identity.OIDCIdentity, error) {
	return identity.OIDCIdentity{Issuer: "https://login.example", Subject: "17", Name: "anna", Role: users.Operator, AuthTime: i.authenticated}, nil
}

func TestAnOpenIDLoginIsRecentByItsAuthTime(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for name, c := range map[string]struct {
		age, later time.Duration // an age of 0 omits auth_time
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
		fx.setDeps(func(d *Deps) { d.OIDC = issuer })
		in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Issued: &wire.OIDCCallback{}})
		fx.must(nil, err)
		s := fx.clientWithToken(in.Token)
		fx.clockOffset += c.later
		_, err = s.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{ATRN: true})
		if (err == nil) != c.recent || err != nil && !strings.Contains(err.Error(), wire.LogInAgain) {
			t.Errorf("%s: %v; want recent: %v", name, err, c.recent)
		}
		if fx.clockOffset += 7 * time.Hour; !fx.isLoggedIn(s) {
			t.Errorf("%s: the session has ended early", name)
		}
	}
}

func TestOnlyOperatorsSupplyAHash(t *testing.T) {
	const hash = "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/"
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("marloes", "operator")
	customer := fx.logIn("jansen", "jansenjansen")
	for _, text := range []string{hash, "{PLAIN}x"} {
		_, err := customer.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Old: "jansenjansen", Hash: text})
		wantKind(t, err, mail.Denied, "only an operator")
	}
	_, err := customer.ImportPasswords(fx.ctx(), strings.NewReader("jansen:"+hash+"\n"), "f", false, nil)
	wantKind(t, err, mail.Denied, "")
	fx.must(fx.logIn("marloes", longPassword).SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{Hash: hash}))
	if got := fx.hashOf("jansen"); got != hash {
		t.Errorf("the stored hash is %q", got)
	}
}
