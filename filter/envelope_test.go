package filter_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/node/config"
)

var jansen = []string{"info@jansen.example"}

func TestGreylistingDelaysUnknownServer(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "greylist=on")
		fx.addCustomer("devries", true, "greylist=on")
		fx.addCustomer("smit", false)
		fx.dns.txt["pool.example"] = "v=spf1 ip4:198.51.100.0/24 ip4:203.0.113.0/24 -all"

		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "452 4.7.1")
		if len(fx.rejected) != 1 || fx.rejected[0].Login != "jansen" || fx.rejected[0].To[0] != "info@jansen.example" {
			t.Errorf("the attempt does not appear in the history: %+v", fx.rejected)
		}
		time.Sleep(4 * time.Minute)
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "452 4.7.1")
		time.Sleep(time.Minute)
		fx.sendExpect("203.0.113.99", anna, sampleMessage, jansen, "250") // in the same /24

		// Large senders retry from other networks, so they are identified by their SPF domain.
		fx.sendExpect("198.51.100.1", "a@pool.example", sampleMessage, jansen, "452 4.7.1")
		time.Sleep(5 * time.Minute)
		fx.sendExpect("203.0.113.200", "b@pool.example", sampleMessage, jansen, "250")
		// no delay for other accounts, which matters for short-lived login codes
		fx.sendExpect("198.51.100.3", "c@pool.example", sampleMessage, []string{"x@devries.example"}, "250")

		fx.dns.update(func() { fx.dns.hangOn = "pool.example" })
		time.Sleep(time.Hour)
		fx.sendExpect("198.51.100.4", "d@pool.example", sampleMessage, jansen, "250") // a known domain passes even if the SPF lookup fails
		fx.dns.update(func() { fx.dns.hangOn = "" })

		// Greylisting skips DSNs, postmaster and abuse, and accounts with filtering or greylisting off.
		fx.sendExpect("192.0.2.77", "", sampleMessage, jansen, "250")
		fx.sendExpect("192.0.2.77", anna, sampleMessage, []string{"Postmaster@jansen.example", "abuse@jansen.example"}, "250")
		fx.sendExpect("192.0.2.77", anna, sampleMessage, []string{"x@smit.example"}, "250")
		fx.sendExpect("10.1.2.3", anna, sampleMessage, jansen, "250") // trusted network
		fx.sendExpect("192.0.2.77", anna, sampleMessage, jansen, "452 4.7.1")
		fx.setPolicy("jansen", "greylist=off")
		fx.sendExpect("192.0.2.77", anna, sampleMessage, jansen, "250")
	})
}

func TestUnknownRecipientIsRecheckedAfterEightHours(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		srv := &customerServer{users: map[string]bool{"info": true, "postmaster": true}, rejectReply: "550 5.1.1 User unknown at exch01.jansen.local"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		piet := []string{"piet@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250") // the customer is offline, so there is no callout
		fx.setOnline("jansen")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: User unknown at ...")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{piet[0], jansen[0]}, "550 5.1.1", "250")
		srv.update(func() { srv.users["piet"] = true }) // the mailbox has been created
		rcptCount := srv.rcptCount
		time.Sleep(7 * time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
		if srv.rcptCount != rcptCount {
			t.Errorf("it was asked %d times too often", srv.rcptCount-rcptCount)
		}
		time.Sleep(time.Hour + time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"abuse@jansen.example"}, "250") // never verified
	})
}

// Users give each shop its own subaddress, such as info+shop, which is not on the recipient list.
func TestAListedAddressHasItsTagsToo(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true, "recipients=listed")
		fx.apply(func(tx kv.Tx) error {
			_, err := learned.ChangeRecipients{Domain: "jansen.example", Add: []string{"info", "a+b"}, By: "an operator"}.Apply(tx, fx.now(), "jansen")
			return err
		})
		for to, want := range map[string]string{"info": "250", "Info+Shop": "250", "info+shop+1": "250", "a+b+c": "250", "a+c": "550", "+info": "550", "shop+info": "550", "information": "550"} {
			fx.sendExpect(externalIP, anna, sampleMessage, []string{to + "@jansen.example"}, want)
		}
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"piet@jansen.example"}, "550 5.1.1 <piet@jansen.example>: user unknown: not on the recipient list for jansen.example")
		// If the customer's server rejects the subaddress during a push, later mail for it is rejected.
		fx.filter.RecordPush("jansen", "info+shop@jansen.example", mail.Reply{Code: 550, Text: "User unknown"})
		time.Sleep(2 * time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"info+shop@jansen.example"}, "550 5.1.1 <info+shop@jansen.example>: user unknown on the recipient's server, which said: User unknown")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
	})
}

// After a route change, cached rejections from the old server must not block the new server's users for hours.
func TestWhatTheOldServerDidNotKnowIsAskedOfTheNewOne(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		before, after := &customerServer{users: map[string]bool{"info": true, "postmaster": true}, rejectReply: "550 5.1.1 who?"}, &customerServer{users: map[string]bool{"info": true, "piet": true, "postmaster": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", before.serve)
		fx.net.handle("192.0.2.11:25", after.serve)
		piet, nobody := []string{"piet@jansen.example"}, []string{"nobody@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server")
		time.Sleep(time.Minute)
		fx.apply(func(tx kv.Tx) error {
			a := directory.Account{Login: "jansen", Filtered: true, Route: nexthop.Route{Host: "192.0.2.11"}}
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
			return err
		})
		time.Sleep(time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, nobody, "550 5.1.1")
	})
}

// A freshly installed server has a postmaster but no other users yet.
func TestANewServerWithoutUsersCausesNoRejections(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"postmaster": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		piet := []string{"piet@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		time.Sleep(time.Hour)
		fx.filter.RecordPush("jansen", "postmaster@jansen.example", mail.Reply{Code: 250}) // proves nothing about other users
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"postmaster@jansen.example"}, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		srv.update(func() { srv.users["info"] = true })
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.filter.RecordPush("jansen", "info@jansen.example", mail.Reply{Code: 250})
		time.Sleep(time.Minute)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
	})
}

// The server is reinstalled at the same address, so the route does not change.
func TestANewServerAtTheOldAddressCausesNoRejections(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"postmaster": true, "info": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		time.Sleep(48 * time.Hour)
		fx.setOnline("jansen")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"typo@jansen.example"}, "550 5.1.1")
		time.Sleep(time.Hour)
		srv.update(func() { delete(srv.users, "info") })
		piet := []string{"piet@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		time.Sleep(time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		srv.update(func() { srv.users["info"] = true })
		fx.filter.RecordPush("jansen", "info@jansen.example", mail.Reply{Code: 250})
		time.Sleep(time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
		time.Sleep(48 * time.Hour) // a second reinstallation
		fx.setOnline("jansen")
		srv.update(func() { delete(srv.users, "info") })
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
	})
}

// The node that makes the callout has never verified any of the old server's users itself.
func TestANewServerAtTheOldAddressIsKnownByWhatIsRemembered(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"postmaster": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		time.Sleep(48 * time.Hour)
		fx.setOnline("jansen")
		for i := range 210 { // unknown recipients that sort before info
			fx.filter.RecordPush("jansen", mail.Address(fmt.Sprintf("a%d@jansen.example", i)), mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "User unknown"})
		}
		fx.filter.RecordPush("jansen", "info@jansen.example", mail.Reply{Code: 250})
		time.Sleep(5 * time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"piet@jansen.example"}, "250")
	})
}

func TestSlowCalloutContinuesInBackground(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"info": true}, delay: 4 * time.Second, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		start := time.Now()
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "450 4.7.1")
		if d := time.Since(start); d != 5*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		time.Sleep(time.Minute)
		start = time.Now()
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if d := time.Since(start); d != 0 {
			t.Errorf("the answer was not remembered: %s", d)
		}
	})
}

func TestUnreachableServerCausesNoRefusalsUnlessConfigured(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.setPolicy("jansen", "recipients=required")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "450 4.7.1")
	})
}

func TestHarvestDefenseStillAcceptsKnownRecipients(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"}; c.SMTPD.MaxRejected = 1000 }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"info": true, "sales": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		fx.sendExpect("198.51.100.1", anna, sampleMessage, jansen, "250")
		c := fx.dial(externalIP)
		defer c.Close()
		c.readReply()
		c.cmd("EHLO harvester.example")
		c.cmd("MAIL FROM:<x@world.example>")
		for i := range 40 {
			want := "550 5.1.1"
			if i >= 10 {
				want = "450 4.7.1"
			}
			if r := c.cmd("RCPT TO:<name%d@jansen.example>", i); r[:9] != want {
				t.Fatalf("name %d: %s", i, r)
			}
		}
		if r := c.cmd("RCPT TO:<sales@jansen.example>"); r[:9] != "450 4.7.1" {
			t.Errorf("the sender learns that sales exists: %s", r)
		}
		if r := c.cmd("RCPT TO:<info@jansen.example>"); r[:3] != "250" {
			t.Errorf("a known recipient: %s", r)
		}
		fx.sendExpect("198.51.100.1", anna, sampleMessage, []string{"sales@jansen.example"}, "250") // another network

		// Many networks try a few addresses each. Legitimate mail to an unverified recipient is deferred, then
		// accepted.
		for i := range 60 {
			fx.send(fmt.Sprintf("198.18.%d.1", i), anna, sampleMessage, fmt.Sprintf("other%d@jansen.example", i))
			time.Sleep(5 * time.Second)
		}
		srv.update(func() { srv.users["piet"] = true })
		fx.sendExpect("192.0.2.1", anna, sampleMessage, []string{"piet@jansen.example"}, "450 4.7.1")
		time.Sleep(5 * time.Minute)
		fx.sendExpect("192.0.2.1", anna, sampleMessage, []string{"piet@jansen.example"}, "250")
		time.Sleep(3 * time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"nobody@jansen.example"}, "550 5.1.1")
	})
}

func TestRateLimitsSkipTrustedClients(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.ConnectionRate, c.Filter.MessageRate = 5, 3 }, func(fx *fixture) {
		fx.addCustomer("smit", false)
		smit := []string{"x@smit.example"}
		for range 3 {
			fx.sendExpect(externalIP, anna, sampleMessage, smit, "250")
		}
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "450 4.7.1")
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "450 4.7.1")
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "421 4.7.0")
		for range 10 {
			fx.sendExpect("10.0.0.1", anna, sampleMessage, smit, "250")
		}
		time.Sleep(time.Minute)
		fx.sendExpect(externalIP, anna, sampleMessage, smit, "250")
		if n := fx.counterValue("filter_refused_total", "messages"); n != 2 {
			t.Errorf("%v messages are counted", n)
		}
	})
}

// A legitimate sender in the same network as a harvester eventually gets through.
func TestTheNeighbourOfAHarvesterGetsThrough(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"}; c.SMTPD.MaxRejected = 1000 }, func(fx *fixture) {
		for _, login := range []mail.Login{"jansen", "devries", "smit", "bakker"} {
			fx.addCustomer(login, true)
		}
		srv := &customerServer{users: map[string]bool{"info": true, "piet": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		fx.setOnline("jansen")
		fx.setOnline("bakker")
		harvest := func(client string) {
			for i := range 20 {
				fx.send(client, "x@spammer.example", sampleMessage, fmt.Sprintf("name%d@jansen.example", i))
			}
		}
		harvest("10.0.0.1")
		// a trusted network is never treated as a harvester
		fx.sendExpect("10.0.0.2", anna, sampleMessage, []string{"piet@jansen.example"}, "250")

		pending := map[string]bool{"piet@bakker.example": true, "piet@devries.example": true} // one customer online, one offline
		for try := 0; try < 16 && len(pending) > 0; try++ {
			harvest(externalIP)
			for to := range pending {
				if r := fx.send("203.0.113.8", anna, sampleMessage, to); strings.HasPrefix(r, "250") {
					delete(pending, to)
				}
			}
			time.Sleep(30 * time.Minute)
		}
		if len(pending) > 0 {
			t.Errorf("for eight hours nothing came through for %v", pending)
		}

		// That also holds if the customer's server gives no definite answer.
		fx.addCustomer("kok", true)
		fx.setOnline("kok")
		srv.update(func() { srv.rejectReply, srv.users = "450 4.3.0 Try again later", nil })
		for try, accepted := 0, false; !accepted; try++ {
			harvest(externalIP)
			if accepted = strings.HasPrefix(fx.send("203.0.113.8", anna, sampleMessage, "klaas@kok.example"), "250"); try == 16 {
				t.Fatal("for eight hours nothing came through for a server that is busy")
			}
			time.Sleep(30 * time.Minute)
		}

		srv.update(func() { srv.rejectReply = "250 Ok" }) // a catch-all server reveals nothing to a harvester
		fx.setOnline("smit")
		fx.sendExpect("198.51.100.1", anna, sampleMessage, []string{"x@smit.example"}, "250")
		harvest(externalIP)
		for i := range 10 {
			fx.sendExpect(externalIP, anna, sampleMessage, []string{fmt.Sprintf("name%d@smit.example", i)}, "250")
		}
	})
}

func TestWhenReachableVerifiesOnlyWhileTheServerAnswers(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Probe.Callouts.PerMinute = 4 }, func(fx *fixture) {
		fx.addCustomer("jansen", true, "recipients=when-reachable", "greylist=off")
		nobody := []string{"nobody@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, nobody, "250") // connection refused

		time.Sleep(5 * time.Minute)
		fx.net.handle("192.0.2.10:25", func(c net.Conn) { io.Copy(io.Discard, c) })
		for i := range 10 { // more than the budget
			fx.sendExpect(externalIP, anna, sampleMessage, []string{fmt.Sprintf("user%d@jansen.example", i)}, "250")
		}

		time.Sleep(5 * time.Minute)
		srv := &customerServer{users: map[string]bool{"info": true, "postmaster": true}, rejectReply: "550 5.1.1 User unknown"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, nobody, "550 5.1.1")
	})
}
