package loginevents

import (
	"fmt"
	"testing"

	"layeh.com/radius"
)

// withAttributes adds attributes, each given as its number and its value.
func withAttributes(pairs ...any) func(*radius.Packet) {
	return func(p *radius.Packet) {
		for i := 0; i < len(pairs); i += 2 {
			p.Add(radius.Type(pairs[i].(int)), []byte(pairs[i+1].(string)))
		}
	}
}

func packetWith(pairs ...any) *radius.Packet {
	p := &radius.Packet{}
	withAttributes(pairs...)(p)
	return p
}

func TestRoutedNetworks(t *testing.T) {
	for _, c := range []struct {
		want       string
		attributes []any
	}{
		{"[192.0.2.8/29 192.0.2.64/30]", []any{22, "192.0.2.9/29 0.0.0.0 1", 22, "192.0.2.64/30\x00", 22, "192.0.2.8/29"}},
		{"[192.0.2.0/24]", []any{22, "192.0.2.0 192.0.2.1 1"}},
		{"[192.0.2.8/29]", []any{22, "192.0.2.8 255.255.255.248 0.0.0.0"}},
		{"[192.0.2.8/29]", []any{8, "\xc0\x00\x02\x09", 9, "\xff\xff\xff\xf8"}},
		{"[2001:db8:1::/48]", []any{99, "2001:db8:1::/48 :: 1"}},
		{"[2001:db8::/32 2001:db9::/32 2001:dba::/32]",
			[]any{97, "\x00\x20\x20\x01\x0d\xb8", 123, "\x00\x20\x20\x01\x0d\xb9", 170, "\x00\x20\x20\x01\x0d\xba"}},
		{"[]", []any{22, "0.0.0.0/0", 22, "0.0.0.0 0.0.0.0", 22, "vrf a", 22, "192.0.2.0/33", 99, "::/0", 123, "\x00", 9, "\xff"}},
	} {
		if got := fmt.Sprint(routedNetworks(packetWith(c.attributes...))); got != c.want {
			t.Errorf("%q: %s, want %s", c.attributes, got, c.want)
		}
	}
}

func TestBothEndsOfATunnelHaveItsID(t *testing.T) {
	id := func(attributes ...any) string { return tunnelID(packetWith(attributes...)) }
	byConnection, byEndpoints := id(68, "7701"), id(66, "192.0.2.1", 67, "192.0.2.2")
	if byConnection != id(68, "7701", 66, "lac", 67, "lns") || byConnection == id(68, "7702") {
		t.Error("Acct-Tunnel-Connection does not identify the tunnel")
	}
	if byEndpoints == "" || byEndpoints != id(66, "\x01192.0.2.1", 67, "\x01192.0.2.2") || id(66, "192.0.2.1") != "" {
		t.Error("the endpoints do not identify the tunnel")
	}
	if tunnelEnds(packetWith(68, "7701", 66, "192.0.2.1", 67, "192.0.2.2")) != byEndpoints {
		t.Error("Acct-Tunnel-Connection hides the endpoints")
	}
}

func TestOnlyAStopOrInterimUpdateWithoutUserNameIsUnnamed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		withoutName := func(p *radius.Packet) { p.Del(1) }
		const stop, interim = 2, 3
		for _, p := range []*radius.Packet{f.packet(stop, withoutName), f.packet(interim, withoutName), f.packet(start, withoutName), f.packet(stop)} {
			f.send(encode(t, p))
		}
		var got []bool
		for _, e := range f.recorder.recorded() {
			got = append(got, e.Details.Unnamed)
		}
		if fmt.Sprint(got) != "[true true false]" { // the recorder omits the Start, which matches no account
			t.Error(got)
		}
	})
}
