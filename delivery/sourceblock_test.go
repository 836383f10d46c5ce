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
	rejectData := func(*mxConn, *receivedMessage) string { return gmailBlock }
	for _, c := range []struct {
		name, host string
		server     *fakeMX
		blocked    bool
	}{
		{"after DATA", "aspmx.l.google.com", &fakeMX{extensions: allExtensions, onData: rejectData}, true},
		{"at RCPT", "x.mail.protection.outlook.com", &fakeMX{extensions: allExtensions, script: replyTo("RCPT", "550 5.7.511 Access denied, banned sender[203.0.113.1]")}, true},
		{"at MAIL, then disconnects", "mta5.am0.yahoodns.net", &fakeMX{extensions: allExtensions, script: replyTo("MAIL", "553 5.7.2 [TSS09] All messages will be permanently deferred$")}, true},
		{"in the greeting", "mx00.t-online.de", &fakeMX{banner: "554 IP=203.0.113.1 - A problem occurred."}, true},
		{"imitated by another server", "mx.world.example", &fakeMX{extensions: allExtensions, onData: rejectData}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				var blocked atomic.Pointer[session.SourceBlock]
				f.scheduler.OnSourceBlock = func(b session.SourceBlock) { blocked.Store(&b) }
				f.scheduler.RecordAbuse = func(e relay.Evidence) { t.Errorf("the customer was blamed: %+v", e) }
				f.useIPPool()
				f.dns.mx = map[string][]*net.MX{"world.example": {{Host: c.host + "."}}}
				f.dns.addrs = map[string][]netip.Addr{c.host: addrs("192.0.2.60")}
				f.serve("192.0.2.60:25", c.server)
				f.enqueueFrom(outboundQueue, &spool.Sender{Login: "jansen"}, "x\r\n")
				f.advance(time.Second)
				b := blocked.Load()
				if (b != nil) != c.blocked || b != nil && b.Source.String() != "203.0.113.1" {
					t.Errorf("reported block: %+v", b)
				}
				if kept := f.queueRecord(outboundQueue).Messages == 1 && len(f.pendingDSNs()) == 0; kept != c.blocked {
					t.Errorf("queue: %+v; pending DSNs: %+v", f.queueRecord(outboundQueue), f.pendingDSNs())
				}
			})
		})
	}
}

// IPv6 is used when IPv4 fails, so a message often has earlier attempts by then.
func TestARejectionOfIPv6IsRetriedAfterEarlierAttempts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "aspmx.l.google.com."}}}
		f.dns.addrs = map[string][]netip.Addr{"aspmx.l.google.com": addrs("2001:db8::60")}
		f.serve("[2001:db8::60]:25", &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			return "550 5.7.1 This message does not meet IPv6 sending guidelines."
		}})
		f.enqueueEach(outboundQueue)
		f.advance(time.Hour)
		f.wantQueued(outboundQueue, 1)
		f.advance(30 * time.Hour)
		f.wantQueued(outboundQueue, 0)
	}, func(c *Config) { c.SourceAddresses = []string{"2001:db8::1"} })
}
