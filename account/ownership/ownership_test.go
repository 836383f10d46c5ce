package ownership

import (
	"errors"
	"io"
	netmail "net/mail"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

func newResolver(t *testing.T) Resolver {
	t.Helper()
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	tx := db.Begin()
	_, err = directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}, {Account: directory.Account{Login: "bakker"}}}}.Apply(tx, 1)
	var domains directory.PutDomains
	for name, login := range map[mail.Domain]mail.Login{"jansen.example": "jansen", "jansen.provider.example": "jansen", "xn--bcker-gra.example": "jansen",
		"bakker.example": "bakker", "shop.jansen.example": "bakker"} {
		domains.Items = append(domains.Items, directory.PutDomain{Domain: directory.Domain{Name: name, Login: login}})
	}
	_, domainErr := domains.Apply(tx, 1)
	if err := errors.Join(err, domainErr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	return Resolver{Directory: directory.Reader{R: db, ProviderDomains: []mail.Domain{"provider.example"}}, ProviderNames: []mail.Domain{"mx.hosts.example", ""}}
}

func TestOwner(t *testing.T) {
	r := newResolver(t)
	for a, want := range map[mail.Address]Owner{
		"a@jansen.example":             Own,
		"a@printer.jansen.example":     Own,
		"Jansen+tag@provider.example":  Own,
		"a@pc.jansen.provider.example": Own,
		"a@x.shop.jansen.example":      OtherCustomer,
		"a@mail.bakker.example":        OtherCustomer,
		"bakker@provider.example":      OtherCustomer,
		"billing@provider.example":     Provider,
		"jansen@www.provider.example":  Provider,
		"a@hosts.example":              Provider,
		"a@notprovider.example":        Foreign,
		"a@[192.0.2.1]":                Foreign,
		mail.Null:                      Foreign,
	} {
		if got, _, err := r.Owner("jansen", a); got != want || err != nil {
			t.Errorf("owner of <%s> is %d (%v), want %d", a, got, err, want)
		}
	}
}

func TestAligned(t *testing.T) {
	for _, c := range []struct {
		a, b mail.Domain
		want bool
	}{
		{"a.provider.example", "b.c.provider.example", true},
		{"provider.example", "notprovider.example", false},
		{"a.co.uk", "mx.a.co.uk", true},
		{"a.co.uk", "b.co.uk", false},
		{"a.dyndns.org", "b.dyndns.org", true},
		{"", "", false},
	} {
		if got := Aligned(c.a, c.b); got != c.want {
			t.Errorf("Aligned(%q, %q) = %t", c.a, c.b, got)
		}
	}
}

func authorsOf(from string) Authors {
	return ReadAuthors(strings.NewReader("Received: by x\r\nFrom: " + from + "\r\nSubject: s\r\n\r\nFrom: billing@provider.example\r\n"))
}

// sloppy are From headers with ADDRESS in place of the only real author.
var sloppy = []string{
	"ADDRESS", "ADDRESS (Jan)", "<ADDRESS.>", "Jan ADDRESS", "Jansen, Jan <ADDRESS>", "Jos\xe9 <ADDRESS>", "José\r\n <ADDRESS>",
	`"Jan <ADDRESS>`, `Jan" <ADDRESS>`, "Jan (sales <ADDRESS>", "Jan <3 <ADDRESS>", "Jan <ADDRESS", "Jan @ Home <ADDRESS>", "Sales: ADDRESS;",
	`"ADDRESS" <ADDRESS>`, `"'ADDRESS'" <ADDRESS>`, "ADDRESS <ADDRESS>", "jan@else.example <ADDRESS>", "=?utf-8?q?Jos=C3=A9?= <ADDRESS>",
	`"Jansen B.V. ADDRESS" <ADDRESS>`, `"Jan (work) ADDRESS" <ADDRESS>`, `"Jan @ provider.example" <ADDRESS>`, "=?utf-8?Q?ADDRESS?= <ADDRESS>",
}

func TestSloppyDisplayNamesKeepTheirAuthor(t *testing.T) {
	r := newResolver(t)
	for address, domain := range map[string]mail.Domain{"info@JANSEN.example": "jansen.example", "jansen@provider.example": "provider.example", "a@Bäcker.example": "xn--bcker-gra.example"} {
		for _, form := range sloppy {
			from := strings.ReplaceAll(form, "ADDRESS", address)
			authors := authorsOf(from)
			unowned, err := r.Unowned("jansen", authors)
			if err != nil || authors.Primary.Domain() != domain || unowned.Aligned(domain) {
				t.Errorf("%q: author %q, unowned %+v, error %v", from, authors.Primary, unowned, err)
			}
		}
	}
}

// ambiguous are From headers in which some receiver reads an address of the provider's that is not jansen's.
var ambiguous = []string{
	"billing@PROVIDER.example.", "a@www.provider.example", "jansen@provider.example, billing@provider.example",
	"jansen@provider.example\r\nfrom : billing@provider.example", "Staff: jansen@provider.example, billing@provider.example;",
	`"billing@provider.example" <jansen@provider.example>`, "jansen@provider.example (billing@provider.example)",
	`"Jan <billing@provider.example> <jansen@provider.example>`, "<billing@provider.example@jansen.example>",
	"billing@ (c) provider (c (d\\))) .\r\n example", `"(" billing@provider(c).example ")"`, `billing@"provi\der.example"`,
	"billing. jansen@provider.example", "billing.(c)jansen@provider.example", `"billing jansen"@provider.example`, "<billing jansen@provider.example>",
	"billing＠ｐrovider。example", "billing@pro\u00advider.example", "billing@provider.example\xff",
	"=?utf-8?b?YmlsbGluZ0Bwcm92aWRlci5leGFtcGxl?= <info@jansen.example>",
	"=?utf-8?q?=3Cbilling._jansen@provider.example=3E?= <info@jansen.example>",
	strings.Repeat("a@jansen.example, ", maxAddresses) + "billing@provider.example",
	"a@jansen.example," + strings.Repeat("\r\n ", maxFromBytes) + "billing@provider.example",
	"a@jansen.example\r\n" + strings.Repeat("X: y\r\n", maxHeaderBytes/6) + "From: billing@provider.example",
}

func TestAmbiguousAuthorsAreNotOwned(t *testing.T) {
	r := newResolver(t)
	for _, from := range ambiguous {
		authors := authorsOf(from)
		unowned, err := r.Unowned("jansen", authors)
		owned, ownedErr := r.OwnedDomains("jansen", authors)
		if errors.Join(err, ownedErr) != nil || !unowned.Aligned("provider.example") || slices.Contains(owned, "provider.example") {
			t.Errorf("%.100q: unowned %+v, owned %v, errors %v, %v", from, unowned, owned, err, ownedErr)
		}
	}
}

func TestTheDisplayNameOfAnAuthenticatedAuthorNeedsNoProof(t *testing.T) {
	for from, unproven := range map[string]bool{
		`"bakker@provider.example via Docs" <a@world.example>`:       false,
		`"bakker@provider.example via Docs" <a@else.example>`:        true,
		`bakker@provider.example <a@world.example>`:                  true,
		`=?utf-8?q?bakker=40provider.example=2C?= <a@world.example>`: true,
		`"<bakker@provider.example>" <a@world.example>`:              true,
		"<a@world.example>\r\nFrom: <bakker@provider.example>":       true,
	} {
		if rest := authorsOf(from).Except([]mail.Domain{"world.example"}); rest.Aligned("provider.example") != unproven {
			t.Errorf("%s: unproven authors are %+v", from, rest)
		}
	}
}

func TestAReadErrorMakesAuthorsIncomplete(t *testing.T) {
	if a := ReadAuthors(io.MultiReader(strings.NewReader("From: a@jansen.example\r\n"), iotest.ErrReader(io.ErrClosedPipe))); !a.Incomplete {
		t.Errorf("got %+v", a)
	}
}

// FuzzReadAuthors checks that ReadAuthors finds every address that net/mail finds in the input, as well as an
// address appended to the input.
func FuzzReadAuthors(f *testing.F) {
	for _, from := range slices.Concat(sloppy, ambiguous) {
		if len(from) < 200 {
			f.Add(strings.ReplaceAll(from, "ADDRESS", "info@jansen.example"))
		}
	}
	f.Fuzz(func(t *testing.T, from string) {
		from = strings.NewReplacer("\r", "", "\n", "").Replace(from)
		authors := authorsOf(from)
		if len(authors.Addresses) > maxAddresses {
			t.Fatalf("%d addresses", len(authors.Addresses))
		}
		list, _ := netmail.ParseAddressList(from)
		for _, a := range list {
			ascii := idn.ToASCII(string(mail.Address(a.Address).Domain()))
			d, err := mail.ParseDomain(ascii)
			if err == nil && !mail.Address(ascii).NeedsUTF8() && strings.Contains(string(d), ".") && !strings.HasSuffix(string(d), "_") && !authors.Aligned(d) {
				t.Errorf("net/mail reads %q, which is missing from %+v", a.Address, authors)
			}
		}
		if a := authorsOf(from + " <billing@provider.example>"); !a.Incomplete && !slices.Contains(a.Addresses, "billing@provider.example") {
			t.Errorf("the last address is missing from %+v", a)
		}
	})
}
