package smtpclient

import (
	"net/netip"
	"testing"
)

func TestOutboundMailGoesToPublicAddressesOnly(t *testing.T) {
	own, err := ParseOwnNetworks([]string{"10.1.0.0/16", "192.168.7.25", "fd00:1::/32"})
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"198.51.100.7": true, "2001:db8::25": true, "172.32.0.1": true, "100.128.0.1": true,
		"127.0.0.1": false, "0.0.0.0": false, "10.2.0.1": false, "172.16.0.1": false, "192.168.7.26": false,
		"169.254.169.254": false, "100.64.0.1": false, "224.0.0.1": false, "255.255.255.255": false,
		"::": false, "::1": false, "fe80::1%eth0": false, "fd00:2::1": false, "ff02::1": false,
		"::ffff:127.0.0.1": false, "::127.0.0.1": false, "64:ff9b::127.0.0.1": false, "2002:7f00:1::": false, "64:ff9b::198.51.100.7": true,
		"10.1.2.3": true, "::ffff:10.1.2.3": true, "192.168.7.25": true, "fd00:1::25": true, // in own networks
	} {
		if got := IsAllowedAddr(netip.MustParseAddr(text), own); got != want {
			t.Errorf("%s: %v", text, got)
		}
	}
	for _, text := range []string{"", "mail.example", "10.1.0.0/33", "fe80::1%eth0"} {
		if _, err := ParseOwnNetworks([]string{text}); err == nil {
			t.Errorf("%q is taken for a network", text)
		}
	}
}
