package mimeparse

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// The cases include tricks that are used to spoof senders.
func TestAddressesAreReadAsProgramsShowThem(t *testing.T) {
	for _, c := range []struct {
		value string
		want  []Address
	}{
		{`anna@example.net`, []Address{{"", "anna@example.net"}}},
		{`"Anna, B." <anna@example.net>, bob@example.net`, []Address{{"Anna, B.", "anna@example.net"}, {"", "bob@example.net"}}},
		{`anna@example.net (Anna (A.) B.)`, []Address{{"Anna (A.) B.", "anna@example.net"}}},
		{`=?utf-8?q?J=C3=B6rg?= <j@example.net>`, []Address{{"Jörg", "j@example.net"}}},
		{`"=?utf-8?q?J=C3=B6rg?=" <j@example.net>`, []Address{{"Jörg", "j@example.net"}}},
		{"J\xf6rg <j@example.net>", []Address{{"Jörg", "j@example.net"}}},
		{`boss@bank.example <x@evil.example>`, []Address{{"boss@bank.example", "x@evil.example"}}},
		{`=?utf-8?q?boss=40bank=2Eexample?= <x@evil.example>`, []Address{{"boss@bank.example", "x@evil.example"}}},
		{`=?utf-8?q?boss=40bank=2Eexample?=`, []Address{{"", "boss@bank.example"}}},
		{`<boss@bank.example> <x@evil.example>`, []Address{{"", "boss@bank.example"}, {"", "x@evil.example"}}},
		{`boss@bank.example x@evil.example`, []Address{{"", "boss@bank.example"}, {"", "x@evil.example"}}},
		{`The Boss boss @ bank.example`, []Address{{"The Boss", "boss@bank.example"}}},
		{`<boss@bank.example, x@evil.example`, []Address{{"", "boss@bank.example"}, {"", "x@evil.example"}}},
		{`<boss@ bank.example>`, []Address{{"", "boss@bank.example"}}},
		{`Team: anna@example.net, Bob <bob@example.net>;`, []Address{{"Team", "anna@example.net"}, {"Bob", "bob@example.net"}}},
		{`undisclosed-recipients:;`, []Address{{"undisclosed-recipients", ""}}},
		{`anna@[IPv6:2001:db8::1]`, []Address{{"", "anna@[IPv6:2001:db8::1]"}}},
		{`"unclosed <anna@example.net>`, []Address{{"", "unclosed <anna@example.net>"}}},
		{`The Boss`, []Address{{"The Boss", ""}}},
		{``, nil},
		{` , ,`, nil},
	} {
		if got := (Header{{"From", c.value}}).Addresses("from"); !slices.Equal(got, c.want) {
			t.Errorf("%s\n got %q\nwant %q", c.value, got, c.want)
		}
	}
	if d := (Address{Addr: "a@b@Bank.Example."}).Domain(); d != "bank.example" {
		t.Errorf("domain %q", d)
	}
}

// A crafted header of hundreds of kilobytes must not consume excessive CPU time.
func TestNoAddressTakesLongerThanItsLength(t *testing.T) {
	const size = 1 << 20
	measure := func(value string) time.Duration {
		fastest := time.Hour
		for range 3 {
			start := time.Now()
			appendAddresses(nil, value)
			fastest = min(fastest, time.Since(start))
		}
		return fastest
	}
	baseline := measure(strings.Repeat("Anna =?utf-8?q?B=2E?= ", size/22) + "<anna@example.net>")
	for _, value := range []string{
		strings.Repeat("a", size/2) + "[" + strings.Repeat(":", size/2), strings.Repeat("<", size), strings.Repeat("(", size),
		strings.Repeat(`"\`, size/2), strings.Repeat("a:;", size/3), strings.Repeat("=?", size/2), strings.Repeat("@ ", size/2),
	} {
		if elapsed := measure(value); elapsed > 50*baseline {
			t.Errorf("%.5s…%s take %s, and as many bytes of a name %s", value, value[len(value)-5:], elapsed, baseline)
		}
	}
}
