package smtpd

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// FuzzSession sends arbitrary client input. The session must greet the client, end without a panic and release all
// resources.
func FuzzSession(f *testing.F) {
	f.Add([]byte("EHLO a\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nDATA\r\nx\r\n.\r\nQUIT\r\n"))
	f.Add([]byte("EHLO a\r\nMAIL FROM:<>\r\nRCPT TO:<a@customer.example>\r\nBDAT 3\r\nabcRSET\r\nBDAT 1 LAST\r\nxQUIT\r\n"))
	f.Add([]byte("EHLO a\r\nMAIL FROM:<>\r\nBDAT 99999999\r\nx\r\nSTARTTLS\r\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		synctest.Test(t, func(t *testing.T) {
			fx, n := newSimulatedFixture(t, func(c *Config) { c.GreetWait, c.MaxMessage = 0, 64<<10 })
			clientConn, serverConn := net.Pipe()
			n.queue <- addrConn{serverConn, netip.MustParseAddr("192.0.2.1")}
			var client sync.WaitGroup
			client.Go(func() {
				clientConn.Write(input)
				clientConn.Write([]byte("\r\n"))
				time.Sleep(time.Millisecond) // let the server finish replying
				clientConn.Close()
			})
			output, _ := io.ReadAll(clientConn)
			client.Wait()
			if len(output) < 4 || string(output[:4]) != "220 " {
				t.Errorf("received %q", output)
			}
			fx.wantClean()
		})
	})
}

// FuzzLiteral checks that isAddressLiteral agrees with netip.ParseAddr once leading zeros are removed.
func FuzzLiteral(f *testing.F) {
	for _, s := range []string{"192.0.2.1", "010.001.001.005", "300.1.1.1", "1.1.1", "ipv6:2001:db8::1", "ipv6:::ffff:10.1.1.1", "ipv6:fe80::1%eth0", "ipv6:10.1.1.1", "+1.1.1.1", "1..1.1", "2001:db8::1", "::"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		plain, isIPv6 := strings.TrimPrefix(s, "ipv6:"), strings.Contains(s, ":")
		if !isIPv6 {
			parts := strings.Split(s, ".")
			for i, part := range parts {
				if parts[i] = strings.TrimLeft(part, "0"); parts[i] == "" && part != "" {
					parts[i] = "0"
				}
				if len(part) > 3 {
					parts[i] = "too long"
				}
			}
			plain = strings.Join(parts, ".")
		}
		ip, err := netip.ParseAddr(plain)
		if want := err == nil && ip.Is6() == isIPv6 && ip.Zone() == ""; isAddressLiteral(s) != want {
			t.Errorf("%q: %v", s, !want)
		}
	})
}
