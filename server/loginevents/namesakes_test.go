package loginevents

import (
	"net"
	"strings"
	"testing"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
)

func TestTwoAccessServersOfOneNameAreToldOfOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		says := func(name string, last byte) {
			t.Helper()
			if w.send(encode(t, w.packet(rfc2866.AcctStatusType_Value_AccountingOn, func(p *radius.Packet) {
				rfc2865.NASIdentifier_SetString(p, name)
				rfc2865.NASIPAddress_Set(p, net.IPv4(192, 0, 2, last))
			}))) == nil {
				t.Error("it has no answer")
			}
		}
		warnings := func() int { return strings.Count(w.log.String(), "two access servers share a name") }
		says("lac1", 1)
		says("lac2", 2)
		says("lac1", 1)
		says("", 3)
		says("", 4)
		if n := warnings(); n != 0 {
			t.Errorf("%d warnings of servers with names of their own:\n%s", n, w.log)
		}
		for range 3 {
			says("MikroTik", 5)
			says("MikroTik", 6)
		}
		if n := warnings(); n != 1 || !strings.Contains(w.log.String(), "nas=MikroTik one=192.0.2.5 other=192.0.2.6") {
			t.Errorf("%d warnings:\n%s", n, w.log)
		}
	})
}
