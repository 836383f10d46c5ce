package directory

import (
	"net/netip"
	"slices"
	"testing"

	"bsmtpd/mail"
)

func TestCustomersAreFoundByWhatPeopleSayOfThem(t *testing.T) {
	o := newOffice(t)
	o.account("jansen", alias("info", "jörg"), func(a *Account) { a.Contact = "Kees@installatie.example" })
	o.account("bakker", func(a *Account) { a.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.10")} })
	o.account("devries", func(a *Account) { a.Inactive = "Bill not paid" })
	o.domain("brood.example", "bakker")
	o.domain("jansen.example", "jansen")
	for text, want := range map[string][]mail.Login{
		"":                      {"bakker", "devries", "jansen"},
		"jan":                   {"jansen"},
		"  KEES ":               {"jansen"},
		"jörg":                  {"jansen"},
		"brood":                 {"bakker"},
		"anna@brood.example":    {"bakker"},
		"info@provider.example": {"jansen"},
		"192.0.2.10":            {"bakker"},
		"192.0.2":               {"bakker"},
		"192.0.2.11":            nil,
		"example":               {"bakker", "jansen"},
		"bill":                  {"devries"},
		"nobody":                nil,
	} {
		var got []mail.Login
		for after := mail.Login(""); ; { // by pages of one
			page, err := o.reader().Search(text, after, 1)
			if err != nil {
				t.Fatal(err)
			}
			if len(page) == 0 {
				break
			}
			after = page[0].Login
			got = append(got, after)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q finds %q, not %q", text, got, want)
		}
		for _, login := range []mail.Login{"bakker", "devries", "jansen"} { // one by one it is the same
			a, err := o.reader().Account(login)
			if err != nil {
				t.Fatal(err)
			}
			if one, err := o.reader().Matches(a, text); err != nil || one != slices.Contains(want, login) {
				t.Errorf("%q and %s: %v %v", text, login, one, err)
			}
		}
	}
}
