package smtpclient

import (
	"net/netip"
	"testing"
)

func TestListensOn(t *testing.T) {
	s := &Identity{ListenAddrs: func() []netip.AddrPort {
		return []netip.AddrPort{netip.MustParseAddrPort("[::]:25"), netip.MustParseAddrPort("127.0.0.1:2525")}
	}}
	for _, tc := range []struct {
		dest, local string
		want        bool
	}{
		{"192.0.2.1:25", "192.0.2.7", false},
		{"192.0.2.7:25", "192.0.2.7", true},
		{"127.0.0.5:25", "", true},
		{"127.0.0.1:2525", "", true},
		{"127.0.0.1:2526", "127.0.0.1", false},
		{"127.0.0.2:2525", "127.0.0.1", false},
	} {
		local, _ := netip.ParseAddr(tc.local)
		if got := s.listensOn(netip.MustParseAddrPort(tc.dest), local); got != tc.want {
			t.Errorf("%v: %v", tc, got)
		}
	}
}
