package api

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// newLinkFixture has the accounts jansen and bakker, and the partner acme, which has no customers yet.
func newLinkFixture(t *testing.T, contact mail.Address) *fixture {
	fx := newRouteFixture(t)
	fx.addAccount("bakker")
	fx.addUser("acme", "partner")
	fx.must(fx.admin.PutUser(fx.ctx(), "acme", wire.PutUser{Mail: "desk@acme.example"}))
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "box.example", Login: "jansen", Kind: "catch-all"}))
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Contact: &contact}))
	return fx
}

// requestLink returns the token of the one notice that a request causes, or "" if the notice has none.
func (fx *fixture) requestLink(name string) string {
	fx.t.Helper()
	fx.links = nil
	_ = fx.server.resources.sessions.SendLoginLink(fx.ctx(), &wire.Link{To: name}, endpoint.ClientAddr(fx.ctx()))
	if len(fx.links) != 1 {
		fx.t.Fatalf("notices for %s: %q, want one", name, fx.links)
	}
	_, token, _ := strings.Cut(fx.links[0], "?t=")
	return token
}

func TestLoginLinkIsWithheldWhereOthersCouldReadIt(t *testing.T) {
	for _, c := range []struct {
		contact       mail.Address
		partner, sent bool
	}{
		{"it@jansen.example", false, true},
		{"it@jansen.example", true, false},
		{"kees@else.example", true, true},
		{"Desk@acme.example", true, false},
		{"jansen@provider.example", true, true},
		{"it@box.example", true, true},
		{"it@bakker.example", false, false},
		{"bakker@provider.example", false, false},
	} {
		fx := newLinkFixture(t, c.contact)
		if c.partner {
			noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
		}
		token := fx.requestLink("jansen")
		if (token != "") != c.sent {
			t.Errorf("%+v: the notice has the token %q", c, token)
		} else if c.sent {
			fx.must(fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token}))
		}
	}
}

func TestPartnersCustomerStillOpensQuarantineByLink(t *testing.T) {
	fx := newLinkFixture(t, "it@jansen.example")
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: fx.requestLink("it@jansen.example")})
	fx.must(nil, err)
	if me, err := fx.clientWithToken(in.Token).Me(fx.ctx()); err != nil || me.Role != "reader" {
		t.Errorf("logged in as %+v, %v", me, err)
	}
}

func TestLoginLinkIsRevokedWhenItsDeliveryChanges(t *testing.T) {
	for name, change := range map[string]func(fx *fixture) error{
		"new partner": func(fx *fixture) error { return fx.admin.SetPartner(fx.ctx(), "jansen", "acme") },
		"new contact": func(fx *fixture) error {
			return fx.admin.SetContact(fx.ctx(), "jansen", wire.PutContact{Contact: new(mail.Address("kees@else.example"))})
		},
		"new domain route": func(fx *fixture) error {
			return errOf(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: new("198.51.100.7")}))
		},
		"domain moved": func(fx *fixture) error {
			return errOf(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Login: new(mail.Login("bakker"))}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newLinkFixture(t, "it@jansen.example")
			token := fx.requestLink("jansen")
			fx.clockOffset += identity.LinkLifetime / 2
			noError(t, change(fx))
			_, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token})
			wantKind(t, err, mail.Denied, "request a new one")
		})
	}
}

func TestLoginLinkDoesNotFollowAFormerPartnersRoute(t *testing.T) {
	order := wire.RouteRequest{Route: "198.51.100.7"}
	for name, set := range map[string]func(*fixture, *client.Client) (wire.RouteTestResult, error){
		"account": func(fx *fixture, c *client.Client) (wire.RouteTestResult, error) {
			return c.SetAccountRoute(fx.ctx(), "jansen", order)
		},
		"domain": func(fx *fixture, c *client.Client) (wire.RouteTestResult, error) {
			return c.SetDomainRoute(fx.ctx(), "jansen.example", order)
		},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newLinkFixture(t, "it@jansen.example")
			noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
			fx.must(set(fx, fx.logIn("acme", longPassword).For("jansen")))
			noError(t, fx.admin.RemoveUser(fx.ctx(), "acme", ""))
			fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Locale: new("nl")})) // an unrelated change
			if token := fx.requestLink("jansen"); token != "" {
				t.Error("a link was sent by the former partner's route")
			}
			fx.clockOffset += identity.LinkLifetime
			fx.must(set(fx, fx.logIn("jansen", "jansenjansen")))
			fx.must(fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: fx.requestLink("jansen")}))
		})
	}
}

// logInByLink uses a link, and returns its session and whether that may create a secret.
func (fx *fixture) logInByLink(token string) (session *client.Client, until time.Time, recent bool) {
	fx.t.Helper()
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token})
	fx.must(nil, err)
	session = fx.clientWithToken(in.Token)
	me, err := session.Me(fx.ctx())
	fx.must(nil, err)
	_, err = session.SetPassword(fx.ctx(), "jansen", "", wire.SetPassword{ATRN: true})
	return session, me.Until, err == nil
}

func TestALoginLinkDoesNotRenewASessionThatCanReadIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			contact mail.Address
			age     time.Duration
			recent  bool
		}{
			{"it@jansen.example", time.Hour, false},
			{"jansen@provider.example", time.Hour, false},
			{"it@jansen.example", time.Minute, true},
			{"it@jansen.example", identity.CustomerSessionLifetime + time.Minute, true},
			{"kees@else.example", time.Hour, true},
		} {
			fx := newLinkFixture(t, c.contact)
			first, err := fx.logIn("jansen", "jansenjansen").Me(fx.ctx())
			fx.must(nil, err)
			fx.clockOffset += c.age
			_, until, recent := fx.logInByLink(fx.requestLink("jansen"))
			if longer := until.Sub(first.Until) > c.age/2; recent != c.recent || longer != c.recent {
				t.Errorf("%+v: recent: %v, ends %s after the first session", c, recent, until.Sub(first.Until))
			}
		}
	})
}

func TestALoginLinkIsRecentOnlyAfterAllOldSessionsAndLinksEnd(t *testing.T) {
	fx := newLinkFixture(t, "it@jansen.example")
	old := fx.logIn("jansen", "jansenjansen")
	fx.clockOffset += time.Hour
	unused := fx.requestLink("jansen")
	noError(t, old.LogOut(fx.ctx()))
	fx.clockOffset += 2 * time.Minute
	next := fx.requestLink("jansen")
	for _, token := range []string{unused, next} {
		var recent bool
		if old, _, recent = fx.logInByLink(token); recent {
			t.Error("an old session has obtained a recent login")
		}
	}
	noError(t, old.EndOwnSessions(fx.ctx(), ""))
	noError(t, old.LogOut(fx.ctx()))
	if _, _, recent := fx.logInByLink(fx.requestLink("jansen")); !recent {
		t.Error("the login is not recent although no session could read the link")
	}
}

func TestALoginLinkExpiresWithTheSessionThatCanReadIt(t *testing.T) {
	fx := newLinkFixture(t, "it@jansen.example")
	fx.logIn("jansen", "jansenjansen")
	fx.clockOffset += identity.CustomerSessionLifetime - identity.LinkLifetime/2
	token := fx.requestLink("jansen")
	fx.clockOffset += identity.LinkLifetime/2 + time.Minute
	_, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token})
	wantKind(t, err, mail.Denied, "request a new one")
	fx.logInByLink(fx.requestLink("jansen"))
}
