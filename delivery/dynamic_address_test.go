package delivery

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// fakeLines implements smtpclient.Lines for the account jansen.
type fakeLines struct {
	session, reassigned, occupied []netip.Addr
	selfReported                  bool
}

func (l fakeLines) SessionAddrs(login mail.Login) ([]netip.Addr, bool, error) {
	if login != "jansen" {
		return nil, false, nil
	}
	return l.session, l.selfReported, nil
}

func (l fakeLines) IsReassigned(login mail.Login, a netip.Addr) (bool, error) {
	return login == "jansen" && slices.Contains(l.reassigned, a), nil
}

func (l fakeLines) IsOccupied(_ mail.Login, a netip.Addr) (bool, error) {
	return slices.Contains(l.occupied, a), nil
}

func (l fakeLines) HasLeft(_ mail.Login, a netip.Addr) bool { return !slices.Contains(l.session, a) }

// Guarantee B33.
func TestRoutesToDynamicAddresses(t *testing.T) {
	const name, inDNS, private = "mail.jansen.example", "192.0.2.66", "10.0.0.5"
	online, stale := fakeLines{session: addrs(private)}, fakeLines{reassigned: addrs(inDNS)}
	for title, c := range map[string]struct {
		route, fallback string
		byCustomer      bool
		lines           fakeLines
		server, reason  string // the address that gets the mail, or else why it waits
	}{
		"session":               {route: name + "/session/verify", lines: online, server: private},
		"no session":            {route: name + "/session/verify", reason: "no session with an IP address is online"},
		"wrong certificate":     {route: "other.example/session/verify", lines: online, reason: "certificate"},
		"fallback":              {route: name + "/session/verify", fallback: name, server: inDNS},
		"session as fallback":   {route: "192.0.2.99", fallback: name + "/session/verify", lines: online, server: private},
		"customer's route":      {route: name + "/session/verify", byCustomer: true, lines: online, reason: "internal address"},
		"customer's address":    {route: name + "/session/verify", lines: fakeLines{session: addrs(private), selfReported: true}, reason: "internal address"},
		"stale name":            {route: name + "/require", lines: stale, reason: inDNS + " is the customer's former address"},
		"stale fallback":        {route: "192.0.2.99", fallback: name, lines: stale, reason: "former address"},
		"stale, with fallback":  {route: name, fallback: private, lines: stale, server: private},
		"stale, but verified":   {route: name + "/verify", lines: stale, server: inDNS},
		"occupied address":      {route: inDNS, lines: fakeLines{occupied: addrs(inDNS)}, reason: "another customer is online"},
		"an address, not stale": {route: inDNS, lines: stale, server: inDNS},
	} {
		t.Run(title, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				route, _ := nexthop.Parse(c.route)
				fallback, _ := nexthop.Parse(c.fallback)
				f.dir.putAccount("jansen", directory.Account{Route: route, FallbackRoute: fallback, CustomerRoute: c.byCustomer})
				f.dns.addrs = map[string][]netip.Addr{name: addrs(inDNS)}
				conf, roots := selfSignedCert(t, name)
				f.scheduler.Self.Roots, f.scheduler.Lines = roots, c.lines
				servers := map[string]*fakeMX{}
				for _, a := range []string{inDNS, private} {
					servers[a] = f.serve(a+":25", &fakeMX{extensions: allExtensions, tls: conf})
				}
				if c.server == "" {
					f.sendAndWantQueued(time.Second, spool.OutcomeFailed, c.reason)
				} else {
					f.enqueueFor("jansen", "1\r\n")
					f.advance(time.Minute)
				}
				for a, m := range servers {
					if got := len(m.received()) > 0; got != (a == c.server) {
						t.Errorf("%s got the mail: %v", a, got)
					}
				}
			})
		})
	}
}
