package coa

import (
	"net/netip"
	"testing"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"

	"bsmtpd/account/directory"
)

func TestNoSessionIsNamedByItsIDAlone(t *testing.T) {
	for address, want := range map[netip.Addr]string{{}: "jansen", netip.MustParseAddr("2001:db8::1"): "jansen", netip.MustParseAddr("192.0.2.10"): ""} {
		p, err := Server{}.newRequest(radius.CodeCoARequest, "jansen", &directory.Session{NAS: "nas1", ID: "1", Address: address})
		if got := rfc2865.UserName_GetString(p); err != nil || got != want {
			t.Errorf("%s: User-Name %q, %v", address, got, err)
		}
	}
}
