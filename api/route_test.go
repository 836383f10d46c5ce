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

// offices is a network with mail servers that take mail for some domains.
type offices struct {
	*outside
	takes map[string]string // by address:port: domains, or how it refuses everybody
}

func (o offices) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	takes, ok := o.takes[address]
	if !ok {
		return o.outside.Dial(ctx, network, local, address)
	}
	o.mu.Lock()
	o.dialled = append(o.dialled, address)
	o.mu.Unlock()
	here, there := net.Pipe()
	go func() {
		defer there.Close()
		io.WriteString(there, "220 mail.office.example ESMTP <b>Postfix</b>\r\n")
		for lines := bufio.NewScanner(there); lines.Scan(); {
			reply := "250 ok"
			if _, to, ok := strings.Cut(lines.Text(), "RCPT TO:<postmaster@"); ok && !strings.Contains(takes, strings.TrimSuffix(to, ">")) {
				reply = "554 5.7.1 Relay access denied"
				if takes[0] == '4' || takes[0] == '5' {
					reply = takes
				}
			}
			fmt.Fprintf(there, "%s\r\n", reply)
		}
	}()
	return here, nil
}

// officeTown has jansen, whose login is a token's name, and servers.
func officeTown(t *testing.T) *town {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	w.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	w.out.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("198.51.100.7")}
	w.out.addrs["inside.jansen.example"] = []netip.Addr{netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("10.0.0.5")}
	w.server.deps.Host.Net = offices{w.out, map[string]string{
		"198.51.100.7:25": "jansen.example", "198.51.100.6:25": "454 4.7.1 Relay access denied", "198.51.100.8:25": "other.example", "198.51.100.9:25": "450 4.2.0 Greylisted", "192.0.2.10:2525": "550 5.1.1 User unknown"}}
	w.resetHandlers()
	run(t, w.tokens("his admin "+digest("his")+" jansen"))
	return w
}

func TestANewRouteIsTriedBeforeItIsTaken(t *testing.T) {
	for _, c := range []struct {
		order   wire.RouteOrder
		taken   bool
		verdict wire.Verdict
		last    string // check, with what to do
	}{
		{wire.RouteOrder{Route: "mail.jansen.example"}, true, wire.OK, "domain ok The server accepts mail for jansen.example"},
		{wire.RouteOrder{Route: "mail.jansen.example", DryRun: true}, false, wire.OK, "domain ok The server accepts mail"},
		{wire.RouteOrder{Route: "198.51.100.8"}, false, wire.Bad, "domain bad The server does not accept mail for jansen.example: 554 5.7.1 Relay access denied → Add jansen.example"},
		{wire.RouteOrder{Route: "198.51.100.6"}, false, wire.Bad, "domain bad The server does not accept mail for jansen.example: 454 4.7.1 Relay access denied → Add jansen.example"}, // Postfix, as it comes
		{wire.RouteOrder{Route: "198.51.100.8", Anyway: true}, true, wire.Bad, "domain bad The server does not accept mail"},
		{wire.RouteOrder{Route: "198.51.100.8", Anyway: true, DryRun: true}, false, wire.Bad, "domain bad The server does not accept mail"},
		{wire.RouteOrder{Route: "198.51.100.8", Locale: "nl"}, false, wire.Bad, "domain bad De server accepteert geen e-mail voor jansen.example: 554 5.7.1 Relay access denied → Voeg jansen.example"},
		{wire.RouteOrder{Route: "198.51.100.9"}, true, wire.Warn, "domain warn The server returned a temporary error for jansen.example: 450 4.2.0 Greylisted → Many"},
		{wire.RouteOrder{Route: "192.0.2.10:2525"}, true, wire.Warn, "domain warn The server handles jansen.example but"},
		{wire.RouteOrder{Route: "192.0.2.10:26"}, false, wire.Bad, "server bad 192.0.2.10:26 refused the connection: nothing is listening on port 26 → Start"},
		{wire.RouteOrder{Route: "nowhere.example"}, false, wire.Bad, "address bad DNS lookup for nowhere.example failed: the name or record does not exist"},
	} {
		w := officeTown(t)
		for _, what := range []string{"account", "domain"} { // in this order: a domain with a route of its own is not the account's any more
			set := func() (wire.RouteTrial, error) { return w.admin.SetAccountRoute(w.ctx(), "jansen", c.order) }
			if what == "domain" {
				set = func() (wire.RouteTrial, error) { return w.admin.SetDomainRoute(w.ctx(), "jansen.example", c.order) }
			}
			r, err := set()
			if err != nil {
				t.Fatal(c.order, err)
			}
			last := r.Checks[len(r.Checks)-1]
			if text := fmt.Sprintf("%s %s %s → %s", last.Name, last.Verdict, last.Found, last.Advice); r.Taken != c.taken || r.Verdict != c.verdict || !strings.HasPrefix(text, c.last) {
				t.Errorf("%s: %+v: %v %s %s", what, c.order, r.Taken, r.Verdict, text)
			}
			info, err := w.admin.Account(w.ctx(), "jansen")
			run(t, err)
			route := info.Route
			if what == "domain" {
				route = info.Domains[0].Route
			}
			if (route == c.order.Route) != c.taken {
				t.Errorf("%s: after %+v the route is %q", what, c.order, route)
			}
			none := ""
			w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Route: &none}))
		}
	}
}

// A customer gets another address, and a route that somebody wrote once still leads to the old one.
func TestAnAddressThatGoesLeavesNoRouteBehind(t *testing.T) {
	for route, warned := range map[string]bool{"": false, "192.0.2.10:2525": true, "198.51.100.7": false} {
		w := officeTown(t)
		w.must(w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Route: &route}))
		put, err := w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Addresses: &[]string{"192.0.2.11"}})
		run(t, err)
		if got := strings.Contains(put.Warning, "mail for jansen is still explicitly routed to 192.0.2.10:2525") && strings.HasSuffix(put.Warning, `bsmtpd account route jansen ""`); got != warned {
			t.Errorf("with route %q: %q", route, put.Warning)
		}
	}
}

// "We have a new line, and since then nothing leaves": the relay still knows the old address, which is a stranger's soon.
func TestAnAddressThatGoesLeavesNoServerBehind(t *testing.T) {
	w := officeTown(t)
	run(t, w.admin.PutRelayServer(w.ctx(), "jansen", "192.0.2.10", ""))
	for _, c := range []struct {
		to     string
		warned bool
	}{{"192.0.2.11", true}, {"192.0.2.12", false}} { // that of the second change was never registered
		put, err := w.admin.SetAccount(w.ctx(), "jansen", wire.AccountPatch{Addresses: &[]string{c.to}})
		run(t, err)
		if got := strings.HasSuffix(put.Warning, "bsmtpd relay server remove jansen 192.0.2.10"); got != c.warned {
			t.Errorf("to %s: %q", c.to, put.Warning)
		}
	}
}

// Who writes a route, or a record of DNS, must not learn what only this server can reach.
func TestACustomerHasNobodyConnectedToWhereHeCannot(t *testing.T) {
	w := officeTown(t)
	w.out.addrs["mx1.provider.example"] = []netip.Addr{netip.MustParseAddr("203.0.113.5")}
	ask := func(body string) (int, string) {
		return w.raw(w.tcp.URL, "PUT", wire.Prefix+"/accounts/jansen/route", body, "Authorization", "Bearer his")
	}
	for i, route := range []string{"127.0.0.1", "10.1.2.3:2525", "169.254.169.254", "100.64.0.9", "[fe80::1]:25", "[::1]:2525", "[fc00::1]:25", "[64:ff9b::a00:1]:25", "[2002:a00:1::]:25",
		"203.0.113.1", "203.0.113.5", "inside.jansen.example", "198.51.100.7:22", "198.51.100.7:80"} {
		w.resetHandlers()
		if code, text := ask(`{"route":"` + route + `"}`); code != 200 || !strings.Contains(text, `"taken":false`) || !strings.Contains(text, `"advice"`) {
			t.Errorf("%d. %s: %d %s", i, route, code, text)
		}
	}
	if len(w.out.dialled) > 0 {
		t.Errorf("the server has connected to %s", w.out.dialled)
	}
	if _, text := ask(`{"route":"192.168.1.5:2525","locale":"nl"}`); !strings.Contains(text, "192.168.1.5 is een intern IP-adres") || !strings.Contains(text, "openbare IP-adres (192.0.2.10) in en stuur poort 2525 in uw router door") {
		t.Errorf("he does not hear why, or what to give instead: %s", text)
	}
	if code, text := ask(`{"route":"198.51.100.8","anyway":true}`); code != 403 {
		t.Errorf("he takes a route that leads nowhere: %d %s", code, text)
	}
	if code, text := ask(`{"route":"mail.jansen.example"}`); code != 200 || !strings.Contains(text, `"taken":true`) {
		t.Errorf("his own server: %d %s", code, text)
	}
	for range diagnose.MaxRouteTries {
		ask(`{"route":"mail.jansen.example","dry_run":true}`)
	}
	if code, text := ask(`{"route":"mail.jansen.example","dry_run":true}`); code != 429 || !strings.Contains(text, "try again in") {
		t.Errorf("he tries for ever: %d %s", code, text)
	}
}

// A name that leads elsewhere by the time of the connection is looked at then.
func TestTheFenceLooksWhenItDials(t *testing.T) {
	o := &outside{banners: map[string]string{"198.51.100.7:25": "220 x", "10.0.0.5:25": "220 x", "100.64.0.9:25": "220 x"}}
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
