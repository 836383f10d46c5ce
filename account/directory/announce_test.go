package directory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func (fx *fixture) announce(c Announce) error {
	fx.t.Helper()
	return fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now) })
}

func (fx *fixture) announcements() []Announcement {
	fx.t.Helper()
	all, err := fx.reader().Announcements()
	if err != nil {
		fx.t.Fatal(err)
	}
	return all
}

func midnight(text string) mail.Time {
	t, err := time.Parse(time.DateOnly, text)
	if err != nil {
		panic(err)
	}
	return mail.At(t)
}

var sourceIPv4, sourceIPv6 = netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::10")

func TestCustomersHaveTwoWeeksToOpenTheirFirewalls(t *testing.T) {
	fx := newFixture(t)
	fx.now = midnight("2027-01-01").Add(22 * time.Hour)
	for _, c := range []struct {
		from        string
		shortNotice bool
		wantErr     string
	}{
		{"2026-12-31", true, "2026-12-31 is in the past"},
		{"2027-01-14", false, "2027-01-14 is only 13 days away"},
		{"2028-02-15", true, "more than a year away"},
		{"2027-01-15", false, ""},
	} {
		err := fx.announce(Announce{Addresses: []netip.Addr{sourceIPv4}, From: midnight(c.from), ShortNotice: c.shortNotice, By: "op"})
		if c.wantErr == "" && err != nil || c.wantErr != "" && (mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), c.wantErr)) {
			t.Errorf("from %s: %v; it must say %q", c.from, err, c.wantErr)
		}
	}
	if err := fx.announce(Announce{Addresses: []netip.Addr{sourceIPv6, sourceIPv4}, From: midnight("2027-01-03"), ShortNotice: true}); mail.KindOf(err) != mail.Exists {
		t.Errorf("an address that was announced is announced again: %v", err)
	}
	if err := fx.announce(Announce{Addresses: []netip.Addr{netip.MustParseAddr("224.0.0.1")}, From: midnight("2027-02-01")}); mail.KindOf(err) != mail.Invalid {
		t.Errorf("mail is to come from a multicast address: %v", err)
	}
	if all := fx.announcements(); len(all) != 1 {
		t.Errorf("%+v", all)
	}
	fx.now = midnight("2027-02-10").Add(12 * time.Hour)
	removed := 0
	for range 2 { // only the second run is past the four-week retention
		fx.now = fx.now.Add(24 * time.Hour)
		fx.update(func(tx kv.Tx) error {
			n, err := ExpireAnnouncements{}.Apply(tx, fx.now)
			removed = 10*removed + n
			return err
		})
	}
	if removed != 1 || len(fx.announcements()) != 0 {
		t.Errorf("%d were removed; it must be on the second day", removed)
	}
}

// Each step is applied twice, as when a leader gets no reply and its successor retries.
func TestEachCustomerIsNotifiedOnceDespiteRetries(t *testing.T) {
	fx := newFixture(t)
	fx.now = midnight("2027-01-01")
	contact := func(a *Account) { a.Contact = mail.Address("boss@" + string(a.Login) + ".example") }
	fx.mustPutAccount("anna", contact)
	fx.mustPutAccount("bert")
	fx.mustPutAccount("carla", contact, func(a *Account) { a.Inactive = "has not paid" })
	fx.mustPutAccount("dirk", contact)
	fx.mustPutAccount("emma")
	if n, skipped, err := fx.reader().CountAudience(); n != 2 || skipped != (SkipCounts{NoContact: 2, Inactive: 1}) || err != nil {
		t.Errorf("%d customers will get a notice, skipped %+v; %v", n, skipped, err)
	}
	if err := fx.announce(Announce{Addresses: []netip.Addr{sourceIPv4, sourceIPv6}, From: midnight("2027-02-01"), Customers: 2, By: "op"}); err != nil {
		t.Fatal(err)
	}
	var notified []string
	for steps := 0; ; steps++ {
		a := fx.announcements()[0]
		if a.CompletedAt != 0 || steps > 9 {
			break
		}
		c, recipient, err := fx.reader().NextAnnouncementStep(&a)
		if err != nil {
			t.Fatal(err)
		}
		for attempt := range 2 {
			err := fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, recipient != nil) })
			if attempt == 0 && err != nil || attempt == 1 && mail.KindOf(err) != mail.NotFound {
				t.Errorf("step %d, time %d: %v", steps, attempt, err)
			}
		}
		if recipient != nil {
			notified = append(notified, string(recipient.Login))
		}
	}
	if a := fx.announcements()[0]; fmt.Sprint(notified) != "[anna dirk]" || a.Notified != 2 || a.SkipCounts != (SkipCounts{NoContact: 2, Inactive: 1}) || a.CompletedAt == 0 {
		t.Errorf("notified %v: %+v", notified, a)
	}
}

func TestNoticeWithWithdrawnAddressIsNotSent(t *testing.T) {
	fx := newFixture(t)
	fx.now = midnight("2027-01-01")
	fx.mustPutAccount("anna", func(a *Account) { a.Contact = "boss@anna.example" })
	if err := fx.announce(Announce{Addresses: []netip.Addr{sourceIPv4, sourceIPv6}, From: midnight("2027-02-01"), By: "op"}); err != nil {
		t.Fatal(err)
	}
	c, _, err := fx.reader().NextAnnouncementStep(&fx.announcements()[0])
	if err != nil {
		t.Fatal(err)
	}
	withdraw := func(a netip.Addr) error {
		return fx.update(func(tx kv.Tx) error { return WithdrawAnnouncement{Address: a, By: "op"}.Apply(tx, fx.now) })
	}
	if err := withdraw(sourceIPv4); err != nil {
		t.Fatal(err)
	}
	if err := fx.update(func(tx kv.Tx) error { return c.Apply(tx, fx.now, true) }); mail.KindOf(err) != mail.NotFound {
		t.Errorf("sending a notice that lists a withdrawn address: %v", err)
	}
	if all := fx.announcements(); len(all) != 1 || len(all[0].Addresses) != 1 || all[0].Addresses[0] != sourceIPv6 {
		t.Errorf("the other one is announced no more: %+v", all)
	}
	if err := withdraw(sourceIPv4); mail.KindOf(err) != mail.NotFound {
		t.Error(err)
	}
	if err := withdraw(sourceIPv6); err != nil || len(fx.announcements()) != 0 {
		t.Errorf("%v; %+v", err, fx.announcements())
	}
}
