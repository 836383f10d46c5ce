package outbound_test

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// newMovedFixture returns a fixture in which jansen.example and provider.example have their MX host elsewhere.
func newMovedFixture(t *testing.T, protocol int) *fixture {
	fx := newFixture(t)
	fx.deps.Protocol = func() (int, error) { return protocol, nil }
	fx.deps.MXHosts = func() []string { return []string{"mx2.provider.example."} }
	fx.deps.OwnAddresses = func(context.Context) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
	}
	fx.deps.Directory.ProviderDomains = []mail.Domain{"provider.example"}
	fx.start()
	fx.register("jansen", "jansen.example")
	fx.dns.mx["jansen.example"] = []string{"mx.cloud.example."}
	fx.dns.mx["provider.example"] = []string{"mx.cloud.example."}
	fx.dns.a["mx.cloud.example"] = []string{"203.0.113.80"}
	fx.dns.a["alias.example"] = []string{"203.0.113.80", "192.0.2.1"}
	return fx
}

func (fx *fixture) followsMX(sender mail.Login, to mail.Address) bool {
	fx.t.Helper()
	d, err := fx.deps.Directory.Lookup(to)
	if err != nil {
		fx.t.Fatal(err)
	}
	res := recipient.Result{Address: to, Destination: d, ForPostmaster: d.Kind == directory.NoSuchMailbox && to.IsOffice()}
	return fx.checker.FollowsMX(fx.t.Context(), sender, &res)
}

func TestHostedMailFollowsOnlyForeignMXHosts(t *testing.T) {
	for _, c := range []struct {
		hosts   []string
		follows bool
	}{
		{[]string{"mx.cloud.example."}, true},
		{[]string{"gone.example.", "mx.cloud.example."}, true},
		{[]string{"203.0.113.80."}, true},
		{[]string{"mx.cloud.example.", "MX2.provider.example."}, false},
		{[]string{"mx.cloud.example.", "relay.provider.example."}, false},
		{[]string{"mx.cloud.example.", "alias.example."}, false},
		{[]string{"192.0.2.1."}, false},
		{[]string{"gone.example."}, false},
		{[]string{"."}, false},
		{nil, false},
	} {
		fx := newMovedFixture(t, spool.FollowMXVersion)
		fx.dns.mx["jansen.example"] = c.hosts
		fx.dns.a["jansen.example"] = []string{"203.0.113.81"}
		if got := fx.followsMX("bakker", "info@jansen.example"); got != c.follows {
			t.Errorf("with the MX hosts %q, the result is %t", c.hosts, got)
		}
	}
}

func TestSomeHostedMailIgnoresTheMXRecords(t *testing.T) {
	fx := newMovedFixture(t, spool.FollowMXVersion)
	for _, to := range []mail.Address{"info@jansen.example", "jansen+tag@provider.example", "abuse@provider.example"} {
		if fx.followsMX("jansen", to) || fx.dns.queries > 0 {
			t.Errorf("mail for %s depends on DNS", to)
		}
	}
	if !fx.followsMX("jansen", "support@provider.example") {
		t.Error("mail for the provider's staff stays local")
	}
	if newMovedFixture(t, spool.FollowMXVersion-1).followsMX("bakker", "info@jansen.example") {
		t.Error("mail follows the MX record before the upgrade is finalized")
	}
}

func TestHostedMailStaysLocalWithoutDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newMovedFixture(t, spool.FollowMXVersion)
		for _, step := range []struct{ down, hangs bool }{{down: true}, {}, {hangs: true}, {}} {
			fx.dns.update(func() { fx.dns.down, fx.dns.hangs, fx.dns.queries = step.down, step.hangs, 0 })
			start, works := time.Now(), !step.down && !step.hangs
			for range 3 {
				if got := fx.followsMX("bakker", "info@jansen.example"); got != works {
					t.Errorf("%+v: the result is %t", step, got)
				}
			}
			var queries int
			fx.dns.update(func() { queries = fx.dns.queries })
			if waited := time.Since(start); waited > 4*time.Second || queries > 2 {
				t.Errorf("%+v: %d queries in %s", step, queries, waited)
			}
			time.Sleep(2 * time.Minute)
		}
	})
}
