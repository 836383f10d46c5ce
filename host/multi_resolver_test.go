package host

import (
	"net/netip"
	"strings"
	"testing"
)

func TestOneDaemonAtBothLoopbackAddressesIsOneResolver(t *testing.T) {
	for list, want := range map[string]int{
		"127.0.0.1:53 [::1]:53":              1,
		"[::1]:53 127.0.0.1:53 [::1]:53":     1,
		"127.0.0.1:53 [::1]:5353":            2,
		"127.0.0.1:53 [::1]:53 127.0.0.2:53": 2,
	} {
		var servers []netip.AddrPort
		for text := range strings.FieldsSeq(list) {
			servers = append(servers, netip.MustParseAddrPort(text))
		}
		if got := len(NewDNS(servers).(MultiResolver).Resolvers()); got != want {
			t.Errorf("%s are %d resolvers, not %d", list, got, want)
		}
	}
}
