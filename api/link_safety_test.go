package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// linkTown has the accounts jansen and bakker, and the partner acme, which has no customers yet.
func linkTown(t *testing.T, contact mail.Address) *town {
	w := officeTown(t)
	w.account("bakker")
	w.person("acme", "partner")
	w.must(w.admin.PutPerson(w.ctx(), "acme", wire.PutPerson{Mail: "desk@acme.example"}))
	w.must(w.admin.AddDomain(w.ctx(), wire.Domain{Name: "box.example", Login: "jansen", Kind: "catch-all"}))
	w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Contact: &contact}))
	return w
}

// requestLink returns the token of the one notice that a request causes, or "" if the notice has none.
func (w *town) requestLink(name string) string {
	w.t.Helper()
	w.links = nil
	_ = w.server.resources.sessions.SendLoginLink(w.ctx(), &wire.Link{To: name}, endpoint.ClientAddr(w.ctx()))
	if len(w.links) != 1 {
		w.t.Fatalf("notices for %s: %q, want one", name, w.links)
	}
	_, token, _ := strings.Cut(w.links[0], "?t=")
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
		w := linkTown(t, c.contact)
		if c.partner {
			run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
		}
		token := w.requestLink("jansen")
		if (token != "") != c.sent {
			t.Errorf("%+v: the notice has the token %q", c, token)
		} else if c.sent {
			w.must(w.as("").LogIn(w.ctx(), wire.LogIn{Link: token}))
		}
	}
}

func TestPartnersCustomerStillOpensQuarantineByLink(t *testing.T) {
	w := linkTown(t, "it@jansen.example")
	run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: w.requestLink("it@jansen.example")})
	w.must(nil, err)
	if me, err := w.as(in.Token).Me(w.ctx()); err != nil || me.Role != "reader" {
		t.Errorf("logged in as %+v, %v", me, err)
	}
}

func TestLoginLinkIsRevokedWhenItsDeliveryChanges(t *testing.T) {
	for name, change := range map[string]func(w *town) error{
		"new partner": func(w *town) error { return w.admin.SetPartner(w.ctx(), "jansen", "acme") },
		"new contact": func(w *town) error {
			return w.admin.SetContact(w.ctx(), "jansen", wire.PutContact{Contact: ptr(mail.Address("kees@else.example"))})
		},
		"new domain route": func(w *town) error {
			return second(w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Route: ptr("198.51.100.7")}))
		},
		"domain moved": func(w *town) error {
			return second(w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Login: ptr(mail.Login("bakker"))}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := linkTown(t, "it@jansen.example")
			token := w.requestLink("jansen")
			w.ahead += identity.LinkLifetime / 2
			run(t, change(w))
			_, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: token})
			wantKind(t, err, mail.Denied, "request a new one")
		})
	}
}

func TestLoginLinkDoesNotFollowAFormerPartnersRoute(t *testing.T) {
	order := wire.RouteOrder{Route: "198.51.100.7"}
	for name, set := range map[string]func(*town, *client.Client) (wire.RouteTrial, error){
		"account": func(w *town, c *client.Client) (wire.RouteTrial, error) {
			return c.SetAccountRoute(w.ctx(), "jansen", order)
		},
		"domain": func(w *town, c *client.Client) (wire.RouteTrial, error) {
			return c.SetDomainRoute(w.ctx(), "jansen.example", order)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := linkTown(t, "it@jansen.example")
			run(t, w.admin.SetPartner(w.ctx(), "jansen", "acme"))
			w.must(set(w, w.logIn("acme", longPassword).For("jansen")))
			run(t, w.admin.RemovePerson(w.ctx(), "acme", ""))
			w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Locale: ptr("nl")})) // an unrelated change
			if token := w.requestLink("jansen"); token != "" {
				t.Error("a link was sent by the former partner's route")
			}
			w.ahead += identity.LinkLifetime
			w.must(set(w, w.logIn("jansen", "jansenjansen")))
			w.must(w.as("").LogIn(w.ctx(), wire.LogIn{Link: w.requestLink("jansen")}))
		})
	}
}

// logInByLink uses a link, and returns its session and whether that may create a secret.
func (w *town) logInByLink(token string) (session *client.Client, until time.Time, recent bool) {
	w.t.Helper()
	in, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: token})
	w.must(nil, err)
	session = w.as(in.Token)
	me, err := session.Me(w.ctx())
	w.must(nil, err)
	_, err = session.SetPassword(w.ctx(), "jansen", "", wire.SetPassword{ATRN: true})
	return session, me.Until, err == nil
}

func TestALoginLinkDoesNotRenewASessionThatCanReadIt(t *testing.T) {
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
		w := linkTown(t, c.contact)
		first, err := w.logIn("jansen", "jansenjansen").Me(w.ctx())
		w.must(nil, err)
		w.ahead += c.age
		_, until, recent := w.logInByLink(w.requestLink("jansen"))
		if longer := until.Sub(first.Until) > c.age/2; recent != c.recent || longer != c.recent {
			t.Errorf("%+v: recent: %v, ends %s after the first session", c, recent, until.Sub(first.Until))
		}
	}
}

func TestALoginLinkIsRecentOnlyAfterAllOldSessionsAndLinksEnd(t *testing.T) {
	w := linkTown(t, "it@jansen.example")
	old := w.logIn("jansen", "jansenjansen")
	w.ahead += time.Hour
	unused := w.requestLink("jansen")
	run(t, old.LogOut(w.ctx()))
	w.ahead += 2 * time.Minute
	next := w.requestLink("jansen")
	for _, token := range []string{unused, next} {
		var recent bool
		if old, _, recent = w.logInByLink(token); recent {
			t.Error("an old session has obtained a recent login")
		}
	}
	run(t, old.EndOwnSessions(w.ctx(), ""))
	run(t, old.LogOut(w.ctx()))
	if _, _, recent := w.logInByLink(w.requestLink("jansen")); !recent {
		t.Error("the login is not recent although no session could read the link")
	}
}

func TestALoginLinkExpiresWithTheSessionThatCanReadIt(t *testing.T) {
	w := linkTown(t, "it@jansen.example")
	w.logIn("jansen", "jansenjansen")
	w.ahead += identity.CustomerSessionLifetime - identity.LinkLifetime/2
	token := w.requestLink("jansen")
	w.ahead += identity.LinkLifetime/2 + time.Minute
	_, err := w.as("").LogIn(w.ctx(), wire.LogIn{Link: token})
	wantKind(t, err, mail.Denied, "request a new one")
	w.logInByLink(w.requestLink("jansen"))
}
