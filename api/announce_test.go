package api

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// A firewall snippet copied today needs no change when an announced address comes into use.
func TestAddressesToComeAreInTheListBeforeTheirDay(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("silent")
	contact := mail.Address("boss@jansen-office.example")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Contact: &contact}))
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	from := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 20)
	put := wire.PutAnnouncement{Addresses: []string{"192.0.2.9"}, From: from.Format(time.DateOnly), DryRun: true, Reason: "a new line"}

	a, err := fx.admin.Announce(fx.ctx(), put)
	if all, lerr := fx.admin.Announcements(fx.ctx()); err != nil || lerr != nil || a.Customers != 1 || a.Silent != 1 || len(all) != 0 {
		t.Errorf("a dry run: %+v, %v; it has left %+v, %v", a, err, all, lerr)
	}
	put.DryRun = false
	fx.must(fx.admin.Announce(fx.ctx(), put))
	if all, err := fx.admin.Announcements(fx.ctx()); err != nil || len(all) != 1 || all[0].Customers != 1 || all[0].From != put.From || all[0].By == "" {
		t.Errorf("%+v, %v", all, err)
	}

	sources := func(addresses, ahead string) {
		t.Helper()
		s, err := fx.admin.Sources(fx.ctx())
		if err != nil || fmt.Sprint(s.Addresses) != addresses || fmt.Sprint(s.Ahead) != ahead {
			t.Errorf("%v, %v, %v; want %s and ahead %s", s.Addresses, s.Ahead, err, addresses, ahead)
		}
		if i := slices.IndexFunc(s.Snippets, func(s wire.Snippet) bool { return s.For == "nftables" }); i < 0 || !strings.Contains(s.Snippets[i].Text, "{ 203.0.113.1, 192.0.2.9 }") {
			t.Errorf("the firewall does not let both in: %+v", s.Snippets)
		}
	}
	sources("[203.0.113.1]", "[{192.0.2.9 "+put.From+"}]")
	for locale, want := range map[string]string{"en": "203.0.113.1, 192.0.2.9 (from " + from.Format("2 January 2006") + "). Exempt", "nl": "203.0.113.1, 192.0.2.9 (vanaf "} {
		adv, err := fx.admin.SetupGuide(fx.ctx(), "jansen", locale, false)
		if err != nil || !strings.Contains(fmt.Sprint(adv), want) || !strings.Contains(fmt.Sprint(adv), "saddr { 203.0.113.1, 192.0.2.9 }") {
			t.Errorf("%s: %q is not in %v, %v", locale, want, adv, err)
		}
	}
	fx.clockOffset = 21 * 24 * time.Hour
	sources("[203.0.113.1 192.0.2.9]", "[]")
	fx.clockOffset = 0

	fx.must(nil, fx.admin.Withdraw(fx.ctx(), "192.0.2.9", "the line is not ready"))
	if s, err := fx.admin.Sources(fx.ctx()); err != nil || len(s.Ahead) != 0 {
		t.Errorf("%+v, %v", s, err)
	}
	wantKind(t, fx.admin.Withdraw(fx.ctx(), "192.0.2.9", ""), mail.NotFound, "192.0.2.9 is not announced")
}

// A list of only the announced addresses would block the current source IP.
func TestWhereTheSystemChoosesTheAddressNothingIsShutOut(t *testing.T) {
	fx := newFixture(t)
	from := time.Now().UTC().AddDate(0, 0, 20).Format(time.DateOnly)
	fx.must(fx.admin.Announce(fx.ctx(), wire.PutAnnouncement{Addresses: []string{"192.0.2.9"}, From: from}))
	for _, fx.clockOffset = range []time.Duration{0, 21 * 24 * time.Hour} {
		if s, err := fx.admin.Sources(fx.ctx()); err != nil || len(s.Addresses) != 0 || len(s.Snippets) != 0 {
			t.Errorf("after %v: %+v, %v", fx.clockOffset, s, err)
		}
	}
}

func TestWhatCannotBeAnnounced(t *testing.T) {
	fx := newFixture(t)
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	day := func(days int) string { return time.Now().UTC().AddDate(0, 0, days).Format(time.DateOnly) }
	for _, c := range []struct {
		address, from string
		kind          mail.Kind
		reason        string
	}{
		{"here", day(20), mail.Invalid, `"here" is not an IP address`},
		{"192.0.2.9", "15 January", mail.Invalid, `invalid date "15 January"; use the format 2027-01-15`},
		{"192.0.2.9", day(-1), mail.Invalid, "is in the past"},
		{"192.0.2.9", day(5), mail.Invalid, "only 5 days away"},
		{"::ffff:203.0.113.1", day(20), mail.Exists, "203.0.113.1 is already a source IP"},
	} {
		_, err := fx.admin.Announce(fx.ctx(), wire.PutAnnouncement{Addresses: []string{c.address}, From: c.from, DryRun: true})
		wantKind(t, err, c.kind, c.reason)
	}
}
