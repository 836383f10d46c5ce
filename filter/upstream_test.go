package filter_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

const upstreamIP = "198.51.100.25"

func enableUpstream(c *config.Config) { c.Filter.UpstreamMX = []string{upstreamIP} }

// postfixReceived returns the Received header that Postfix writes for a client.
func postfixReceived(client string) string {
	return "Received: from mail.world.example (unknown [" + client + "])\r\n\tby old.example (Postfix) with ESMTP id 1; Sat, 1 Jan 2000 10:00:00 +0000\r\n"
}

// wantQueued sends a message from anna to a customer and checks the type of queue and the reason.
func (fx *fixture) wantQueued(client, message string, login mail.Login, quarantined bool, reason string) storedCopy {
	fx.t.Helper()
	fx.sendExpect(client, anna, message, []string{"info@" + string(login) + ".example"}, "250")
	c := fx.takeOne()
	if c.queue.IsQuarantine() != quarantined || !strings.Contains(c.decision.Reason, reason) {
		fx.t.Errorf("in %s for %q; want quarantined=%v for %q:\n%s", c.queue, c.decision.Reason, quarantined, reason, c.data)
	}
	return c
}

func TestUpstreamMailIsAuthenticatedByItsOriginalClient(t *testing.T) {
	runFixture(t, enableUpstream, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.dns.update(func() {
			fx.dns.txt["world.example"] = "v=spf1 ip4:" + externalIP + " ip4:" + upstreamIP + " ip6:2001:db8::7 -all"
			fx.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=reject"
		})
		const local = "Received: by old.example (Postfix, from userid 0) id 1; Sat, 1 Jan 2000 10:00:00 +0000\r\n"
		good := postfixReceived(externalIP)
		for _, header := range []string{good, postfixReceived("IPv6:2001:db8::7"), local} {
			fx.wantQueued(upstreamIP, header+sampleMessage, "jansen", false, "")
		}
		for _, header := range []string{postfixReceived("203.0.113.8") + good, "Received: garbage\r\n" + good, local + good, "X-Originating-IP: [" + externalIP + "]\r\n"} {
			fx.wantQueued(upstreamIP, header+sampleMessage, "jansen", true, "DMARC")
		}
		for _, other := range []string{"198.51.100.26", "10.0.0.1"} { // filter.trusted_networks does not make a host upstream
			fx.wantQueued(other, good+sampleMessage, "jansen", true, "DMARC")
		}
		saved := fx.wantQueued(upstreamIP, good+sampleMessage, "jansen", false, "").data
		got, err := fx.filter.DryRun(fx.t.Context(), policy.DryRunRequest{}, policy.Message{Open: func() io.Reader { return strings.NewReader(saved) }, Size: int64(len(saved))})
		if err != nil || got.Client.Addr.Addr().String() != externalIP {
			t.Errorf("dry run with client %v: %v", got.Client.Addr, err)
		}
	})
}

func TestUpstreamMailIsQuarantinedInsteadOfRejected(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableUpstream(c); enableDNSBL(c); c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.net.handle("clamd:3310", fakeClamd(func(msg string) string {
			if strings.Contains(msg, "EVIL") {
				return "stream: Test.Evil FOUND"
			}
			return "stream: OK"
		}))
		fx.addCustomer("jansen", true)
		fx.addCustomer("smit", false)
		fx.publishDNSBL()
		fx.addListEntry(lists.Entry{Pattern: "203.0.113.66", Final: true})
		fx.addListEntry(lists.Entry{Pattern: upstreamIP, Final: true})
		clean := postfixReceived("203.0.113.1") + sampleMessage
		for _, login := range []mail.Login{"jansen", "smit"} {
			fx.wantQueued(upstreamIP, clean, login, false, "")
			fx.wantQueued(upstreamIP, postfixReceived("203.0.113.66")+sampleMessage, login, true, "block entry for 203.0.113.66")
			c := fx.wantQueued(upstreamIP, postfixReceived(externalIP)+sampleMessage, login, true, externalIP+" is on DNS blocklists")
			if summary, _, _, found := policy.CutSummary(c.copy.PrependHeaders); !found || summary.Verdict != policy.Quarantine || c.copy.QuarantineLimit == 0 || c.copy.Expires <= fx.now() {
				t.Errorf("%s could not release the copy: %+v", login, c.copy)
			}
		}
		c := fx.wantQueued(upstreamIP, clean+"EVIL\r\n", "jansen", true, "virus Test.Evil")
		if summary, _, _, _ := policy.CutSummary(c.copy.PrependHeaders); summary.Category != policy.CategoryVirus {
			t.Errorf("the customer could release a virus: %+v", summary)
		}
		fx.net.handle("clamd:3310", func(net.Conn) {})
		fx.sendExpect(upstreamIP, anna, postfixReceived(externalIP)+sampleMessage, []string{"info@jansen.example"}, "451")
	})
}

func TestUpstreamIsNeitherThrottledNorRejected(t *testing.T) {
	configure := func(c *config.Config) { enableUpstream(c); c.Filter.ConnectionRate, c.Filter.MessageRate = 1, 1 }
	runFixture(t, configure, func(fx *fixture) {
		fx.addCustomer("jansen", true, "greylist=on")
		message := postfixReceived(externalIP) + sampleMessage
		for range 3 {
			fx.wantQueued(upstreamIP, message, "jansen", false, "")
		}
		c := fx.dial(upstreamIP)
		defer c.Close()
		c.readReply()
		c.cmd("EHLO old.example")
		for _, step := range [][2]string{
			{"MAIL FROM:<" + anna + "> SIZE=999999999", "452 4.3.4"},
			{"MAIL FROM:<" + anna + ">", "250"},
			{"RCPT TO:<x@else.example>", "451 4.7.1 <x@else.example>: relay access denied"},
			{"RCPT TO:<info@jansen.example>", "250"},
			{"DATA", "354"},
			{strings.Repeat(postfixReceived(externalIP), 101) + "\r\n.", "451 4.4.6"},
		} {
			if got := c.cmd("%s", step[0]); !strings.HasPrefix(got, step[1]) {
				t.Fatalf("%.40q: got %q, want %q", step[0], got, step[1])
			}
		}
	})
}

func TestUpstreamMailIsNotACustomersSubmission(t *testing.T) {
	configure := func(c *config.Config) { c.Filter.UpstreamMX = []string{jansensServer} }
	runCustomFixture(t, func(fx *fixture) { fx.relay = openRelay{} }, configure, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spoofing=strict")
		fx.sendExpect(jansensServer, "boss@jansen.example", messageFrom("boss@jansen.example"), []string{"x@else.example", "info@jansen.example"}, "451 4.7.1", "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("spoofed mail from an unknown client is in %s", c.queue)
		}
	})
}
