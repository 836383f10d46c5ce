package directory

import (
	"net/netip"
	"slices"
	"testing"

	"bsmtpd/mail"
)

func TestSearchFindsAccountsByAnyField(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen", withAliases("info", "jörg"), func(a *Account) { a.Contact = "Kees@installatie.example" })
	fx.mustPutAccount("bakker", func(a *Account) { a.Addresses = []netip.Addr{netip.MustParseAddr("192.0.2.10")} })
	fx.mustPutAccount("devries", func(a *Account) { a.Inactive = "Bill not paid" })
	fx.mustPutAccount("k1", func(a *Account) { a.Name, a.Reference, a.Note = "Café\u00a0Émile", "DEB-0042", "secret" })
	fx.mustPutDomain("brood.example", "bakker")
	fx.mustPutDomain("jansen.example", "jansen")
	for text, want := range map[string][]mail.Login{
		"":                      {"bakker", "devries", "jansen", "k1"},
		"cafe emile":            {"k1"},
		"CAFÉ":                  {"k1"},
		"deb-0042":              {"k1"},
		"secret":                nil,
		"\u0301":                nil,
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
		for after := mail.Login(""); ; { // one result per page
			page, err := fx.reader().Search(text, after, 1)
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
		for _, login := range []mail.Login{"bakker", "devries", "jansen", "k1"} { // Matches must agree with Search
			a, err := fx.reader().Account(login)
			if err != nil {
				t.Fatal(err)
			}
			if matches, err := fx.reader().Matches(a, text); err != nil || matches != slices.Contains(want, login) {
				t.Errorf("%q and %s: %v %v", text, login, matches, err)
			}
		}
	}
}
