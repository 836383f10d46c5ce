package forwarded

import (
	"net/http"
	"net/netip"
	"testing"
)

func client(peer, proto string, forwardedFor ...string) (netip.Addr, bool) {
	r := &http.Request{RemoteAddr: peer, Header: http.Header{"X-Forwarded-For": forwardedFor, "X-Forwarded-Proto": {proto}}}
	return Client(r, []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")})
}

func TestClientIsTheRightmostUntrustedAddress(t *testing.T) {
	for _, c := range []struct {
		name, peer string
		header     []string
		want       string
	}{
		{"no proxy", "192.0.2.1:9", nil, "192.0.2.1"},
		{"untrusted peer", "192.0.2.1:9", []string{"198.51.100.1"}, "192.0.2.1"},
		{"loopback", "[::1]:9", []string{"198.51.100.1"}, "198.51.100.1"},
		{"mapped proxy", "[::ffff:10.1.0.1]:9", []string{"198.51.100.1:80"}, "198.51.100.1"},
		{"proxy without the header", "10.1.0.1:9", nil, "10.1.0.1"},
		{"forged entry", "10.1.0.1:9", []string{"203.0.113.1, 198.51.100.1"}, "198.51.100.1"},
		{"two proxies and lines", "10.1.0.1:9", []string{"203.0.113.1", "198.51.100.1 ,10.1.0.2"}, "198.51.100.1"},
		{"not an address", "10.1.0.1:9", []string{"203.0.113.1, unknown, 10.1.0.2"}, "10.1.0.2"},
		{"zone", "10.1.0.1:9", []string{"2001:db8::1%any text"}, "2001:db8::1"},
		{"peer without a port", "192.0.2.1", nil, "192.0.2.1"},
		{"Unix socket", "@", []string{"198.51.100.1"}, "invalid IP"},
	} {
		if got, _ := client(c.peer, "", c.header...); got.String() != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func FuzzClient(f *testing.F) {
	for _, seed := range []string{"", ",", "https", "198.51.100.1, 10.1.0.2", "[2001:db8::1%x]:80", "::ffff:127.0.0.1", "unknown"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got, tls := client("192.0.2.1:9", text, text); got.String() != "192.0.2.1" || tls {
			t.Errorf("an untrusted peer was believed: %s, TLS %t", got, tls)
		}
		if got, _ := client("10.1.0.1:9", "", text+", 198.51.100.7"); got.String() != "198.51.100.7" {
			t.Errorf("the client's text overrode the proxy's entry: %s", got)
		}
		if got, _ := client("10.1.0.1:9", text, text); !got.IsValid() || got.Zone() != "" || got.Is4In6() {
			t.Errorf("the address is not canonical: %s", got)
		}
	})
}
