package directory

import (
	"fmt"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func TestLookupFindsAddressOwner(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen", withAliases("info", "jörg"))
	fx.mustPutAccount("a+b")
	fx.mustPutAccount("a")
	fx.mustPutDomain("jansen.example", "jansen")
	for addr, want := range map[mail.Address]string{
		"anyone@jansen.example":             "customer jansen jansen.example",
		"@jansen.example":                   "customer jansen jansen.example",
		"x@sub.jansen.example":              "unknown",
		"x@elsewhere.example":               "unknown",
		"":                                  "unknown",
		"jansen@provider.example":           "mailbox jansen",
		"JANSEN@isp.example":                "mailbox jansen",
		`"jansen"@provider.example`:         "mailbox jansen",
		`"jan\sen"@provider.example`:        "mailbox jansen",
		"info@provider.example":             "mailbox jansen",
		"Info+tag@provider.example":         "mailbox jansen",
		"jörg@provider.example":             "mailbox jansen",
		"jansen+a+b@provider.example":       "mailbox jansen",
		"a+b+tag@provider.example":          "mailbox a+b",
		"a+c@provider.example":              "mailbox a",
		"jan@provider.example":              "nobody",
		"+jansen@provider.example":          "nobody",
		"jansen+@provider.example":          "mailbox jansen",
		"a+++++++++++++++@provider.example": "nobody", // more than maxTags
		`"@provider.example`:                "nobody",
	} {
		d, err := fx.reader().Lookup(addr)
		if err != nil {
			t.Fatal(addr, err)
		}
		got := [...]string{"unknown", "customer", "mailbox", "nobody"}[d.Kind]
		if d.Account != nil {
			got += " " + string(d.Account.Login)
		}
		if d.Domain != nil {
			got += " " + string(d.Domain.Name)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", addr, got, want)
		}
	}
}

// A directory that is new or has lost its data cannot prove that an address does not exist.
func TestAnEmptyDirectorySaysSo(t *testing.T) {
	fx := newFixture(t)
	wantEmpty := func(addr mail.Address, want bool) {
		t.Helper()
		if d, err := fx.reader().Lookup(addr); err != nil || d.Account != nil || d.DirectoryEmpty != want {
			t.Errorf("%s: %+v, %v", addr, d, err)
		}
	}
	wantEmpty("info@jansen.example", true)
	wantEmpty("jansen@provider.example", true)
	fx.mustPutAccount("postmaster") // even an empty server creates this account
	wantEmpty("jansen@provider.example", true)
	fx.mustPutAccount("pietersen")
	wantEmpty("info@jansen.example", true)
	wantEmpty("jansen@provider.example", false)
	fx.mustPutDomain("pietersen.example", "pietersen")
	wantEmpty("info@jansen.example", false)
}

func TestPostmasterIsTheAccountWithThatAlias(t *testing.T) {
	fx := newFixture(t)
	if a, err := fx.reader().Postmaster(); a != nil || err != nil {
		t.Fatal(a, err)
	}
	fx.putAccounts(PutAccount{Account: Account{Login: "office", Aliases: []string{"postmaster"}}, IfVersion: AnyVersion})
	if a, err := fx.reader().Postmaster(); err != nil || a == nil || a.Login != "office" {
		t.Fatal(a, err)
	}
}

func TestADomainWithoutItsAccountIsADamagedDirectory(t *testing.T) {
	fx := newFixture(t)
	fx.mustPutAccount("jansen")
	fx.mustPutDomain("jansen.example", "jansen")
	if err := fx.update(func(tx kv.Tx) error { return tx.Delete(accountKey("jansen")) }); err != nil {
		t.Fatal(err)
	}
	_, err := fx.reader().Lookup("x@jansen.example")
	wantKind(t, err, mail.Broken, "account jansen, which does not exist")
}

func TestTheRouteOfADomain(t *testing.T) {
	acct := Account{Route: nexthop.Route{Host: "mail.example"}}
	fixed := Account{}
	withAddresses("192.0.2.1", "192.0.2.2")(&fixed)
	dom := Domain{Route: nexthop.Route{Host: "other.example", Port: 26}}
	for want, got := range map[string]nexthop.Route{
		"other.example:26": RouteOf(&acct, &dom),
		"mail.example:25":  RouteOf(&acct, &Domain{}),
		"192.0.2.1:25":     RouteOf(&fixed, nil),
		"":                 RouteOf(&Account{}, nil),
	} {
		if got.String() != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRoutesAreReadAndWritten(t *testing.T) {
	for in, want := range map[string]string{
		"":                      "",
		"Mail.Example":          "mail.example",
		"mail.example:2525":     "mail.example:2525",
		"192.0.2.1:26/verify":   "192.0.2.1:26/verify",
		"2001:db8::1":           "2001:db8::1",
		"[2001:DB8::1]:26":      "[2001:db8::1]:26",
		"[2001:db8::1]/require": "2001:db8::1/require",
		"mail.example:0":        "error",
		"mail.example:x":        "error",
		"mail.example:99999":    "error",
		"mail.example/":         "error",
		"mail.example/sure":     "error",
		":25":                   "error",
		"[2001:db8::1":          "error",
		"[2001:db8::1]x":        "error",
		"a b":                   "error",
		"fe80::1%eth0":          "error",
	} {
		r, err := nexthop.Parse(in)
		got := r.String()
		if err != nil {
			got = "error"
		}
		if got != want {
			t.Errorf("ParseRoute(%q) = %s %v, want %s", in, got, err, want)
		}
	}
}

func BenchmarkLookup(b *testing.B) {
	fx := newFixture(b)
	for i := range 1000 {
		fx.mustPutAccount(fmt.Sprint("login", i))
		fx.mustPutDomain(fmt.Sprint("d", i, ".example"), fmt.Sprint("login", i))
	}
	r := fx.reader()
	for name, addr := range map[string]mail.Address{"customer": "x@d500.example", "mailbox": "login500@provider.example", "unknown": "x@y.example"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := r.Lookup(addr); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
