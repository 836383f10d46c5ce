package api

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/diagnose"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func newAdviceFixture(t *testing.T) *fixture {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	fx.setDeps(func(d *Deps) {
		d.ServiceAddrs = func() diagnose.ServiceAddrs {
			return diagnose.ServiceAddrs{Relay: []string{"relay.provider.example:587"}, ODMR: []string{"relay.provider.example:366"}}
		}
	})
	return fx
}

func TestAdviceForOneSoftwareOmitsTheOthers(t *testing.T) {
	fx := newAdviceFixture(t)
	for software, want := range map[string]string{
		"Postfix":       "dns fail2ban fetchmail postfix sieve spf",
		"exim4":         "dns exim fail2ban fetchmail sieve spf",
		"Exchange 2019": "dns exchange",
		"Office 365":    "dns microsoft365",
		"zarafa":        "dns fail2ban fetchmail kopano postfix spf",
		"plesk":         "dns fail2ban fetchmail plesk postfix sieve spf",
		"stalwart":      "dns fetchmail",
	} {
		guide, err := fx.admin.SetupGuideFor(fx.ctx(), "jansen", software, "en", false)
		noError(t, err)
		var programs []string
		for _, section := range guide.Sections {
			for _, snippet := range section.Snippets {
				programs = append(programs, strings.TrimSuffix(strings.Fields(snippet.For)[0], ","))
			}
		}
		slices.Sort(programs)
		if got := strings.Join(slices.Compact(programs), " "); got != want {
			t.Errorf("%s: snippets for %s, want %s", software, got, want)
		}
		text := fmt.Sprint(guide)
		for part, want := range map[string]bool{
			"203.0.113.1": true, "relay.provider.example:587": true, "relay.provider.example:366": true, "IN MX 10": true,
			"ignoreip = 127.0.0.1/8 ::1 203.0.113.1\n": slices.Contains(programs, "fail2ban"), "five new connections": guide.Software == "stalwart",
			"Stalwart": guide.Software == "stalwart", "In Exchange": guide.Software == "exchange", "fetchmail": slices.Contains(programs, "fetchmail"),
		} {
			if strings.Contains(text, part) != want {
				t.Errorf("%s: contains %q: %t, want %t", software, part, !want, want)
			}
		}
	}
	_, err := fx.admin.SetupGuideFor(fx.ctx(), "jansen", "lotus", "en", false)
	wantKind(t, err, mail.Invalid, "exchange, exim")
}
