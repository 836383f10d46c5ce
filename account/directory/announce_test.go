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

func (o *office) announce(c Announce) error {
	o.t.Helper()
	return o.change(func(tx kv.Tx) error { return c.Apply(tx, o.now) })
}

func (o *office) announced() []Announcement {
	o.t.Helper()
	all, err := o.reader().Announcements()
	if err != nil {
		o.t.Fatal(err)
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

var nine, ten = netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::10")

func TestCustomersHaveTwoWeeksToOpenTheirFirewalls(t *testing.T) {
	o := newOffice(t)
	o.now = midnight("2027-01-01").Add(22 * time.Hour)
	for _, c := range []struct {
		from string
		soon bool
		why  string
	}{
		{"2026-12-31", true, "2026-12-31 is in the past"},
		{"2027-01-14", false, "2027-01-14 is only 13 days away"},
		{"2028-02-15", true, "more than a year away"},
		{"2027-01-15", false, ""},
	} {
		err := o.announce(Announce{Addresses: []netip.Addr{nine}, From: midnight(c.from), Soon: c.soon, By: "op"})
		if c.why == "" && err != nil || c.why != "" && (mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), c.why)) {
			t.Errorf("from %s: %v; it must say %q", c.from, err, c.why)
		}
	}
	if err := o.announce(Announce{Addresses: []netip.Addr{ten, nine}, From: midnight("2027-01-03"), Soon: true}); mail.KindOf(err) != mail.Exists {
		t.Errorf("an address that was announced is announced again: %v", err)
	}
	if err := o.announce(Announce{Addresses: []netip.Addr{netip.MustParseAddr("224.0.0.1")}, From: midnight("2027-02-01")}); mail.KindOf(err) != mail.Invalid {
		t.Errorf("mail is to come from a multicast address: %v", err)
	}
	if all := o.announced(); len(all) != 1 {
		t.Errorf("%+v", all)
	}
	o.now = midnight("2027-02-10").Add(12 * time.Hour)
	gone := 0
	for range 2 { // only the second one is four weeks later
		o.now = o.now.Add(24 * time.Hour)
		o.change(func(tx kv.Tx) error {
			n, err := ExpireAnnounced{}.Apply(tx, o.now)
			gone = 10*gone + n
			return err
		})
	}
	if gone != 1 || len(o.announced()) != 0 {
		t.Errorf("%d were removed; it must be on the second day", gone)
	}
}

// Each step is made twice, as by a leader who has heard no answer and one who comes after him.
func TestEachCustomerIsToldOnceWhoeverAsksAgain(t *testing.T) {
	o := newOffice(t)
	o.now = midnight("2027-01-01")
	contact := func(a *Account) { a.Contact = mail.Address("boss@" + string(a.Login) + ".example") }
	o.account("anna", contact)
	o.account("bert")
	o.account("carla", contact, func(a *Account) { a.Inactive = "has not paid" })
	o.account("dirk", contact)
	o.account("emma")
	if n, but, err := o.reader().Audience(); n != 2 || but != (Untold{Silent: 2, Closed: 1}) || err != nil {
		t.Errorf("%d customers will get a letter, %+v not; %v", n, but, err)
	}
	if err := o.announce(Announce{Addresses: []netip.Addr{nine, ten}, From: midnight("2027-02-01"), Customers: 2, By: "op"}); err != nil {
		t.Fatal(err)
	}
	var told []string
	for steps := 0; ; steps++ {
		a := o.announced()[0]
		if a.Done != 0 || steps > 9 {
			break
		}
		c, who, err := o.reader().Step(&a)
		if err != nil {
			t.Fatal(err)
		}
		for again := range 2 {
			err := o.change(func(tx kv.Tx) error { return c.Apply(tx, o.now, who != nil) })
			if again == 0 && err != nil || again == 1 && mail.KindOf(err) != mail.NotFound {
				t.Errorf("step %d, time %d: %v", steps, again, err)
			}
		}
		if who != nil {
			told = append(told, string(who.Login))
		}
	}
	if a := o.announced()[0]; fmt.Sprint(told) != "[anna dirk]" || a.Told != 2 || a.Untold != (Untold{Silent: 2, Closed: 1}) || a.Done == 0 {
		t.Errorf("%v were told: %+v", told, a)
	}
}

func TestALetterThatNamesAWithdrawnAddressIsNotSent(t *testing.T) {
	o := newOffice(t)
	o.now = midnight("2027-01-01")
	o.account("anna", func(a *Account) { a.Contact = "boss@anna.example" })
	if err := o.announce(Announce{Addresses: []netip.Addr{nine, ten}, From: midnight("2027-02-01"), By: "op"}); err != nil {
		t.Fatal(err)
	}
	c, _, err := o.reader().Step(&o.announced()[0])
	if err != nil {
		t.Fatal(err)
	}
	withdraw := func(a netip.Addr) error {
		return o.change(func(tx kv.Tx) error { return Withdraw{Address: a, By: "op"}.Apply(tx, o.now) })
	}
	if err := withdraw(nine); err != nil {
		t.Fatal(err)
	}
	if err := o.change(func(tx kv.Tx) error { return c.Apply(tx, o.now, true) }); mail.KindOf(err) != mail.NotFound {
		t.Errorf("a letter about both: %v", err)
	}
	if all := o.announced(); len(all) != 1 || len(all[0].Addresses) != 1 || all[0].Addresses[0] != ten {
		t.Errorf("the other one is announced no more: %+v", all)
	}
	if err := withdraw(nine); mail.KindOf(err) != mail.NotFound {
		t.Error(err)
	}
	if err := withdraw(ten); err != nil || len(o.announced()) != 0 {
		t.Errorf("%v; %+v", err, o.announced())
	}
}
