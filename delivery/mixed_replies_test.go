package delivery

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

func TestOversizedMessageWithADeferredRecipientIsSentTwice(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, script: replyTo("RCPT TO:<anna@", "450 4.2.0 greylisted"),
			onData: func(*mxConn, *receivedMessage) string {
				time.Sleep(100 * time.Millisecond)
				return "552 5.3.4 message too big"
			}})
		f.enqueueFor("jansen", strings.Repeat(strings.Repeat("x", 62)+"\r\n", 2000), "anna@jansen.example", "bram@jansen.example")
		f.advance(4 * time.Second)
		if left := f.wantQueued(customerQueue, 1)[0].To; m.connections() != 2 || len(left) != 1 {
			t.Errorf("%d connections; queued for %v", m.connections(), left)
		}
	})
}

func TestRecipientBeyondALimitDoesNotBounceIfTheDataIsDeferred(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addTwoMXHosts(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			return "552 5.5.3 too many recipients", strings.HasPrefix(line, "RCPT") && len(c.to) > 0
		}, onData: func(*mxConn, *receivedMessage) string { return "451 4.3.0 later" }}, nil)
		f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "x\r\n", "a@world.example", "b@world.example")
		f.advance(time.Minute)
		if left := f.wantQueued(failoverQueue, 1)[0].To; len(left) != 2 {
			t.Errorf("queued for %v", left)
		}
	})
}

func TestRejectedMailInTheQueueDoesNotDelayTheNextAddress(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dns.addrs = map[string][]netip.Addr{"mail.jansen.example": addrs("192.0.2.51", "192.0.2.52")}
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example", Port: 25}})
		offers := 0
		script := func(_ *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "RCPT TO:<anna@") {
				offers++
				return "450 4.2.0 greylisted", offers == 1
			}
			return "550 5.7.1 not allowed by policy", strings.HasPrefix(line, "RCPT TO:<bad@")
		}
		f.serve("192.0.2.51:25", &fakeMX{extensions: allExtensions, script: script})
		f.serve("192.0.2.52:25", &fakeMX{extensions: allExtensions, script: script})
		for _, user := range []string{"info", "bad", "anna"} {
			f.enqueueFor("jansen", "x\r\n", user+"@jansen.example")
			f.advance(2 * time.Second)
		}
		f.wantQueued(customerQueue, 1)
	})
}
