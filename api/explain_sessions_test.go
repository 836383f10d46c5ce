package api

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func (fx *fixture) sendLogins(events ...wire.LoginEvent) {
	fx.t.Helper()
	for _, e := range events {
		e.NAS = "nas1"
		if _, err := fx.admin.SendLogin(fx.ctx(), e); err != nil {
			fx.t.Fatal(err)
		}
	}
}

// wantExplained checks the verdict of one of jansen's checks, and a phrase in its texts for staff and for the customer.
func (fx *fixture) wantExplained(t *testing.T, name string, verdict wire.Verdict, staff, customer string) {
	t.Helper()
	e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
	noError(t, err)
	if c := findCheck(t, e, name); c.Verdict != verdict || !strings.Contains(c.Found+c.Advice, staff) || !strings.Contains(c.Says, customer) {
		t.Errorf("%+v", c)
	}
	if customer != "" {
		fx.wantCustomerText(name, verdict)
	}
}

func TestExplainASessionRoute(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	patchAccount(wire.AccountPatch{Route: new("mail.jansen.example/session/verify")})(fx)
	fx.sendLogins(wire.LoginEvent{Login: "jansen", Session: "1", Line: "mac"})
	fx.wantExplained(t, "route", wire.Bad, "no session with an IP address", "do not currently know that address")
	fx.wantExplained(t, "port25", wire.Skipped, "no session with an IP address", "")

	fx.sendLogins(wire.LoginEvent{Login: "jansen", Session: "2", Line: "mac", Address: "192.0.2.10"})
	fx.wantExplained(t, "route", wire.OK, "/session", "")
	fx.wantExplained(t, "port25", wire.Bad, "refused", "")
	fx.wantExplained(t, "presence", wire.OK, "2 accounting sessions on one line", "has 2 sessions")
	fx.wantExplained(t, "double-login", wire.OK, "no duplicate", "")
}

func TestExplainAStaleDynamicDNSName(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("devries")
	patchAccount(wire.AccountPatch{Route: new("jansen.dyn.example")})(fx)
	fx.net.addrs["jansen.dyn.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	fx.net.banners["192.0.2.10:25"] = "220 mail.devries.example ESMTP"
	fx.sendLogins(wire.LoginEvent{Login: "jansen", Session: "1", Address: "192.0.2.10"}, wire.LoginEvent{Login: "jansen", Session: "1", Event: "stop"},
		wire.LoginEvent{Login: "devries", Session: "2", Address: "192.0.2.10"})
	fx.wantExplained(t, "route", wire.Warn, "192.0.2.10 is the customer's former address", "former IP address")
	fx.sendLogins(wire.LoginEvent{Login: "jansen", Session: "3", Address: "192.0.2.11"})
	fx.wantExplained(t, "route", wire.Bad, "dynamic DNS", "former IP address")
	fx.wantExplained(t, "port25", wire.Skipped, "former address", "")
}

func TestExplainSuggestsAnUnmatchedUserName(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.setDeps(func(d *Deps) {
		d.UnmatchedLogins = func(context.Context) []wire.UnmatchedLogin {
			return []wire.UnmatchedLogin{{Name: "other", Address: "192.0.2.11"}, {Name: "020@dsl", Address: "192.0.2.10"}}
		}
	})
	fx.wantExplained(t, "presence", wire.Skipped, `at its fixed address matched no account: "020@dsl";`, "unknown")
}
