package directory

import (
	"hash/fnv"
	"net/netip"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail/nexthop"
)

func TestMessageLimitNeedsProtocol24(t *testing.T) {
	r := nexthop.Route{Host: "a", MaxMessages: 10}
	for i, record := range []interface{ RequiredProtocol() int }{
		&Account{Route: r, NoLoginAddress: true}, &Account{FallbackRoute: r},
		&Domain{Route: r}, &Domain{FallbackRoute: r}, &Domain{AddressRoutes: []AddressRoute{{Route: r}}},
	} {
		if got := record.RequiredProtocol(); got != 24 {
			t.Errorf("record %d needs protocol version %d", i, got)
		}
	}
	if got := string(kv.Encode(r)); got != "\xa2\x01\x61a\x0b\x0a" {
		t.Errorf("the route is stored as %x", got)
	}
	released := fnv.New64a()
	released.Write([]byte("a:25  false false"))
	if RouteID(&Account{Route: nexthop.Route{Host: "a"}}, nil, nil) != released.Sum64() {
		t.Error("the ID of a route without a limit has changed")
	}
}

func TestFormerHostsNeedProtocol26(t *testing.T) {
	r := nexthop.Route{FormerHosts: "a"}
	if (&Account{FallbackRoute: r}).RequiredProtocol() != 26 || (&Domain{AddressRoutes: []AddressRoute{{Route: r}}}).RequiredProtocol() != 26 {
		t.Error("an older build may get the route")
	}
	if got := string(kv.Encode(r)); got != "\xa1\x0d\x61a" {
		t.Errorf("the route is stored as %x", got)
	}
}

func TestConnectionLimitNeedsProtocol25(t *testing.T) {
	r := nexthop.Route{Host: "a", MaxConnections: 2}
	older := nexthop.Route{Host: "b", MaxMessages: 10}
	for i, record := range []interface{ RequiredProtocol() int }{
		&Account{Route: r, FallbackRoute: older},
		&Account{Route: older, FallbackRoute: r},
		&Domain{Route: r, FallbackRoute: older},
		&Domain{Route: older, FallbackRoute: r},
		&Domain{AddressRoutes: []AddressRoute{{Route: older}, {Route: r}}},
	} {
		if got := record.RequiredProtocol(); got != 25 {
			t.Errorf("record %d needs protocol version %d", i, got)
		}
	}
	if got := string(kv.Encode(r)); got != "\xa2\x01\x61a\x0c\x02" {
		t.Errorf("the route is stored as %x", got)
	}
	released := fnv.New64a()
	released.Write([]byte("b:25/messages=10  false false"))
	if RouteID(&Account{Route: older}, nil, nil) != released.Sum64() {
		t.Error("the ID of a route without a connection limit has changed")
	}
}

func TestCustomerHasLeftAnAddress(t *testing.T) {
	a := netip.MustParseAddr("192.0.2.1")
	past := []netip.Addr{a}
	for name, c := range map[string]struct {
		p    Presence
		want bool
	}{
		"never logged in":  {Presence{}, false},
		"logged out":       {Presence{LastEvent: 1}, true},
		"timed out":        {Presence{LastEvent: 1, Since: 2, Sessions: []Session{{Stopped: 2, TimedOut: true}}}, false},
		"online there":     {Presence{Online: true, PastAddresses: past, Sessions: []Session{{Address: a}}}, false},
		"online elsewhere": {Presence{Online: true, PastAddresses: past, Sessions: []Session{{Address: a.Next()}}}, true},
		"unknown address":  {Presence{Online: true, PastAddresses: past, Sessions: []Session{{}}}, false},
		"hosted server":    {Presence{Online: true, Sessions: []Session{{Address: a.Next()}}}, false},
	} {
		if got := c.p.HasLeft(a); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
