package loginevents

import (
	"testing"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2869"
)

// withVendorAttribute adds a Vendor-Specific attribute with the given content after the vendor's number.
func withVendorAttribute(vendor uint32, content string) func(*radius.Packet) {
	return func(p *radius.Packet) {
		a, _ := radius.NewVendorSpecific(vendor, []byte(content))
		p.Add(rfc2865.VendorSpecific_Type, a)
	}
}

func TestServiceSessionsNameTheirParent(t *testing.T) {
	for name, c := range map[string]struct {
		vendor        uint32
		content, want string
	}{
		"Cisco":             {9, "\x01\x05a=b\x01\x16parent-session-id=A1", "A1"},
		"Cisco, no service": {9, "\x01\x05a=b", ""},
		"Juniper":           {4874, "\x53\x05web", "jnpr ge-1/0/0:12"},
		"Huawei":            {2011, "\xb9\x05web", "M1"},
		"Nokia":             {6527, "\x97\x05web", "M1"},
		"multilink":         {2011, "\x01\x05web", ""},
		"truncated":         {9, "\x01\x17parent-session-id=A1", ""},
		"length zero":       {4874, "\x53\x00", ""},
	} {
		p := &radius.Packet{}
		rfc2866.AcctSessionID_SetString(p, "jnpr ge-1/0/0:12:13-1700000000")
		rfc2866.AcctMultiSessionID_SetString(p, "M1")
		if withVendorAttribute(c.vendor, c.content)(p); parentSession(p) != c.want {
			t.Errorf("%s: %q", name, parentSession(p))
		}
	}
}

func TestALineIsADeviceOnAPort(t *testing.T) {
	line := func(station, port string) string {
		p := &radius.Packet{}
		rfc2865.CallingStationID_SetString(p, station)
		rfc2869.NASPortID_SetString(p, port)
		return lineID(p)
	}
	if a := line("mac1", "vlan1"); a == line("mac2", "vlan1") || a == line("mac1", "vlan2") || line("mac1", "") == "" || line("", "vlan1") != "" {
		t.Error("lines are confused")
	}
}
