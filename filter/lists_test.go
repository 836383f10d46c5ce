package filter_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// enableDNSBL configures two DNSBLs of weight 1. publishDNSBL adds their records.
func enableDNSBL(c *config.Config) {
	c.Filter.Probe.DNSBL = []probe.DNSBLConfig{{Zone: "one.bl.example", Weight: 1}, {Zone: "two.bl.example", Weight: 1}}
}

func (fx *fixture) publishDNSBL() {
	fx.dns.update(func() {
		for _, zone := range []string{"one.bl.example", "two.bl.example"} {
			fx.dns.a["2.0.0.127."+zone] = netip.MustParseAddr("127.0.0.2")
			fx.dns.a["7.113.0.203."+zone] = netip.MustParseAddr("127.0.0.2")
		}
		fx.dns.a["8.113.0.203.one.bl.example"] = netip.MustParseAddr("127.0.0.2")
		fx.dns.a["9.113.0.203.one.bl.example"] = netip.MustParseAddr("127.255.255.254") // error code for a query through a public resolver
		fx.dns.a["9.113.0.203.two.bl.example"] = netip.MustParseAddr("127.255.255.254")
	})
	time.Sleep(2 * time.Hour) // wait for the DNSBL self-test
}

func TestTwoBlockListsRefuseAndNeitherOneNorSilenceDoes(t *testing.T) {
	runFixture(t, enableDNSBL, func(fx *fixture) {
		fx.addCustomer("smit", false)
		smit := []string{"x@smit.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "250") // the DNSBLs have not passed their self-test yet
		fx.publishDNSBL()
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists: one.bl.example, two.bl.example")
		fx.sendExpect("203.0.113.8", anna, sampleMessage, smit, "250")
		fx.sendExpect("203.0.113.9", anna, sampleMessage, smit, "250")
		if n := fx.counterValue("dnsbl_lookups_total", "error"); n != 2 {
			t.Errorf("%v answers are counted as errors", n)
		}
		time.Sleep(20 * time.Minute) // let cached answers expire
		fx.dns.update(func() { fx.dns.hangs = true })
		start := time.Now()
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "250")
		if d := time.Since(start); d > 5*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		if n := fx.counterValue("dnsbl_lookups_total", "silent"); n == 0 {
			t.Error("unanswered DNSBL queries were not counted")
		}
		fx.dns.update(func() { fx.dns.hangs = false })
	})
}

func TestBlocklistEntries(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addCustomer("smit", false)
		smit := []string{"x@smit.example"}
		fx.addListEntry(lists.Entry{Pattern: "spammer.example", Reason: "ticket 12", Until: fx.now().Add(time.Hour)})
		fx.sendExpect(externalIP, "a@mail.spammer.example", sampleMessage, smit, "550 5.7.1 mail is not accepted from spammer.example")
		if reason := fx.rejected[len(fx.rejected)-1].Reason; reason != "block entry for spammer.example, added by an operator" {
			t.Errorf("the history says %q", reason)
		}
		time.Sleep(time.Hour)
		fx.sendExpect(externalIP, "a@mail.spammer.example", sampleMessage, smit, "250")

		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "203.0.113.0/24"})
		fx.sendExpect(externalIP, anna, sampleMessage, []string{jansen[0], smit[0]}, "550 5.7.1", "250") // the entry applies to one account only
		fx.addListEntry(lists.Entry{Pattern: "203.0.113.7", Final: true})
		if r := fx.send(externalIP, anna, sampleMessage, smit...); !strings.HasPrefix(r, "550 5.7.1") {
			t.Errorf("at MAIL: %s", r)
		}
	})
}

func TestListsFindTheAuthorAfterAMalformedName(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "piet@shop.example"})
		for _, from := range []string{
			`Bakker, Piet <piet@shop.example>`, `Screens 24" and up <piet@shop.example>`, `Piet (sales <piet@shop.example>`, `"Piet <piet@shop.example>`,
			`piet@shop.example, Anna <anna@else.example>`, `piet@shop.example (Anna <anna@else.example>`, `anna@else.example (Piet <piet@shop.example>`,
		} {
			fx.sendExpect(externalIP, anna, "From: "+from+"\r\nSubject: boxes\r\n\r\nHello\r\n", jansen, "550 5.7.1 mail is not accepted from piet@shop.example")
		}
	})
}

// Anyone can forge the address of an allowlisted sender.
func TestAllowlistRequiresVerifiedSender(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableDNSBL(c); c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.net.handle("clamd:3310", fakeClamd(func(text string) string {
			if strings.Contains(text, "EVIL") {
				return "stream: Test.Evil FOUND"
			}
			return "stream: OK"
		}))
		fx.addCustomer("jansen", true, "spam=reject", "spam-score=0.1", "greylist=on")
		fx.addCustomer("smit", false)
		fx.publishDNSBL()
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "friend.example", Allow: true})
		fx.addListEntry(lists.Entry{Account: "smit", Pattern: "friend.example", Allow: true})
		fx.dns.update(func() { fx.dns.txt["friend.example"] = "v=spf1 ip4:203.0.113.7 -all" })
		spam := strings.Replace(sampleMessage, "the ten boxes", "V1AGRA!!! free casino money, click http://203.0.113.1/win now, the ten boxes", 1)

		// With an SPF pass, the allow entry overrides DNSBLs, greylisting and the spam score.
		fx.sendExpect(externalIP, "jan@friend.example", spam, jansen, "250")
		if c := fx.takeOne(); c.queue != spool.AccountQueue("jansen") || strings.Contains(c.data, "X-Spam-Flag") {
			t.Errorf("%s: %s", c.queue, c.data)
		}
		fx.sendExpect(externalIP, "jan@friend.example", sampleMessage, []string{"x@smit.example"}, "250")
		fx.sendExpect(externalIP, "jan@friend.example", "Subject: EVIL\r\n\r\n", jansen, "550 5.7.1 the message contains a virus: Test.Evil")

		// Forwarded mail fails SPF, but DKIM authenticates it.
		fx.dns.update(func() { fx.dns.txt["friend.example"] = "v=spf1 ip4:192.0.2.1 -all" })
		time.Sleep(2 * time.Hour)
		fx.setPolicy("jansen", "greylist=off")
		fx.takeCopies()
		fx.sendExpect(externalIP, "jan@friend.example", fx.signDKIM("friend.example", spam), jansen, "250")
		if c := fx.takeOne(); c.queue != spool.AccountQueue("jansen") || c.decision.Verdict != history.Accept {
			t.Errorf("%+v", c.decision)
		}

		// For a forged sender, the DNSBLs apply again.
		fx.setPolicy("jansen", "spam-score=100")
		fx.sendExpect(externalIP, "jan@friend.example", sampleMessage, jansen, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists")
		fx.sendExpect(externalIP, "jan@friend.example", sampleMessage, []string{"x@smit.example"}, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists")
		if len(fx.takeCopies()) != 0 {
			t.Error("it was stored")
		}
	})
}

// A temporary DNS outage must not cause mail from an allowlisted sender to be rejected.
func TestDNSFailureDefersAllowlistedSender(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spoofing=strict")
		fx.addCustomer("smit", false)
		both := []string{jansen[0], "x@smit.example"}
		for _, login := range []mail.Login{"jansen", "smit"} {
			fx.addListEntry(lists.Entry{Account: login, Pattern: "friend.example", Allow: true})
			fx.addListEntry(lists.Entry{Account: login, Pattern: "203.0.113.0/24"})
		}
		fx.dns.update(func() { fx.dns.txt["friend.example"], fx.dns.hangOn = "v=spf1 ip4:203.0.113.7 -all", "friend.example" })
		for _, to := range both {
			fx.sendExpect(externalIP, "jan@friend.example", sampleMessage, []string{to}, "451 4.7.1 the message cannot be checked now")
		}
		fx.sendExpect(externalIP, anna, sampleMessage, both, "550 5.7.1", "550 5.7.1") // this sender is not allowlisted
		time.Sleep(time.Hour)
		fx.dns.update(func() { fx.dns.hangOn = "" })
		fx.sendExpect(externalIP, "jan@friend.example", sampleMessage, both, "250")

		// The same applies to a spam score that the allow entry would override.
		fx.setPolicy("jansen", "spam=reject", "certain-spam=reject")
		fx.dns.update(func() { fx.dns.txt["friend.example"], fx.dns.hangOn = "v=spf1 ip4:198.51.100.1 -all", "friend.example" })
		time.Sleep(time.Hour)
		fx.sendExpect("198.51.100.1", "jan@friend.example", messageWithScore("14"), jansen, "451 4.7.1 the message cannot be checked now")
		fx.sendExpect("198.51.100.1", anna, messageWithScore("14"), jansen, "550 5.7.1")

		// Other recipients are not delayed until DNS recovers.
		fx.addCustomer("bakker", false)
		friends := []string{jansen[0], "x@bakker.example"}
		fx.sendExpect("198.51.100.1", "jan@friend.example", messageWithScore("14"), friends, "451 4.7.1 the message cannot be checked now")
		fx.sendExpect("198.51.100.1", "jan@friend.example", messageWithScore("14"), friends, "451 4.7.1 mail for <info@jansen.example> cannot be checked now", "250")
		fx.sendExpect("198.51.100.1", "jan@friend.example", messageWithScore("14"), jansen, "451 4.7.1 the message cannot be checked now")
		time.Sleep(time.Hour)
		fx.dns.update(func() { fx.dns.hangOn = "" })
		fx.sendExpect("198.51.100.1", "jan@friend.example", messageWithScore("14"), jansen, "250")
		fx.setPolicy("jansen", "spoofing=strict")

		// The customer's own newsletter, sent by a third party.
		own := fx.signDKIM("jansen.example", "From: info@jansen.example\r\nSubject: news\r\n\r\nx\r\n")
		for dead, want := range map[string]string{"_domainkey": "451 4.7.1", "_dmarc": "250", "": "250"} {
			time.Sleep(time.Hour)
			fx.dns.update(func() { fx.dns.hangOn = dead })
			fx.sendExpect("198.51.100.1", anna, own, jansen, want)
		}
	})
}

// Newsletters are sent by third parties whose envelope address is not displayed. Users list the address in From.
func TestListsMatchFromHeader(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam=reject", "certain-spam=reject")
		fx.dns.txt["sender.example"] = "v=spf1 ip4:203.0.113.7 -all"
		newsletter := func(score, more string) string {
			return "X-Score: " + score + "\r\n" + more + "From: The Shop <News@shop.example>\r\nSubject: new\r\n\r\noffers\r\n"
		}
		const sender = "bounce-17@sender.example"
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "shop.example"})
		fx.sendExpect(externalIP, sender, newsletter("0", ""), jansen, "550 5.7.1 mail is not accepted from shop.example")
		fx.sendExpect(externalIP, "", newsletter("0", ""), jansen, "250") // a DSN responds to the customer's own mail
		fx.takeCopies()

		// A post by a blocked author must not get the recipient unsubscribed from a mailing list.
		fx.sendExpect(externalIP, sender, newsletter("0", "List-Post: <mailto:friends@sender.example>\r\n"), jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Tag || !strings.HasPrefix(c.decision.Reason, "block entry for shop.example") {
			t.Errorf("%+v", c.decision)
		}
		fx.sendExpect(externalIP, sender, newsletter("0", "List-Post: NO\r\n"), jansen, "550 5.7.1 mail is not accepted from shop.example")

		// An entry for the author takes precedence over one for the envelope sender, which sends for many authors.
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "sender.example", Allow: true})
		fx.sendExpect(externalIP, sender, newsletter("0", ""), jansen, "550 5.7.1 mail is not accepted from shop.example")

		// From can be forged, so the allow entry applies only if the author's domain has signed the message.
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "sender.example"})
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "shop.example", Allow: true})
		const other = "bounce-17@other.example"
		fx.sendExpect(externalIP, other, newsletter("14", ""), jansen, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		fx.sendExpect(externalIP, other, fx.signDKIM("shop.example", newsletter("14", "")), jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Accept {
			t.Errorf("%+v", c.decision)
		}
		time.Sleep(24 * time.Hour) // let cached DNS answers expire
		fx.dns.update(func() { fx.dns.hangOn = "_domainkey" })
		fx.sendExpect(externalIP, other, fx.signDKIM("shop.example", newsletter("14", "")), jansen, "451 4.7.1 the message cannot be checked now")
	})
}

// Calendar services reply in the name of colleagues, and contact forms send as the site's owner. Both appear
// spoofed, but an allow entry admits them even with spoofing=strict.
func TestServicesThatWriteInColleaguesNamesCanBeAllowed(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spoofing=strict")
		fx.dns.txt["calendar.example"] = "v=spf1 ip4:203.0.113.7 -all"
		const accepted = "From: \"piet@jansen.example (Calendar)\" <notify@calendar.example>\r\nSender: notify@calendar.example\r\nSubject: Accepted: lunch\r\n\r\nPiet comes.\r\n"
		const form = "From: info@jansen.example\r\nReply-To: visitor@world.example\r\nSubject: a question\r\n\r\nAre you open on Monday?\r\n"
		from := func(want string) {
			t.Helper()
			fx.sendExpect(externalIP, "x-17@bounces.calendar.example", accepted, jansen, want)
			fx.sendExpect("198.51.100.80", "www-data@web7.hosting.example", form, jansen, want)
		}
		from("550 5.7.1 rejected by the recipient's filter as unwanted mail: spoofed sender: claims to be from jansen.example")
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "calendar.example", Allow: true})
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "198.51.100.80", Allow: true})
		fx.dns.update(func() { fx.dns.txt["bounces.calendar.example"] = "v=spf1 ip4:203.0.113.7 -all" })
		time.Sleep(24 * time.Hour)
		from("250")
		for _, c := range fx.takeCopies() {
			if c.decision.Verdict != history.Accept {
				t.Errorf("%+v", c.decision)
			}
		}
	})
}

// An invalid SPF record authenticates nothing, but a DKIM signature still does.
func TestAllowlistAcceptsDKIMDespiteBrokenSPF(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam=reject", "certain-spam=reject")
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "friend.example", Allow: true})
		fx.dns.update(func() { fx.dns.txt["friend.example"] = "v=spf1 ip4:203.0.113.7 nonsense:x -all" })
		fx.sendExpect(externalIP, "jan@friend.example", messageWithScore("14"), jansen, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		fx.sendExpect(externalIP, "jan@friend.example", fx.signDKIM("friend.example", messageWithScore("14")), jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Accept || !strings.Contains(c.data, "spf=permerror") {
			t.Errorf("%+v\n%s", c.decision, c.data)
		}
	})
}
