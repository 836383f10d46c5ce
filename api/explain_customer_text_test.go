package api

import (
	"net"
	"os"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// wantCustomerText checks the customer-facing explanation in each language. It must have no placeholders or bsmtpd
// commands. The named check needs its own text, and advice if its verdict is bad.
func (fx *fixture) wantCustomerText(name string, verdict wire.Verdict) {
	fx.t.Helper()
	for _, locale := range []string{"en", "nl"} {
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", locale, true, true)
		if err != nil {
			fx.t.Fatal(err)
		}
		all := e.Checks
		for _, d := range e.Domains {
			all = append(all, d.Checks...)
		}
		for _, r := range e.Routes {
			all = append(all, wire.Check{Name: r.Route, Says: r.Says})
		}
		for _, c := range append(all, wire.Check{Name: "summary", Says: e.Says}) {
			text := c.Says + " " + c.Do
			if c.Says == "" || strings.Contains(text, "{") || strings.Contains(text, "bsmtpd") {
				fx.t.Errorf("%s: %+v", locale, c)
			}
			if c.Name == name && c.Verdict == verdict {
				fx.t.Logf("%s\n   → %s\n   » %s", c.Says, c.Do, c.Said)
				catalog, err := os.ReadFile("finding/" + locale + ".txt")
				if err != nil {
					fx.t.Fatal(err)
				}
				if strings.Contains(string(catalog), "\nskip: "+c.Says+"\n") {
					fx.t.Errorf("%s %s has no sentence of its own", name, verdict)
				}
				if verdict == wire.Bad && c.Do == "" {
					fx.t.Errorf("%s: no advice for the customer", name)
				}
			}
		}
	}
}

// When a dial-up customer is offline, another host at the address may refuse connections. That does not prove that
// the customer's connection works.
func TestExplainDoesNotClaimAnOfflineConnectionWorks(t *testing.T) {
	fx := newHealthyFixture(t)
	delete(fx.net.banners, "192.0.2.10:25")
	textAfter := func(event string) string {
		if _, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Event: event, Address: "192.0.2.10", NAS: "nas1", Session: "s1"}); err != nil {
			t.Fatal(err)
		}
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
		if err != nil {
			t.Fatal(err)
		}
		return findCheck(t, e, "port25").Says
	}
	if customerText := textAfter("start"); !strings.Contains(customerText, "Your internet connection is working") {
		t.Error(customerText)
	}
	if customerText := textAfter("stop"); strings.Contains(customerText, "Your internet connection is working") {
		t.Error(customerText)
	}
}

// Mail for a domain without MX records does not bypass the provider; it is undeliverable.
func TestDomainsWithoutRecordsAreNotSaidToBeElsewhere(t *testing.T) {
	fx := newHealthyFixture(t)
	for _, name := range []string{"one.example", "two.example"} {
		_, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: mail.Domain(name), Login: "jansen"})
		noError(t, err)
	}
	customerText := func() string {
		t.Helper()
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
		noError(t, err)
		return findCheck(t, e, "domains").Says
	}
	if got := customerText(); !strings.HasPrefix(got, "Several of your domains have no MX record") {
		t.Error(got)
	}
	fx.net.mx["one.example"] = []*net.MX{{Host: "mx.else.example.", Pref: 10}}
	if got := customerText(); !strings.HasPrefix(got, "Some or all mail for several of your domains bypasses our servers") {
		t.Error(got)
	}
}
