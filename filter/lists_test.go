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

// listed lets the world have a DNS block list that works, and two clients in it.
func listed(c *config.Config) {
	c.Filter.Probe.DNSBL = []probe.BlockList{{Zone: "one.bl.example", Weight: 1}, {Zone: "two.bl.example", Weight: 1}}
}

func (w *world) blockLists() {
	w.dns.set(func() {
		for _, zone := range []string{"one.bl.example", "two.bl.example"} {
			w.dns.a["2.0.0.127."+zone] = netip.MustParseAddr("127.0.0.2")
			w.dns.a["7.113.0.203."+zone] = netip.MustParseAddr("127.0.0.2")
		}
		w.dns.a["8.113.0.203.one.bl.example"] = netip.MustParseAddr("127.0.0.2")
		w.dns.a["9.113.0.203.one.bl.example"] = netip.MustParseAddr("127.255.255.254") // "you ask through a public resolver"
		w.dns.a["9.113.0.203.two.bl.example"] = netip.MustParseAddr("127.255.255.254")
	})
	time.Sleep(2 * time.Hour) // the lists have been tested
}

func TestTwoBlockListsRefuseAndNeitherOneNorSilenceDoes(t *testing.T) {
	tell(t, listed, func(w *world) {
		w.customer("smit", false)
		smit := []string{"x@smit.example"}
		w.sends(stranger, anna, letter, smit, "250") // the lists have not passed their test yet
		w.blockLists()
		w.sends(stranger, anna, letter, smit, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists: one.bl.example, two.bl.example")
		w.sends("203.0.113.8", anna, letter, smit, "250")
		w.sends("203.0.113.9", anna, letter, smit, "250")
		if n := w.counted("dnsbl_answers_total", "error"); n != 2 {
			t.Errorf("%v answers are counted as errors", n)
		}
		time.Sleep(20 * time.Minute) // answers are remembered for a while
		w.dns.set(func() { w.dns.hangs = true })
		began := time.Now()
		w.sends(stranger, anna, letter, smit, "250")
		if d := time.Since(began); d > 5*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		if n := w.counted("dnsbl_answers_total", "silent"); n == 0 {
			t.Error("nobody hears that the lists are silent")
		}
		w.dns.set(func() { w.dns.hangs = false })
	})
}

func TestWhomSomebodyBlocks(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true)
		w.customer("smit", false)
		smit := []string{"x@smit.example"}
		w.list(lists.Entry{Whom: "spammer.example", Reason: "ticket 12", Until: w.now().Add(time.Hour)})
		w.sends(stranger, "a@mail.spammer.example", letter, smit, "550 5.7.1 mail is not accepted from spammer.example")
		if why := w.refused[len(w.refused)-1].Reason; why != "block entry for spammer.example, added by an operator: ticket 12" {
			t.Errorf("the history says %q", why)
		}
		time.Sleep(time.Hour)
		w.sends(stranger, "a@mail.spammer.example", letter, smit, "250")

		w.list(lists.Entry{Account: "jansen", Whom: "203.0.113.0/24"})
		w.sends(stranger, anna, letter, []string{jansen[0], smit[0]}, "550 5.7.1", "250") // one customer's wish
		w.list(lists.Entry{Whom: "203.0.113.7", Final: true})
		if r := w.send(stranger, anna, letter, smit...); !strings.HasPrefix(r, "550 5.7.1") {
			t.Errorf("at MAIL: %s", r)
		}
	})
}

// Anybody can write the address of a customer's friend.
func TestAnAllowedSenderPassesOnlyIfItIsHim(t *testing.T) {
	tell(t, func(c *config.Config) { listed(c); c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
		w.net.plays("clamd:3310", clamd(func(text string) string {
			if strings.Contains(text, "EVIL") {
				return "stream: Test.Evil FOUND"
			}
			return "stream: OK"
		}))
		w.customer("jansen", true, "spam=reject", "spam-score=0.1", "greylist=on")
		w.customer("smit", false)
		w.blockLists()
		w.list(lists.Entry{Account: "jansen", Whom: "friend.example", Allow: true})
		w.list(lists.Entry{Account: "smit", Whom: "friend.example", Allow: true})
		w.dns.set(func() { w.dns.txt["friend.example"] = "v=spf1 ip4:203.0.113.7 -all" })
		spam := strings.Replace(letter, "the ten boxes", "V1AGRA!!! free casino money, click http://203.0.113.1/win now, the ten boxes", 1)

		// From where his domain says, on block lists, unknown, and it looks like spam: all the same.
		w.sends(stranger, "jan@friend.example", spam, jansen, "250")
		if c := w.one(); c.queue != spool.AccountQueue("jansen") || strings.Contains(c.text, "X-Spam-Flag") {
			t.Errorf("%s: %s", c.queue, c.text)
		}
		w.sends(stranger, "jan@friend.example", letter, []string{"x@smit.example"}, "250")
		w.sends(stranger, "jan@friend.example", "Subject: EVIL\r\n\r\n", jansen, "550 5.7.1 the message contains a virus: Test.Evil")

		// By a forwarder, from elsewhere: his domain has signed it.
		w.dns.set(func() { w.dns.txt["friend.example"] = "v=spf1 ip4:192.0.2.1 -all" })
		time.Sleep(2 * time.Hour)
		w.wants("jansen", "greylist=off")
		w.came()
		w.sends(stranger, "jan@friend.example", w.signed("friend.example", spam), jansen, "250")
		if c := w.one(); c.queue != spool.AccountQueue("jansen") || c.part.Verdict != history.Accept {
			t.Errorf("%+v", c.part)
		}

		// Somebody else with his address: the block lists count again.
		w.wants("jansen", "spam-score=100")
		w.sends(stranger, "jan@friend.example", letter, jansen, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists")
		w.sends(stranger, "jan@friend.example", letter, []string{"x@smit.example"}, "550 5.7.1 IP address 203.0.113.7 is on DNS blocklists")
		if len(w.came()) != 0 {
			t.Error("it was stored")
		}
	})
}

// Else the mail of whom a customer allows would be refused because a name server had a bad hour.
func TestNobodyIsRefusedForGoodWhileDNSMayStillProveHim(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spoofing=strict")
		w.customer("smit", false)
		both := []string{jansen[0], "x@smit.example"}
		for _, login := range []mail.Login{"jansen", "smit"} {
			w.list(lists.Entry{Account: login, Whom: "friend.example", Allow: true})
			w.list(lists.Entry{Account: login, Whom: "203.0.113.0/24"})
		}
		w.dns.set(func() { w.dns.txt["friend.example"], w.dns.dead = "v=spf1 ip4:203.0.113.7 -all", "friend.example" })
		for _, to := range both {
			w.sends(stranger, "jan@friend.example", letter, []string{to}, "451 4.7.1 the message cannot be checked now")
		}
		w.sends(stranger, anna, letter, both, "550 5.7.1", "550 5.7.1") // of him nobody wants anything
		time.Sleep(time.Hour)
		w.dns.set(func() { w.dns.dead = "" })
		w.sends(stranger, "jan@friend.example", letter, both, "250")

		// Nor for his words, which would not matter.
		w.wants("jansen", "spam=reject", "certain-spam=reject")
		w.dns.set(func() { w.dns.txt["friend.example"], w.dns.dead = "v=spf1 ip4:198.51.100.1 -all", "friend.example" })
		time.Sleep(time.Hour)
		w.sends("198.51.100.1", "jan@friend.example", scoring("14"), jansen, "451 4.7.1 the message cannot be checked now")
		w.sends("198.51.100.1", anna, scoring("14"), jansen, "550 5.7.1")

		// The others do not wait until DNS answers.
		w.customer("bakker", false)
		friends := []string{jansen[0], "x@bakker.example"}
		w.sends("198.51.100.1", "jan@friend.example", scoring("14"), friends, "451 4.7.1 the message cannot be checked now")
		w.sends("198.51.100.1", "jan@friend.example", scoring("14"), friends, "451 4.7.1 mail for <info@jansen.example> cannot be checked now", "250")
		w.sends("198.51.100.1", "jan@friend.example", scoring("14"), jansen, "451 4.7.1 the message cannot be checked now")
		time.Sleep(time.Hour)
		w.dns.set(func() { w.dns.dead = "" })
		w.sends("198.51.100.1", "jan@friend.example", scoring("14"), jansen, "250")
		w.wants("jansen", "spoofing=strict")

		// His own newsletter, which somebody else sends for him.
		own := w.signed("jansen.example", "From: info@jansen.example\r\nSubject: news\r\n\r\nx\r\n")
		for dead, want := range map[string]string{"_domainkey": "451 4.7.1", "_dmarc": "250", "": "250"} {
			time.Sleep(time.Hour)
			w.dns.set(func() { w.dns.dead = dead })
			w.sends("198.51.100.1", anna, own, jansen, want)
		}
	})
}

// Shops have their newsletters sent by others, whose address nobody sees. People list whom they see.
func TestWhoIsListedIsTheAuthorThatPeopleSee(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spam=reject", "certain-spam=reject")
		w.dns.txt["sender.example"] = "v=spf1 ip4:203.0.113.7 -all"
		news := func(score, more string) string {
			return "X-Score: " + score + "\r\n" + more + "From: The Shop <News@shop.example>\r\nSubject: new\r\n\r\noffers\r\n"
		}
		const sender = "bounce-17@sender.example"
		w.list(lists.Entry{Account: "jansen", Whom: "shop.example"})
		w.sends(stranger, sender, news("0", ""), jansen, "550 5.7.1 mail is not accepted from shop.example")
		w.sends(stranger, "", news("0", ""), jansen, "250") // it answers mail of his
		w.came()

		// What one of many writes on a mailing list must not cost him the list.
		w.sends(stranger, sender, news("0", "List-Post: <mailto:friends@sender.example>\r\n"), jansen, "250")
		if c := w.one(); c.part.Verdict != history.Tag || !strings.HasPrefix(c.part.Reason, "block entry for shop.example") {
			t.Errorf("%+v", c.part)
		}
		w.sends(stranger, sender, news("0", "List-Post: NO\r\n"), jansen, "550 5.7.1 mail is not accepted from shop.example")

		// The author is nearer than the sender, who sends for many.
		w.list(lists.Entry{Account: "jansen", Whom: "sender.example", Allow: true})
		w.sends(stranger, sender, news("0", ""), jansen, "550 5.7.1 mail is not accepted from shop.example")

		// Anybody can write his name: he is let in if his domain has signed.
		w.list(lists.Entry{Account: "jansen", Whom: "sender.example"})
		w.list(lists.Entry{Account: "jansen", Whom: "shop.example", Allow: true})
		const other = "bounce-17@other.example"
		w.sends(stranger, other, news("14", ""), jansen, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		w.sends(stranger, other, w.signed("shop.example", news("14", "")), jansen, "250")
		if c := w.one(); c.part.Verdict != history.Accept {
			t.Errorf("%+v", c.part)
		}
		time.Sleep(24 * time.Hour) // answers of DNS are remembered
		w.dns.set(func() { w.dns.dead = "_domainkey" })
		w.sends(stranger, other, w.signed("shop.example", news("14", "")), jansen, "451 4.7.1 the message cannot be checked now")
	})
}

// Calendars answer invitations in the names of colleagues, and a web site sends what its visitors write as if its
// owner had written it. Both look forged; they get through when he allows them, however strict he is.
func TestServicesThatWriteInColleaguesNamesCanBeAllowed(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spoofing=strict")
		w.dns.txt["calendar.example"] = "v=spf1 ip4:203.0.113.7 -all"
		const accepted = "From: \"piet@jansen.example (Calendar)\" <notify@calendar.example>\r\nSender: notify@calendar.example\r\nSubject: Accepted: lunch\r\n\r\nPiet comes.\r\n"
		const form = "From: info@jansen.example\r\nReply-To: visitor@world.example\r\nSubject: a question\r\n\r\nAre you open on Monday?\r\n"
		from := func(want string) {
			t.Helper()
			w.sends(stranger, "x-17@bounces.calendar.example", accepted, jansen, want)
			w.sends("198.51.100.80", "www-data@web7.hosting.example", form, jansen, want)
		}
		from("550 5.7.1 rejected by the recipient's filter as unwanted mail: spoofed sender: claims to be from jansen.example")
		w.list(lists.Entry{Account: "jansen", Whom: "calendar.example", Allow: true})
		w.list(lists.Entry{Account: "jansen", Whom: "198.51.100.80", Allow: true})
		w.dns.set(func() { w.dns.txt["bounces.calendar.example"] = "v=spf1 ip4:203.0.113.7 -all" })
		time.Sleep(24 * time.Hour)
		from("250")
		for _, c := range w.came() {
			if c.part.Verdict != history.Accept {
				t.Errorf("%+v", c.part)
			}
		}
	})
}

// An SPF record with a mistake in it counts for nothing. His signature still tells that it is him.
func TestAFriendWithABrokenSPFRecordIsKnownByHisSignature(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spam=reject", "certain-spam=reject")
		w.list(lists.Entry{Account: "jansen", Whom: "friend.example", Allow: true})
		w.dns.set(func() { w.dns.txt["friend.example"] = "v=spf1 ip4:203.0.113.7 nonsense:x -all" })
		w.sends(stranger, "jan@friend.example", scoring("14"), jansen, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		w.sends(stranger, "jan@friend.example", w.signed("friend.example", scoring("14")), jansen, "250")
		if c := w.one(); c.part.Verdict != history.Accept || !strings.Contains(c.text, "spf=permerror") {
			t.Errorf("%+v\n%s", c.part, c.text)
		}
	})
}
