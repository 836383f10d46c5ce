package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/api/diagnose"
	"bsmtpd/api/wire"
	"bsmtpd/mail/smtpclient"
)

// smtpNetwork adds fake SMTP servers that accept mail for certain domains.
type smtpNetwork struct {
	*fakeNetwork
	accepts map[string]string // by address:port: the accepted domains, or the reply to every RCPT
}

func (n smtpNetwork) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	accepts, ok := n.accepts[address]
	if !ok {
		return n.fakeNetwork.Dial(ctx, network, local, address)
	}
	n.mu.Lock()
	n.dialled = append(n.dialled, address)
	n.mu.Unlock()
	clientConn, serverConn := net.Pipe()
	go func() {
		defer serverConn.Close()
		io.WriteString(serverConn, "220 mail.office.example ESMTP <b>Postfix</b>\r\n")
		for lines := bufio.NewScanner(serverConn); lines.Scan(); {
			reply := "250 ok"
			if _, to, ok := strings.Cut(lines.Text(), "RCPT TO:<postmaster@"); ok && !strings.Contains(accepts, strings.TrimSuffix(to, ">")) {
				reply = "554 5.7.1 Relay access denied"
				if accepts[0] == '4' || accepts[0] == '5' {
					reply = accepts
				}
			}
			fmt.Fprintf(serverConn, "%s\r\n", reply)
		}
	}()
	return clientConn, nil
}

// newRouteFixture returns a fixture with the account jansen, a token for it, and several fake SMTP servers.
func newRouteFixture(t *testing.T) *fixture {
	fx := newSimulatedFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	fx.net.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("198.51.100.7")}
	fx.net.addrs["inside.jansen.example"] = []netip.Addr{netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("10.0.0.5")}
	fx.server.deps.Host.Net = smtpNetwork{fx.net, map[string]string{
		"198.51.100.7:25": "jansen.example", "198.51.100.6:25": "454 4.7.1 Relay access denied", "198.51.100.8:25": "other.example", "198.51.100.9:25": "450 4.2.0 Greylisted", "192.0.2.10:2525": "550 5.1.1 User unknown"}}
	fx.resetHandlers()
	noError(t, fx.setTokens("his admin "+digest("his")+" jansen"))
	return fx
}

func TestANewRouteIsTriedBeforeItIsTaken(t *testing.T) {
	for _, c := range []struct {
		order   wire.RouteRequest
		taken   bool
		verdict wire.Verdict
		last    string // the last check, with its advice
	}{
		{wire.RouteRequest{Route: "mail.jansen.example"}, true, wire.OK, "domain ok The server accepts mail for jansen.example"},
		{wire.RouteRequest{Route: "mail.jansen.example", DryRun: true}, false, wire.OK, "domain ok The server accepts mail"},
		{wire.RouteRequest{Route: "198.51.100.8"}, false, wire.Bad, "domain bad The server does not accept mail for jansen.example: 554 5.7.1 Relay access denied → Add jansen.example"},
		{wire.RouteRequest{Route: "198.51.100.6"}, false, wire.Bad, "domain bad The server does not accept mail for jansen.example: 454 4.7.1 Relay access denied → Add jansen.example"}, // Postfix's default reply
		{wire.RouteRequest{Route: "198.51.100.8", Anyway: true}, true, wire.Bad, "domain bad The server does not accept mail"},
		{wire.RouteRequest{Route: "198.51.100.8", Anyway: true, DryRun: true}, false, wire.Bad, "domain bad The server does not accept mail"},
		{wire.RouteRequest{Route: "198.51.100.8", Locale: "nl"}, false, wire.Bad, "domain bad De server accepteert geen e-mail voor jansen.example: 554 5.7.1 Relay access denied → Voeg jansen.example"},
		{wire.RouteRequest{Route: "198.51.100.9"}, true, wire.Warn, "domain warn The server returned a temporary error for jansen.example: 450 4.2.0 Greylisted → Many"},
		{wire.RouteRequest{Route: "192.0.2.10:2525"}, true, wire.Warn, "domain warn The server has no postmaster address in jansen.example"},
		{wire.RouteRequest{Route: "192.0.2.10:26"}, false, wire.Bad, "server bad 192.0.2.10:26 refused the connection: nothing is listening on port 26 → Start"},
		{wire.RouteRequest{Route: "nowhere.example"}, false, wire.Bad, "address bad DNS lookup for nowhere.example failed: the name or record does not exist"},
	} {
		fx := newRouteFixture(t)
		for _, kind := range []string{"account", "domain"} { // order matters: a domain with its own route no longer uses the account's
			set := func() (wire.RouteTestResult, error) { return fx.admin.SetAccountRoute(fx.ctx(), "jansen", c.order) }
			if kind == "domain" {
				set = func() (wire.RouteTestResult, error) {
					return fx.admin.SetDomainRoute(fx.ctx(), "jansen.example", c.order)
				}
			}
			r, err := set()
			if err != nil {
				t.Fatal(c.order, err)
			}
			last := r.Checks[len(r.Checks)-1]
			if text := fmt.Sprintf("%s %s %s → %s", last.Name, last.Verdict, last.Found, last.Advice); r.Taken != c.taken || r.Verdict != c.verdict || !strings.HasPrefix(text, c.last) {
				t.Errorf("%s: %+v: %v %s %s", kind, c.order, r.Taken, r.Verdict, text)
			}
			info, err := fx.admin.Account(fx.ctx(), "jansen")
			noError(t, err)
			route := info.Route
			if kind == "domain" {
				route = info.Domains[0].Route
			}
			if (route == c.order.Route) != c.taken {
				t.Errorf("%s: after %+v the route is %q", kind, c.order, route)
			}
			none := ""
			fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Route: &none}))
		}
	}
}

// A customer who controls a route or DNS record must not be able to probe hosts that only this server can reach.
func TestACustomerCannotProbeInternalAddresses(t *testing.T) {
	fx := newRouteFixture(t)
	fx.net.addrs["mx1.provider.example"] = []netip.Addr{netip.MustParseAddr("203.0.113.5")}
	putRoute := func(body string) (int, string) {
		return fx.rawRequest(fx.tcp.URL, "PUT", wire.Prefix+"/accounts/jansen/route", body, "Authorization", "Bearer his")
	}
	for i, route := range []string{"127.0.0.1", "10.1.2.3:2525", "169.254.169.254", "100.64.0.9", "[fe80::1]:25", "[::1]:2525", "[fc00::1]:25", "[64:ff9b::a00:1]:25", "[2002:a00:1::]:25",
		"203.0.113.1", "203.0.113.5", "inside.jansen.example", "198.51.100.7:22", "198.51.100.7:80"} {
		fx.resetHandlers()
		if code, text := putRoute(`{"route":"` + route + `"}`); code != 200 || !strings.Contains(text, `"taken":false`) || !strings.Contains(text, `"advice"`) {
			t.Errorf("%d. %s: %d %s", i, route, code, text)
		}
	}
	if len(fx.net.dialled) > 0 {
		t.Errorf("the server has connected to %s", fx.net.dialled)
	}
	if _, text := putRoute(`{"route":"192.168.1.5:2525","locale":"nl"}`); !strings.Contains(text, "192.168.1.5 is een intern IP-adres") || !strings.Contains(text, "openbare IP-adres (192.0.2.10) in en stuur poort 2525 in uw router door") {
		t.Errorf("the error lacks the reason or the suggested address: %s", text)
	}
	if code, text := putRoute(`{"route":"198.51.100.8","anyway":true}`); code != 403 {
		t.Errorf("forcing an unreachable route as the customer: %d %s", code, text)
	}
	if code, text := putRoute(`{"route":"mail.jansen.example"}`); code != 200 || !strings.Contains(text, `"taken":true`) {
		t.Errorf("the customer's own server: %d %s", code, text)
	}
	for range diagnose.MaxRouteTestsPerHour {
		putRoute(`{"route":"mail.jansen.example","dry_run":true}`)
	}
	if code, text := putRoute(`{"route":"mail.jansen.example","dry_run":true}`); code != 429 || !strings.Contains(text, "try again in") {
		t.Errorf("route tests are not rate limited: %d %s", code, text)
	}
}

// The address is checked when connecting, because DNS may have changed since the route was validated.
func TestRouteGuardChecksAtDialTime(t *testing.T) {
	o := &fakeNetwork{banners: map[string]string{"198.51.100.7:25": "220 x", "10.0.0.5:25": "220 x", "100.64.0.9:25": "220 x"}}
	f := (&smtpclient.RouteGuard{Customer: []netip.Addr{netip.MustParseAddr("100.64.0.9"), netip.MustParseAddr("10.0.0.5")}}).Wrap(o)
	for address, open := range map[string]bool{"198.51.100.7:25": true, "198.51.100.7:22": false, "10.0.0.5:25": false, "100.64.0.9:25": true, "[::ffff:10.0.0.5]:25": false} {
		c, err := f.Dial(t.Context(), "tcp", netip.Addr{}, address)
		if (err == nil) != open {
			t.Errorf("%s: %v", address, err)
		}
		if c != nil {
			c.Close()
		}
	}
}
