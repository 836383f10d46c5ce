package mimeparse

import (
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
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

// A crafted header must not take quadratic time. The test compares one long value with the same bytes in many short
// values: linear code needs the same CPU time for both, and quadratic code up to 256 times as much for the long one.
// The CPU time of one thread includes neither other programs nor, with the collector stopped, garbage collection.
func TestAddressParsingTakesLinearTime(t *testing.T) {
	const size, pieces, maxFactor = 1 << 20, 256, 16
	const minCost = 50 * time.Millisecond // smaller differences are noise, such as page faults
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	threadTime := func() time.Duration {
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
			t.Fatal(err)
		}
		return time.Duration(now.Nano())
	}
	measure := func(value string, times int) time.Duration {
		runtime.GC()
		start := threadTime()
		for range times {
			appendAddresses(nil, value)
		}
		return threadTime() - start
	}
	for _, c := range []struct{ head, middle, tail string }{
		{"a", "[", ":"}, {"<", "", "<"}, {"<,", "", "<,"}, {"(", "", "("}, {`"\`, "", `"\`}, {"a:;", "", "a:;"}, {"=?", "", "=?"}, {"@ ", "", "@ "},
	} {
		value := func(n int) string {
			return strings.Repeat(c.head, n/2/len(c.head)) + c.middle + strings.Repeat(c.tail, n/2/len(c.tail))
		}
		short, long := measure(value(size/pieces), pieces), measure(value(size), 1)
		if long > maxFactor*short+minCost {
			t.Errorf("%q: one value takes %s, and %d values of the same total size %s", value(8), long, pieces, short)
		}
	}
}
