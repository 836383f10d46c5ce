package loginevents

import (
	"net"
	"strings"
	"testing"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
)

func TestDuplicateNASNameIsLoggedOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		sendAs := func(name string, last byte) {
			t.Helper()
			if f.send(encode(t, f.packet(rfc2866.AcctStatusType_Value_AccountingOn, func(p *radius.Packet) {
				rfc2865.NASIdentifier_SetString(p, name)
				rfc2865.NASIPAddress_Set(p, net.IPv4(192, 0, 2, last))
			}))) == nil {
				t.Error("it has no answer")
			}
		}
		warnings := func() int { return strings.Count(f.log.String(), "two access servers share a name") }
		sendAs("lac1", 1)
		sendAs("lac2", 2)
		sendAs("lac1", 1)
		sendAs("", 3)
		sendAs("", 4)
		if n := warnings(); n != 0 {
			t.Errorf("%d warnings of servers with names of their own:\n%s", n, f.log)
		}
		for range 3 {
			sendAs("MikroTik", 5)
			sendAs("MikroTik", 6)
		}
		if n := warnings(); n != 1 || !strings.Contains(f.log.String(), "nas=MikroTik one=192.0.2.5 other=192.0.2.6") {
			t.Errorf("%d warnings:\n%s", n, f.log)
		}
	})
}
