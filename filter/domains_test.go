package filter_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool/history"
)

func TestListedDomainsAreScored(t *testing.T) {
	const key = "abcdefghij0123456789abcdef"
	const zone = key + ".dbl.dq.spamhaus.net"
	runCustomFixture(t, func(fx *fixture) {
		for name, code := range map[string]string{"dbltest.com": "2", "bad.example": "4", "jansen.example": "2", "hacked.example": "102"} {
			fx.dns.a[name+"."+zone] = netip.MustParseAddr("127.0.1." + code)
		}
	}, func(c *config.Config) {
		c.Filter.Probe.Domains = []probe.DomainListConfig{{Zone: zone, Score: 50}}
	}, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam=tag", "certain-spam=tag")
		const link = "http://www.bad.example/x\r\n"
		var padding strings.Builder
		for i := range 600 {
			fmt.Fprintf(&padding, "http://harmless%d.example/\r\n", i)
		}
		for _, c := range []struct {
			name      string
			from      mail.Address
			to, data  string
			wantPlace string // empty if no listing may count
		}{
			{"link", anna, jansen[0], sampleMessage + link, "a link"},
			{"link after padding", anna, jansen[0], sampleMessage + padding.String() + link, "a link"},
			{"envelope", "x@mail.bad.example", jansen[0], sampleMessage, "the envelope sender"},
			{"Reply-To", anna, jansen[0], "Reply-To: x@bad.example\r\n" + sampleMessage, "Reply-To"},
			{"DKIM", anna, jansen[0], fx.signDKIM("bad.example", sampleMessage), "the DKIM signature"},
			{"null sender", "", jansen[0], sampleMessage + link, "a link"},
			{"bounce", "", jansen[0], sampleMessage + "Received: from a by b\r\nTo: x@world.example\r\nSubject: x\r\n\r\n" + link, ""},
			{"complaint", anna, "abuse@jansen.example", sampleMessage + link, ""},
			{"own domain", anna, jansen[0], sampleMessage + "www.jansen.example\r\n", ""},
			{"mail from an abused site", "x@hacked.example", jansen[0], sampleMessage, ""},
		} {
			fx.sendExpect(externalIP, c.from, c.data, []string{c.to}, "250")
			got, want := fx.takeOne(), "listed domain: bad.example in "+c.wantPlace+" is on dbl.dq.spamhaus.net as phishing (50.0)"
			if reason := got.decision.Reason; c.wantPlace == "" && strings.Contains(reason, "listed domain") || c.wantPlace != "" && !strings.Contains(reason, want) {
				t.Errorf("%s: %+v", c.name, got.decision)
			}
			if strings.Contains(got.data+fx.log.text(), key) {
				t.Errorf("%s: the key is revealed", c.name)
			}
		}
	})
}

func TestListedHostsAreScored(t *testing.T) {
	const zone = "dbl.spamhaus.org"
	runCustomFixture(t, func(fx *fixture) {
		for _, name := range []string{"dbltest.com", "shop.bakery.example", "u7f3a9c2e5b8d1f04.bakery.example", "a.b.c.bakery.example"} {
			fx.dns.a[name+"."+zone] = netip.MustParseAddr("127.0.1.104")
		}
	}, func(c *config.Config) {
		c.Filter.Probe.Domains = []probe.DomainListConfig{{Zone: zone, Score: 50}}
	}, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam=tag", "certain-spam=tag")
		for body, listed := range map[string]bool{
			`<a href="https://Shop.bakery.example:8443/a">x</a>`:                          true,
			`<a href="https://go.example/?to=https%3A%2F%2Fshop.bakery.example%2F">x</a>`: true,
			`<a href="https://u7f3a9c2e5b8d1f04.shop.bakery.example/">x</a>`:              true,
			`<a href="https://www.bakery.example/">x</a>`:                                 false,
			`<a href="https://u7f3a9c2e5b8d1f04.bakery.example/">x</a>`:                   false,
			`<a href="https://a.b.c.bakery.example/">x</a>`:                               false,
			`<img src="https://shop.bakery.example/">`:                                    false,
		} {
			fx.sendExpect(externalIP, anna, "From: anna@world.example\r\nSubject: Bread\r\nContent-Type: text/html\r\n\r\n"+body+"\r\n", jansen, "250")
			reason := fx.takeOne().markedReason
			if strings.Contains(reason, "listed domain") != listed || listed && !strings.Contains(reason, "<|shop.bakery.example|> in a link") {
				t.Errorf("%s: %s", body, reason)
			}
		}
	})
}

func TestRspamdAllowlistOverridesClassifier(t *testing.T) {
	const spam = "From: anna@world.example\r\nSubject: VIAGRA CHEAP!!! WIN $$$ NOW\r\n\r\n" +
		"Buy cheap viagra pills online now, click here http://pills.example, lottery winner casino bonus!!!\r\n"
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		for _, allowlisted := range []bool{false, true} {
			fx.net.handle("rspamd:11333", func(c net.Conn) {
				if req, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
					io.Copy(io.Discard, req.Body)
					fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"+`{"action":"no action","score":0,"is_skipped":%t}`, allowlisted)
				}
			})
			fx.sendExpect(externalIP, anna, spam, jansen, "250")
			if d := fx.takeOne().decision; (d.Verdict == history.Accept) != allowlisted {
				t.Errorf("inbound, allowlisted %t: %+v", allowlisted, d)
			}
			if r := fx.scanOutbound(spam); (r.Verdict == policy.Accept) != allowlisted {
				t.Errorf("outbound, allowlisted %t: %+v", allowlisted, r)
			}
		}
	})
}
