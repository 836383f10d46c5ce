package mimeparse

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/measure"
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
		{`"unclosed <anna@example.net>`, []Address{{`"unclosed`, "anna@example.net"}}},
		{`Bakker, Piet <piet@example.net>`, []Address{{"Bakker, Piet", "piet@example.net"}}},
		{`Bakker; Piet <piet@example.net> (sales)`, []Address{{"Bakker; Piet  (sales)", "piet@example.net"}}},
		{`Screens 24" and up <piet@example.net>`, []Address{{`Screens 24" and up`, "piet@example.net"}}},
		{`Piet (sales <piet@example.net>`, []Address{{"Piet (sales", "piet@example.net"}}},
		{`"Piet <piet@example.net>"`, []Address{{`"Piet "`, "piet@example.net"}}},
		{`=?utf-8?q?Piet_=3Cpiet=40example=2Enet=3E?=`, []Address{{"Piet", "piet@example.net"}}},
		{`"boss@bank.example <x@evil.example>`, []Address{{`"boss@bank.example`, "x@evil.example"}}},
		{`Shop 24" <piet@example.net> (sales)`, []Address{{`Shop 24"  (sales)`, "piet@example.net"}}},
		{`Shop 24" <piet@example.net>;`, []Address{{`Shop 24" ;`, "piet@example.net"}}},
		{`I <3 shop <piet@example.net>`, []Address{{"I <3 shop", "piet@example.net"}}},
		{`Sale @ Shop, Piet <piet@example.net>`, []Address{{"Sale @ Shop, Piet", "piet@example.net"}}},
		// A second author is not part of the name.
		{`x@evil.example, Boss <boss@bank.example>`, []Address{{"", "x@evil.example"}, {"Boss", "boss@bank.example"}}},
		{`x@evil.example (Boss <boss@bank.example>`, []Address{{"Boss <boss@bank.example>", "x@evil.example"}, {"", "boss@bank.example"}}},
		// Brackets in a comment or a quoted string do not replace the author.
		{`x@bank.example (<boss@bank.example>)`, []Address{{"<boss@bank.example>", "x@bank.example"}}},
		{`"<boss@bank.example>"@bank.example`, []Address{{"", "<boss@bank.example>@bank.example"}}},
		{`x@bank.example "<boss@bank.example>"`, []Address{{"", "x@bank.example <boss@bank.example>"}}},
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

func TestLongAddressIsNotCopiedForEachElement(t *testing.T) {
	h := Header{{"From", strings.Repeat("a,", 900) + "<" + strings.Repeat("b", 10_000) + "@example.net>"}}
	cost := measure.Warm(t, 1, func() { h.Addresses("From") })
	measure.AtMost(t, "allocated bytes", cost.Bytes, 256<<10)
}

// Addresses may merge elements, but only those without a qualified domain of their own.
func FuzzAddressesKeepEveryAuthorDomain(f *testing.F) {
	for _, seed := range []string{`Bakker, Piet <piet@example.net>`, `a@b.example (c <d@e.example>`, `"<a@b.example> c@d.example`, `=?utf-8?q?a=40b?=, <c@d>`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		h := Header{{"From", value}}
		got := h.Addresses("From")
		for _, element := range h.AddressElements("From") {
			want, err := element.Parse()
			isKept := slices.ContainsFunc(got, func(a Address) bool { return a.Domain() == element.Domain() })
			if err == nil && strings.Contains(string(want.Domain()), ".") && !isKept {
				t.Fatalf("%q yields %q, without %s", value, got, want)
			}
		}
	})
}

// craftedAddresses describes a header value that makes a naive parser rescan its input: many copies of head, then
// middle, then many copies of tail.
type craftedAddresses struct{ head, middle, tail string }

var craftedAddressCases = []craftedAddresses{
	{"a", "[", ":"}, {"<", "", "<"}, {"<,", "", "<,"}, {"(", "", "("}, {`"\`, "", `"\`}, {"a:;", "", "a:;"}, {"=?", "", "=?"}, {"@ ", "", "@ "},
}

// value returns a header value of about size bytes.
func (c craftedAddresses) value(size int) string {
	return strings.Repeat(c.head, size/2/len(c.head)) + c.middle + strings.Repeat(c.tail, size/2/len(c.tail))
}

// A crafted header must not take quadratic time. At this size, a linear parser reads megabytes and a quadratic one
// tens of terabytes, so the timeout only ends a hang.
func TestCraftedAddressesDoNotHangTheParser(t *testing.T) {
	const size = 8 << 20
	for _, c := range craftedAddressCases {
		parsed := make(chan []Address, 1)
		go func() { parsed <- appendAddresses(nil, c.value(size)) }()
		select {
		case list := <-parsed:
			if len(list) > maxAddresses {
				t.Errorf("%q: %d addresses, want at most %d", c.value(8), len(list), maxAddresses)
			}
		case <-time.After(time.Minute):
			t.Fatalf("%q: parsing does not finish", c.value(8))
		}
	}
}

// BenchmarkCraftedAddresses parses each crafted value at two sizes. Throughput must not fall with the size.
func BenchmarkCraftedAddresses(b *testing.B) {
	for _, c := range craftedAddressCases {
		for _, size := range []int{4 << 10, 1 << 20} {
			b.Run(fmt.Sprintf("%s/%d", c.value(8), size), func(b *testing.B) {
				value := c.value(size)
				b.SetBytes(int64(len(value)))
				for b.Loop() {
					appendAddresses(nil, value)
				}
			})
		}
	}
}
