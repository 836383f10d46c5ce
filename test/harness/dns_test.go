package harness

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/host"
)

func TestAddTXTServesTheExactBytes(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var s DNSServer
	defer s.Serve(conn)()
	want := strings.Repeat("a\t\"\\065", 40)
	if err := s.AddTXT("shop.example.", want); err != nil {
		t.Fatal(err)
	}
	got, err := host.NewDNS([]netip.AddrPort{netip.MustParseAddrPort(conn.LocalAddr().String())}).TXT(t.Context(), "shop.example")
	if err != nil || len(got) != 1 || got[0] != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
