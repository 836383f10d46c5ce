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

func TestAStrangersServerComesAgainAfterFiveMinutes(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true, "greylist=on")
		w.customer("devries", true, "greylist=on")
		w.customer("smit", false)
		w.dns.txt["pool.example"] = "v=spf1 ip4:198.51.100.0/24 ip4:203.0.113.0/24 -all"

		w.sends(stranger, anna, letter, jansen, "452 4.7.1")
		if len(w.refused) != 1 || w.refused[0].Login != "jansen" || w.refused[0].To[0] != "info@jansen.example" {
			t.Errorf("the attempt does not stand in the history: %+v", w.refused)
		}
		time.Sleep(4 * time.Minute)
		w.sends(stranger, anna, letter, jansen, "452 4.7.1")
		time.Sleep(time.Minute)
		w.sends("203.0.113.99", anna, letter, jansen, "250") // of the same /24

		// Large senders try again from anywhere: SPF says that they are one.
		w.sends("198.51.100.1", "a@pool.example", letter, jansen, "452 4.7.1")
		time.Sleep(5 * time.Minute)
		w.sends("203.0.113.200", "b@pool.example", letter, jansen, "250")
		w.sends("198.51.100.3", "c@pool.example", letter, []string{"x@devries.example"}, "250") // a code that soon expires

		w.dns.set(func() { w.dns.dead = "pool.example" })
		time.Sleep(time.Hour)
		w.sends("198.51.100.4", "d@pool.example", letter, jansen, "250") // known, though DNS does not say now who it is
		w.dns.set(func() { w.dns.dead = "" })

		// Who waits for nobody: notifications, complaints, customers without the filter or the wish.
		w.sends("192.0.2.77", "", letter, jansen, "250")
		w.sends("192.0.2.77", anna, letter, []string{"Postmaster@jansen.example", "abuse@jansen.example"}, "250")
		w.sends("192.0.2.77", anna, letter, []string{"x@smit.example"}, "250")
		w.sends("10.1.2.3", anna, letter, jansen, "250") // one of our own
		w.sends("192.0.2.77", anna, letter, jansen, "452 4.7.1")
		w.wants("jansen", "greylist=off")
		w.sends("192.0.2.77", anna, letter, jansen, "250")
	})
}

func TestAnUnknownRecipientIsLookedAtAgainAfterEightHours(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		o := &office{users: map[string]bool{"info": true, "postmaster": true}, no: "550 5.1.1 User unknown at exch01.jansen.local"}
		w.net.plays("192.0.2.10:25", o.serve)
		piet := []string{"piet@jansen.example"}
		w.sends(stranger, anna, letter, piet, "250") // his server is offline: nobody asks it
		w.online("jansen")
		w.sends(stranger, anna, letter, jansen, "250")
		w.sends(stranger, anna, letter, piet, "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server, which said: User unknown at ...")
		w.sends(stranger, anna, letter, []string{piet[0], jansen[0]}, "550 5.1.1", "250")
		o.set(func() { o.users["piet"] = true }) // he has got his mailbox now
		asked := o.asked
		time.Sleep(7 * time.Hour)
		w.sends(stranger, anna, letter, piet, "550 5.1.1")
		if o.asked != asked {
			t.Errorf("it was asked %d times too often", o.asked-asked)
		}
		time.Sleep(time.Hour + time.Second)
		w.sends(stranger, anna, letter, piet, "250")
		w.sends(stranger, anna, letter, []string{"abuse@jansen.example"}, "250") // whatever his server says
	})
}

// People give each shop an address of its own, info+shop, and no list has these.
func TestAListedAddressHasItsTagsToo(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true, "recipients=listed")
		w.apply(func(tx kv.Tx) error {
			_, err := learned.Change{Domain: "jansen.example", Add: []string{"info", "a+b"}, By: "an operator"}.Apply(tx, w.now(), "jansen")
			return err
		})
		for to, want := range map[string]string{"info": "250", "Info+Shop": "250", "info+shop+1": "250", "a+b+c": "250", "a+c": "550", "+info": "550", "shop+info": "550", "information": "550"} {
			w.sends(stranger, anna, letter, []string{to + "@jansen.example"}, want)
		}
		w.sends(stranger, anna, letter, []string{"piet@jansen.example"}, "550 5.1.1 <piet@jansen.example>: user unknown: not on the recipient list for jansen.example")
		// If his server delivers no such mail, the next sender hears of it.
		w.filter.Pushed("jansen", "info+shop@jansen.example", mail.Reply{Code: 550, Text: "User unknown"})
		time.Sleep(2 * time.Second)
		w.sends(stranger, anna, letter, []string{"info+shop@jansen.example"}, "550 5.1.1 <info+shop@jansen.example>: user unknown on the recipient's server, which said: User unknown")
		w.sends(stranger, anna, letter, jansen, "250")
	})
}

// "Our server has moved." The old one knew less people, and what it said must not keep their mail out for hours.
func TestWhatTheOldServerDidNotKnowIsAskedOfTheNewOne(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		before, after := &office{users: map[string]bool{"info": true, "postmaster": true}, no: "550 5.1.1 who?"}, &office{users: map[string]bool{"info": true, "piet": true, "postmaster": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", before.serve)
		w.net.plays("192.0.2.11:25", after.serve)
		piet, nobody := []string{"piet@jansen.example"}, []string{"nobody@jansen.example"}
		w.sends(stranger, anna, letter, jansen, "250")
		w.sends(stranger, anna, letter, piet, "550 5.1.1 <piet@jansen.example>: user unknown on the recipient's server")
		time.Sleep(time.Minute)
		w.apply(func(tx kv.Tx) error {
			a := directory.Account{Login: "jansen", Filtered: true, Route: directory.Route{Host: "192.0.2.11"}}
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
			return err
		})
		time.Sleep(time.Second)
		w.sends(stranger, anna, letter, piet, "250")
		w.sends(stranger, anna, letter, nobody, "550 5.1.1")
	})
}

// The new one knows its postmaster, as all do when they are installed, and none of his people yet.
func TestANewServerWithoutUsersHasNobodyRefused(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		o := &office{users: map[string]bool{"postmaster": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		piet := []string{"piet@jansen.example"}
		w.sends(stranger, anna, letter, jansen, "250")
		w.sends(stranger, anna, letter, piet, "250")
		time.Sleep(time.Hour)
		w.filter.Pushed("jansen", "postmaster@jansen.example", mail.Reply{Code: 250}) // says nothing of the others
		w.sends(stranger, anna, letter, []string{"postmaster@jansen.example"}, "250")
		w.sends(stranger, anna, letter, jansen, "250")
		o.set(func() { o.users["info"] = true })
		w.sends(stranger, anna, letter, jansen, "250")
		w.sends(stranger, anna, letter, piet, "550 5.1.1")
	})
}

// It stands where the old one stood, so nobody has set another route.
func TestANewServerAtTheOldAddressHasNobodyRefused(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		o := &office{users: map[string]bool{"postmaster": true, "info": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		time.Sleep(48 * time.Hour)
		w.online("jansen")
		w.sends(stranger, anna, letter, jansen, "250")
		w.sends(stranger, anna, letter, []string{"typo@jansen.example"}, "550 5.1.1")
		time.Sleep(time.Hour)
		o.set(func() { delete(o.users, "info") })
		piet := []string{"piet@jansen.example"}
		w.sends(stranger, anna, letter, piet, "250")
		time.Sleep(time.Hour)
		w.sends(stranger, anna, letter, piet, "250")
		o.set(func() { o.users["info"] = true })
		time.Sleep(time.Hour)
		w.sends(stranger, anna, letter, piet, "550 5.1.1")
		time.Sleep(48 * time.Hour) // and once more
		w.online("jansen")
		o.set(func() { delete(o.users, "info") })
		w.sends(stranger, anna, letter, piet, "250")
	})
}

// The node that asks has never heard of the old server's users itself.
func TestANewServerAtTheOldAddressIsKnownByWhatIsRemembered(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		o := &office{users: map[string]bool{"postmaster": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		time.Sleep(48 * time.Hour)
		w.online("jansen")
		for i := range 210 { // spam for made-up names stands before him
			w.filter.Pushed("jansen", mail.Address(fmt.Sprintf("a%d@jansen.example", i)), mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "User unknown"})
		}
		w.filter.Pushed("jansen", "info@jansen.example", mail.Reply{Code: 250})
		time.Sleep(5 * time.Hour)
		w.sends(stranger, anna, letter, []string{"piet@jansen.example"}, "250")
	})
}

func TestASlowServerIsAskedBehindTheSendersBack(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		o := &office{users: map[string]bool{"info": true}, slow: 4 * time.Second, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		began := time.Now()
		w.sends(stranger, anna, letter, jansen, "450 4.7.1")
		if d := time.Since(began); d != 5*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		time.Sleep(time.Minute)
		began = time.Now()
		w.sends(stranger, anna, letter, jansen, "250")
		if d := time.Since(began); d != 0 {
			t.Errorf("the answer was not remembered: %s", d)
		}
	})
}

func TestAServerThatDoesNotAnswerRefusesNobodyUnlessItsOwnerWantsThat(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"} }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		w.sends(stranger, anna, letter, jansen, "250")
		w.wants("jansen", "recipients=required")
		w.sends(stranger, anna, letter, jansen, "450 4.7.1")
	})
}

func TestWhoTriesNamesLearnsNothingAndKnownRecipientsStillGetMail(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"}; c.SMTPD.MaxRefused = 1000 }, func(w *world) {
		w.customer("jansen", true)
		w.online("jansen")
		o := &office{users: map[string]bool{"info": true, "sales": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		w.sends("198.51.100.1", anna, letter, jansen, "250")
		c := w.dial(stranger)
		defer c.Close()
		c.reply()
		c.say("EHLO harvester.example")
		c.say("MAIL FROM:<x@world.example>")
		for i := range 40 {
			want := "550 5.1.1"
			if i >= 10 {
				want = "450 4.7.1"
			}
			if r := c.say("RCPT TO:<name%d@jansen.example>", i); r[:9] != want {
				t.Fatalf("name %d: %s", i, r)
			}
		}
		if r := c.say("RCPT TO:<sales@jansen.example>"); r[:9] != "450 4.7.1" {
			t.Errorf("he hears that sales exists: %s", r)
		}
		if r := c.say("RCPT TO:<info@jansen.example>"); r[:3] != "250" {
			t.Errorf("a known recipient: %s", r)
		}
		w.sends("198.51.100.1", anna, letter, []string{"sales@jansen.example"}, "250") // another network

		// Many networks try a few names each. Who writes to somebody new there waits, and gets through.
		for i := range 60 {
			w.send(fmt.Sprintf("198.18.%d.1", i), anna, letter, fmt.Sprintf("other%d@jansen.example", i))
			time.Sleep(5 * time.Second)
		}
		o.set(func() { o.users["piet"] = true })
		w.sends("192.0.2.1", anna, letter, []string{"piet@jansen.example"}, "450 4.7.1")
		time.Sleep(5 * time.Minute)
		w.sends("192.0.2.1", anna, letter, []string{"piet@jansen.example"}, "250")
		time.Sleep(3 * time.Hour)
		w.sends(stranger, anna, letter, []string{"nobody@jansen.example"}, "550 5.1.1")
	})
}

func TestRatesAreBoundedForStrangersOnly(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Connections, c.Filter.Messages = 5, 3 }, func(w *world) {
		w.customer("smit", false)
		smit := []string{"x@smit.example"}
		for range 3 {
			w.sends(stranger, anna, letter, smit, "250")
		}
		w.sends(stranger, anna, letter, smit, "450 4.7.1")
		w.sends(stranger, anna, letter, smit, "450 4.7.1")
		w.sends(stranger, anna, letter, smit, "421 4.7.0")
		for range 10 {
			w.sends("10.0.0.1", anna, letter, smit, "250")
		}
		time.Sleep(time.Minute)
		w.sends(stranger, anna, letter, smit, "250")
		if n := w.counted("filter_refused_total", "messages"); n != 2 {
			t.Errorf("%v messages are counted", n)
		}
	})
}

// A network has many owners: whoever shares one with somebody who tries names still gets through.
func TestTheNeighbourOfAHarvesterGetsThrough(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Defaults = []string{"greylist=off"}; c.SMTPD.MaxRefused = 1000 }, func(w *world) {
		for _, login := range []mail.Login{"jansen", "devries", "smit", "bakker"} {
			w.customer(login, true)
		}
		o := &office{users: map[string]bool{"info": true, "piet": true}, no: "550 5.1.1 who?"}
		w.net.plays("192.0.2.10:25", o.serve)
		w.online("jansen")
		w.online("bakker")
		harvests := func(client string) {
			for i := range 20 {
				w.send(client, "x@spammer.example", letter, fmt.Sprintf("name%d@jansen.example", i))
			}
		}
		harvests("10.0.0.1")
		w.sends("10.0.0.2", anna, letter, []string{"piet@jansen.example"}, "250") // the world comes by our own relay

		waits := map[string]bool{"piet@bakker.example": true, "piet@devries.example": true} // online, and offline
		for try := 0; try < 16 && len(waits) > 0; try++ {
			harvests(stranger)
			for to := range waits {
				if r := w.send("203.0.113.8", anna, letter, to); strings.HasPrefix(r, "250") {
					delete(waits, to)
				}
			}
			time.Sleep(30 * time.Minute)
		}
		if len(waits) > 0 {
			t.Errorf("for eight hours nothing came through for %v", waits)
		}

		// Nor does it matter that a customer's server has no answer.
		w.customer("kok", true)
		w.online("kok")
		o.set(func() { o.no, o.users = "450 4.3.0 Try again later", nil })
		for try, through := 0, false; !through; try++ {
			harvests(stranger)
			if through = strings.HasPrefix(w.send("203.0.113.8", anna, letter, "klaas@kok.example"), "250"); try == 16 {
				t.Fatal("for eight hours nothing came through for a server that is busy")
			}
			time.Sleep(30 * time.Minute)
		}

		o.set(func() { o.no = "250 Ok" }) // where every name is taken nobody learns anything
		w.online("smit")
		w.sends("198.51.100.1", anna, letter, []string{"x@smit.example"}, "250")
		harvests(stranger)
		for i := range 10 {
			w.sends(stranger, anna, letter, []string{fmt.Sprintf("name%d@smit.example", i)}, "250")
		}
	})
}
