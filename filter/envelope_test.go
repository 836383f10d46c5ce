package filter_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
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
		fx.sendExpect("203.0.113.99", anna, sampleMessage, jansen, "250") // of the same /24

		// Large senders try again from anywhere: SPF says that they are one.
		fx.sendExpect("198.51.100.1", "a@pool.example", sampleMessage, jansen, "452 4.7.1")
		time.Sleep(5 * time.Minute)
		fx.sendExpect("203.0.113.200", "b@pool.example", sampleMessage, jansen, "250")
		fx.sendExpect("198.51.100.3", "c@pool.example", sampleMessage, []string{"x@devries.example"}, "250") // a code that soon expires

		fx.dns.update(func() { fx.dns.hangOn = "pool.example" })
		time.Sleep(time.Hour)
		fx.sendExpect("198.51.100.4", "d@pool.example", sampleMessage, jansen, "250") // known, though DNS does not say now who it is
		fx.dns.update(func() { fx.dns.hangOn = "" })

		// Who waits for nobody: notifications, complaints, customers without the filter or the wish.
		fx.sendExpect("192.0.2.77", "", sampleMessage, jansen, "250")
		fx.sendExpect("192.0.2.77", anna, sampleMessage, []string{"Postmaster@jansen.example", "abuse@jansen.example"}, "250")
		fx.sendExpect("192.0.2.77", anna, sampleMessage, []string{"x@smit.example"}, "250")
		fx.sendExpect("10.1.2.3", anna, sampleMessage, jansen, "250") // one of our own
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
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250") // his server is offline: nobody asks it
		fx.setOnline("jansen")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: User unknown at ...")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{piet[0], jansen[0]}, "550 5.1.1", "250")
		srv.update(func() { srv.users["piet"] = true }) // he has got his mailbox now
		rcptCount := srv.rcptCount
		time.Sleep(7 * time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
		if srv.rcptCount != rcptCount {
			t.Errorf("it was asked %d times too often", srv.rcptCount-rcptCount)
		}
		time.Sleep(time.Hour + time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"abuse@jansen.example"}, "250") // whatever his server says
	})
}

// People give each shop an address of its own, info+shop, and no list has these.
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
		// If his server delivers no such mail, the next sender hears of it.
		fx.filter.RecordPush("jansen", "info+shop@jansen.example", mail.Reply{Code: 550, Text: "User unknown"})
		time.Sleep(2 * time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"info+shop@jansen.example"}, "550 5.1.1 <info+shop@jansen.example>: user unknown on the recipient's server, which said: User unknown")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
	})
}

// "Our server has moved." The old one knew less people, and what it said must not keep their mail out for hours.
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
			a := directory.Account{Login: "jansen", Filtered: true, Route: directory.Route{Host: "192.0.2.11"}}
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
			return err
		})
		time.Sleep(time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, nobody, "550 5.1.1")
	})
}

// The new one knows its postmaster, as all do when they are installed, and none of his people yet.
func TestANewServerWithoutUsersHasNobodyRefused(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"postmaster": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		piet := []string{"piet@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
		time.Sleep(time.Hour)
		fx.filter.RecordPush("jansen", "postmaster@jansen.example", mail.Reply{Code: 250}) // says nothing of the others
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"postmaster@jansen.example"}, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		srv.update(func() { srv.users["info"] = true })
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
	})
}

// It stands where the old one stood, so nobody has set another route.
func TestANewServerAtTheOldAddressHasNobodyRefused(t *testing.T) {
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
		time.Sleep(time.Hour)
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "550 5.1.1")
		time.Sleep(48 * time.Hour) // and once more
		fx.setOnline("jansen")
		srv.update(func() { delete(srv.users, "info") })
		fx.sendExpect(externalIP, anna, sampleMessage, piet, "250")
	})
}

// The node that asks has never heard of the old server's users itself.
func TestANewServerAtTheOldAddressIsKnownByWhatIsRemembered(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.setOnline("jansen")
		srv := &customerServer{users: map[string]bool{"postmaster": true}, rejectReply: "550 5.1.1 who?"}
		fx.net.handle("192.0.2.10:25", srv.serve)
		time.Sleep(48 * time.Hour)
		fx.setOnline("jansen")
		for i := range 210 { // spam for made-up names stands before him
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

func TestAServerThatDoesNotAnswerRefusesNobodyUnlessItsOwnerWantsThat(t *testing.T) {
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

		// Many networks try a few names each. Who writes to somebody new there waits, and gets through.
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

// A network has many owners: whoever shares one with somebody who tries names still gets through.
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
		fx.sendExpect("10.0.0.2", anna, sampleMessage, []string{"piet@jansen.example"}, "250") // the world comes by our own relay

		pending := map[string]bool{"piet@bakker.example": true, "piet@devries.example": true} // online, and offline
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

		// Nor does it matter that a customer's server has no answer.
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

		srv.update(func() { srv.rejectReply = "250 Ok" }) // where every name is taken nobody learns anything
		fx.setOnline("smit")
		fx.sendExpect("198.51.100.1", anna, sampleMessage, []string{"x@smit.example"}, "250")
		harvest(externalIP)
		for i := range 10 {
			fx.sendExpect(externalIP, anna, sampleMessage, []string{fmt.Sprintf("name%d@smit.example", i)}, "250")
		}
	})
}
