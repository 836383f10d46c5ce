package delivery

import (
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/session"
	"bsmtpd/spool"
)

func TestASourceBlockKeepsTheMailAndNamesTheSourceIP(t *testing.T) {
	const gmailBlock = "550-5.7.28 Unusual rate of unsolicited mail\r\n550 5.7.28 originating from your IP address."
	rejectData := func(*mxConn, *arrived) string { return gmailBlock }
	for _, c := range []struct {
		name, host string
		server     *mx
		blocked    bool
	}{
		{"after DATA", "aspmx.l.google.com", &mx{offers: allOffers, final: rejectData}, true},
		{"at RCPT", "x.mail.protection.outlook.com", &mx{offers: allOffers, script: says("RCPT", "550 5.7.511 Access denied, banned sender[203.0.113.1]")}, true},
		{"at MAIL, then disconnects", "mta5.am0.yahoodns.net", &mx{offers: allOffers, script: says("MAIL", "553 5.7.2 [TSS09] All messages will be permanently deferred$")}, true},
		{"in the greeting", "mx00.t-online.de", &mx{banner: "554 IP=203.0.113.1 - A problem occurred."}, true},
		{"imitated by another server", "mx.world.example", &mx{offers: allOffers, final: rejectData}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				var blocked atomic.Pointer[session.Blocked]
				w.pusher.Blocked = func(b session.Blocked) { blocked.Store(&b) }
				w.pusher.Saw = func(e relay.Evidence) { t.Errorf("the customer was blamed: %+v", e) }
				w.exits()
				w.dns.mx = map[string][]*net.MX{"world.example": {{Host: c.host + "."}}}
				w.dns.addrs = map[string][]netip.Addr{c.host: addrs("192.0.2.60")}
				w.serve("192.0.2.60:25", c.server)
				w.sent(outWorld, &spool.Sender{Login: "jansen"}, "x\r\n")
				w.pass(time.Second)
				b := blocked.Load()
				if (b != nil) != c.blocked || b != nil && b.Source.String() != "203.0.113.1" {
					t.Errorf("reported block: %+v", b)
				}
				if kept := w.row(outWorld).Messages == 1 && len(w.owed()) == 0; kept != c.blocked {
					t.Errorf("queue: %+v; pending DSNs: %+v", w.row(outWorld), w.owed())
				}
			})
		})
	}
}

// IPv6 is used when IPv4 fails, so a message often has earlier attempts by then.
func TestARejectionOfIPv6IsRetriedAfterEarlierAttempts(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.dns.mx = map[string][]*net.MX{"world.example": {{Host: "aspmx.l.google.com."}}}
		w.dns.addrs = map[string][]netip.Addr{"aspmx.l.google.com": addrs("2001:db8::60")}
		w.serve("[2001:db8::60]:25", &mx{offers: allOffers, final: func(*mxConn, *arrived) string {
			return "550 5.7.1 This message does not meet IPv6 sending guidelines."
		}})
		w.write(outWorld)
		w.pass(time.Hour)
		w.left(outWorld, 1)
		w.pass(30 * time.Hour)
		w.left(outWorld, 0)
	}, func(c *Config) { c.SourceAddresses = []string{"2001:db8::1"} })
}
