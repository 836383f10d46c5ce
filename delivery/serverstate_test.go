package delivery

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// newRoute says that the way to jansen was changed a moment ago.
func (w *world) newRoute() {
	a := w.dir.accounts["jansen"]
	a.Changed = w.now()
	w.dir.put("jansen", a)
	w.dir.mu.Lock()
	w.dir.moved = a.Changed
	w.dir.mu.Unlock()
}

// movesTo lets jansen's former server accept a message, and then routes the account to m.
func (w *world) movesTo(m *mx) {
	w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}})
	w.serve("192.0.2.9:25", &mx{})
	w.mail("jansen", "old\r\n")
	w.pass(time.Minute)
	w.jansen(m)
	w.newRoute()
}

// newQuota says that something else of jansen was changed.
func (w *world) newQuota() {
	a := w.dir.accounts["jansen"]
	a.Changed = w.now()
	w.dir.put("jansen", a)
}

// knowing is a server that refuses all recipients but those named.
func knowing(names ...string) func(*mxConn, string) (string, bool) {
	return func(c *mxConn, line string) (string, bool) {
		if !strings.HasPrefix(line, "RCPT") {
			return "", false
		}
		for _, n := range names {
			if strings.Contains(line, "<"+n+"@") {
				return "", false
			}
		}
		return "550 5.1.1 no such user", true
	}
}

func (w *world) trouble(q spool.QueueName) *spool.DeliveryProblem {
	w.t.Helper()
	t, ok, err := spool.Reader{R: w.db}.Problem(q)
	if err != nil {
		w.t.Fatal(err)
	}
	if !ok {
		return nil
	}
	return &t
}

// A typing error in a route leads to a stranger's server, which knows none of the customer's
// users. Nothing is returned, and it sees no text. When the route is right, all arrives.
func TestAStrangersServerReturnsNoMail(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var right atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if right.Load() {
				return "", false
			}
			return knowing()(c, line)
		}
		w.jansen(m)
		w.newRoute()
		var want []string
		for i := range 60 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
			want = append(want, fmt.Sprint(i))
		}
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 60)
		if said := m.said(); len(w.owed()) != 0 || strings.Contains(said, "BDAT") || strings.Contains(said, "DATA") {
			t.Fatalf("%d returned; the server was told:\n%.1000s", len(w.owed()), said)
		}
		if f := w.trouble(jansensQueue); f == nil || replyclass.Class(f.Rejection.Category) != replyclass.RelayDenied || f.Rejection.Reply.Code != 550 {
			t.Fatalf("nobody will hear of it: %+v", f)
		}
		right.Store(true)
		w.newRoute()
		w.login("jansen")
		w.pass(10 * time.Minute)
		w.left(jansensQueue, 0)
		if m.bodies() != strings.Join(want, " ") || w.trouble(jansensQueue) != nil {
			t.Fatalf("%s\ntrouble: %+v", m.bodies(), w.trouble(jansensQueue))
		}
	})
}

// Postfix says "later" to mail for domains that it does not have. That will never be: it must be told like a refusal
// for good, also while the next attempt is at work, and be over when the server has the domain.
func TestAStrangerWhoSaysLaterIsToldToo(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var right atomic.Bool
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "454 4.7.1 Relay access denied", strings.HasPrefix(line, "RCPT") && !right.Load()
		}
		w.jansen(m)
		w.newRoute()
		w.mail("jansen", "1\r\n")
		w.mail("jansen", "2\r\n")
		w.pass(time.Minute)
		w.left(jansensQueue, 2)
		if f := w.trouble(jansensQueue); f == nil || replyclass.Class(f.Rejection.Category) != replyclass.RelayDenied || f.Rejection.Reply.Code != 454 {
			t.Fatalf("nobody will hear of it: %+v", f)
		}
		right.Store(true)
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if f := w.trouble(jansensQueue); f != nil {
			t.Fatalf("it takes mail: %+v", f)
		}
	})
}

// A server that knows its postmaster speaks for its domain: once it has taken mail, the sender of a
// mistyped address hears of it at once. The first message that a server sees waits, for it may have no users yet.
func TestAServerThatKnowsItsPostmasterIsBelieved(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("info", "postmaster")
		w.jansen(m)
		w.newRoute()
		w.mail("jansen", "typo\r\n", "imfo@jansen.example")
		w.pass(3 * time.Hour)
		w.skip(session.EmptyDomainGrace - 4*time.Hour)
		w.left(jansensQueue, 1)
		w.pass(2 * time.Hour)
		w.left(jansensQueue, 0)
		w.mail("jansen", "1\r\n")
		w.pass(time.Minute)
		w.mail("jansen", "typo\r\n", "imfo@jansen.example")
		w.pass(time.Minute)
		w.left(jansensQueue, 0)
		if o := w.owed(); len(o) != 2 || o[0].To[0].Reply.Code != 550 || m.bodies() != "1" || w.trouble(jansensQueue) != nil {
			t.Fatalf("owed %+v, arrived %+v", o, m.got())
		}
	})
}

// A customer moves to a new server, which knows its postmaster, as all do when they are installed, and
// none of his people. Nothing is returned, somebody hears of it, and all arrives when they are there.
func TestANewServerWithoutUsersReturnsNothing(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var peopled atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if peopled.Load() {
				return "", false
			}
			return knowing("postmaster")(c, line)
		}
		w.movesTo(m)
		for i := range 12 { // one by one, as mail comes
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
			w.pass(time.Minute)
		}
		w.pass(24 * time.Hour)
		w.left(jansensQueue, 12)
		if f := w.trouble(jansensQueue); len(w.owed()) != 0 || f == nil || f.Rejection.Reply.Code != 550 {
			t.Fatalf("%d returned, trouble %+v", len(w.owed()), f)
		}
		peopled.Store(true)
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 0 || len(m.got()) != 12 || w.trouble(jansensQueue) != nil {
			t.Fatalf("%d returned, %d arrived, trouble %+v", len(w.owed()), len(m.got()), w.trouble(jansensQueue))
		}
	})
}

// The same with a customer who gets a message every few hours: no three of them ever wait together for six attempts.
func TestANewServerWithoutUsersReturnsNoRareMail(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("postmaster")
		w.movesTo(m)
		for i := range 24 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
			w.pass(2 * time.Hour)
		}
		w.left(jansensQueue, 24)
		if len(w.owed()) != 0 || w.trouble(jansensQueue) == nil {
			t.Fatalf("%d returned, trouble %+v", len(w.owed()), w.trouble(jansensQueue))
		}
	})
}

// mainAndShop gives jansen a server for his mail and another one for that of his shop, which was changed a moment ago.
func (w *world) mainAndShop(main, shop *mx) {
	w.jansen(main)
	w.serve("192.0.2.11:25", shop)
	w.dir.domain("jansen.example", "jansen", directory.Route{})
	w.dir.domain("shop.example", "jansen", directory.Route{Host: "192.0.2.11", Port: 25})
	d := w.dir.domains["shop.example"]
	d.Changed = w.now()
	w.dir.domains["shop.example"] = d
	w.pass(time.Minute)
	w.mail("jansen", "1\r\n")
	w.mail("jansen", "2\r\n", "info@shop.example")
	w.pass(3 * time.Hour)
}

// Made-up names at both are no trouble of either.
func TestMadeUpNamesOfTwoServersAccuseNone(t *testing.T) {
	for _, names := range [][]string{{"x@shop.example", "y@jansen.example", "z@jansen.example"}, {"x@shop.example", "y@shop.example", "z@shop.example", "x@jansen.example"}} {
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			m.script = knowing("info", "postmaster")
			w.mainAndShop(m, &mx{script: m.script})
			w.pusher.Pause(true)
			for _, to := range names {
				w.mail("jansen", "spam\r\n", to)
			}
			w.pusher.Pause(false)
			w.pass(time.Hour)
			if f := w.trouble(jansensQueue); f != nil {
				t.Fatalf("a healthy server is accused: %+v", f)
			}
		})
	}
}

// Who is online for an hour a day, and gets nothing but spam for made-up names, does not find his mailbox full of it.
func TestMadeUpNamesDoNotFillTheMailboxOfWhoIsRarelyOnline(t *testing.T) {
	tier.NoRace(t)
	story(t, func(t *testing.T, w *world) {
		var off atomic.Bool
		m := &mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			if off.Load() {
				return "drop", true
			}
			return knowing("info", "postmaster")(c, line)
		}}
		w.jansen(m)
		w.mail("jansen", "1\r\n")
		for day := range 20 {
			w.pass(time.Hour)
			off.Store(true)
			for i := range 3 {
				w.mail("jansen", "spam\r\n", fmt.Sprintf("x%d-%d@jansen.example", day, i))
			}
			w.pass(23 * time.Hour)
			off.Store(false)
			w.login("jansen")
		}
		w.pass(time.Hour)
		if n := len(w.messages(jansensQueue)); n > 6*3 || w.trouble(jansensQueue) != nil {
			t.Fatalf("%d wait, trouble %+v", n, w.trouble(jansensQueue))
		}
	})
}

// Some servers hang up with their "no such user", so nobody can ask for the postmaster. The sender hears of it all the same.
func TestATypoIsToldThoughTheServerHangsUp(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(c *mxConn, line string) (string, bool) {
			answer, no := knowing("info", "postmaster")(c, line)
			if no {
				c.say(answer)
				return "drop", true
			}
			return answer, no
		}
		w.jansen(m)
		w.mail("jansen", "1\r\n")
		w.pass(3 * time.Hour)
		w.mail("jansen", "typo\r\n", "imfo@jansen.example")
		w.pass(3 * time.Hour)
		w.skip(session.EmptyDomainGrace - 4*time.Hour)
		w.left(jansensQueue, 1)
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 0)
	})
}

// Three letters for one full mailbox do not make a server one that knows nobody.
func TestAFullMailboxIsKnown(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "552 5.2.2 mailbox full", strings.HasPrefix(line, "RCPT") && strings.Contains(line, "<piet@")
		}
		w.jansen(m)
		w.mail("jansen", "1\r\n")
		w.pass(3 * time.Hour)
		for range 3 {
			w.mail("jansen", "2\r\n", "piet@jansen.example")
		}
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
	})
}

// The server without users is that of one domain, and mail for the customer's others arrives at his old one.
func TestANewServerOfOneDomainReturnsNothing(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		w.jansen(m)
		w.serve("192.0.2.11:25", &mx{script: knowing("postmaster")})
		w.dir.domain("jansen.example", "jansen", directory.Route{})
		w.dir.domain("shop.example", "jansen", directory.Route{Host: "192.0.2.11", Port: 25})
		d := w.dir.domains["shop.example"]
		d.Changed = w.now()
		w.dir.domains["shop.example"] = d
		w.pass(time.Minute)
		w.mail("jansen", "1\r\n")
		w.pass(time.Minute)
		w.mail("jansen", "shop\r\n", "info@shop.example")
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 1)
		if len(w.owed()) != 0 || m.bodies() != "1" {
			t.Fatalf("%d returned, %q arrived", len(w.owed()), m.bodies())
		}
	})
}

// The first that a new server takes is often for its postmaster, to whom strangers write as well. It still has no users.
func TestMailForThePostmasterSaysNothingOfANewServersUsers(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("postmaster")
		w.movesTo(m)
		w.mail("jansen", "1\r\n")
		w.pass(time.Minute)
		w.mail("jansen", "hello\r\n", "postmaster@jansen.example")
		w.mail("jansen", "2\r\n", "piet@jansen.example")
		w.pass(time.Minute)
		w.mail("jansen", "3\r\n", "info@jansen.example")
		w.pass(4 * time.Hour)
		w.left(jansensQueue, 3)
		if len(w.owed()) != 0 || m.bodies() != "hello" || w.trouble(jansensQueue) == nil {
			t.Fatalf("%d returned, %q arrived, trouble %+v", len(w.owed()), m.bodies(), w.trouble(jansensQueue))
		}
	})
}

// A customer gets more room at an evening on which only mail for made-up names comes. His server is as good as before.
func TestANewQuotaMakesNoNewServer(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("info", "postmaster")
		w.jansen(m)
		w.mail("jansen", "1\r\n")
		w.pass(time.Hour)
		w.newQuota()
		for i := range 4 {
			w.mail("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 4 || w.trouble(jansensQueue) != nil {
			t.Fatalf("%d returned, trouble %+v", len(w.owed()), w.trouble(jansensQueue))
		}
	})
}

// Mail to names that somebody has made up does not fill the queue of a server that gets no other for ever.
func TestMailForMadeUpNamesEnds(t *testing.T) {
	tier.NoRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("info", "postmaster")
		w.jansen(m)
		w.newRoute()
		for i := range 9 {
			w.mail("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		w.pass(4 * 24 * time.Hour)
		w.left(jansensQueue, 9)
		w.pass(2 * 24 * time.Hour)
		w.left(jansensQueue, 0)
	})
}

// Servers hang up after a few unknown recipients. Mail for made-up names, which is kept for a new server, must not keep
// what is behind it from ever having its turn.
func TestGoodMailPassesWhatANewServerRefuses(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var wrong atomic.Int64 // recipients of the connection, of which there is one at a time
		m.script = func(c *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "EHLO") || strings.HasPrefix(line, "HELO") {
				wrong.Store(0)
			}
			if wrong.Load() == 3 {
				return "drop", true
			}
			answer, no := knowing("info", "postmaster")(c, line)
			if no {
				wrong.Add(1)
			}
			return answer, no
		}
		w.jansen(m)
		w.newRoute()
		for i := range 60 {
			w.mail("jansen", "spam\r\n", fmt.Sprintf("x%d@jansen.example", i))
		}
		w.mail("jansen", "good\r\n")
		w.pass(12 * time.Hour)
		if m.bodies() != "good" {
			t.Fatalf("%q arrived, %d are left", m.bodies(), len(w.messages(jansensQueue)))
		}
	})
}

// A customer has a second domain, which his server does not know yet. Mail for the first arrives as it comes.
func TestADomainThatAServerLacksKeepsNoOtherWaiting(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "454 4.7.1 Relay access denied", strings.HasPrefix(line, "RCPT") && strings.Contains(line, "@shop.example")
		}
		w.jansen(m)
		w.dir.domain("jansen.example", "jansen", directory.Route{})
		w.dir.domain("shop.example", "jansen", directory.Route{})
		w.newRoute()
		w.mail("jansen", "shop\r\n", "info@shop.example")
		w.pass(10 * time.Second)
		w.mail("jansen", "1\r\n")
		w.pass(10 * time.Second)
		w.left(jansensQueue, 1)
		if m.bodies() != "1" || w.trouble(jansensQueue) != nil {
			t.Fatalf("%q arrived, trouble %+v", m.bodies(), w.trouble(jansensQueue))
		}
	})
}

// Many servers have no postmaster. A message that they take speaks for them as well, before
// or behind the one that they refuse.
func TestAServerThatTakesAMessageIsBelieved(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = knowing("info")
		w.jansen(m)
		w.newRoute()
		w.pusher.Pause(true)
		w.mail("jansen", "typo\r\n", "imfo@jansen.example")
		w.mail("jansen", "1\r\n")
		w.mail("jansen", "both\r\n", "imfo@jansen.example", "info@jansen.example")
		w.pusher.Pause(false)
		w.pass(time.Minute)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 2 || m.bodies() != "1 both" || w.trouble(jansensQueue) != nil {
			t.Fatalf("%d returned, arrived %q, trouble %+v", len(w.owed()), m.bodies(), w.trouble(jansensQueue))
		}
	})
}

// A server that took mail yesterday has been started anew, and knows no users for an hour. Nothing
// is returned. When that lasts it is believed: many servers have no postmaster.
func TestAServerThatKnowsNobodyForAnHourReturnsNothing(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var broken atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if !broken.Load() {
				return "", false
			}
			return knowing()(c, line)
		}
		w.jansen(m)
		w.mail("jansen", "yesterday\r\n")
		w.pass(time.Hour)
		broken.Store(true)
		for i := range 20 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
			if i%3 == 0 {
				w.pass(time.Minute)
			}
		}
		w.pass(50 * time.Minute)
		w.left(jansensQueue, 20)
		broken.Store(false)
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 0 || len(m.got()) != 21 {
			t.Fatalf("%d returned, %d arrived", len(w.owed()), len(m.got()))
		}
		broken.Store(true)
		w.mail("jansen", "typo\r\n", "imfo@jansen.example")
		w.pass(time.Hour)
		w.skip(session.EmptyDomainGrace)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 1 || w.trouble(jansensQueue) != nil {
			t.Fatalf("%d returned, trouble %+v", len(w.owed()), w.trouble(jansensQueue))
		}
	})
}

// One sender's mail is refused for a reason that is about us, and the server takes all other
// mail: nobody is told that it takes none.
func TestOneKeptMessageIsNoTrouble(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(c *mxConn, line string) (string, bool) {
			return "550 5.7.23 SPF check failed", strings.HasPrefix(line, "MAIL") && strings.Contains(line, "sender")
		}
		w.jansen(m)
		w.newRoute()
		w.mail("jansen", "1\r\n")
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 1)
		if w.trouble(jansensQueue) != nil {
			t.Fatalf("%+v", w.trouble(jansensQueue))
		}
	})
}

// Domino refuses the sender's domain at MAIL without a reason: the postmaster is asked for with
// the empty sender, and tells the two apart.
func TestAnUnclearRefusalOfASenderIsAskedAbout(t *testing.T) {
	for _, all := range []bool{true, false} {
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			m.script = func(c *mxConn, line string) (string, bool) {
				return "554 denied", strings.HasPrefix(line, "MAIL") && (all || strings.Contains(line, "sender"))
			}
			w.jansen(m)
			w.newRoute()
			w.mail("jansen", "1\r\n")
			w.pass(time.Hour)
			if n := len(w.owed()); all == (n == 1) || all == (w.trouble(jansensQueue) == nil) {
				t.Fatalf("all are refused: %v; %d returned, trouble %+v", all, n, w.trouble(jansensQueue))
			}
		})
	}
}

// A server that answers the question with "later", or hangs up, has said nothing: the next
// attempt asks again.
func TestAPostmasterWhoIsPutOffSaysNothing(t *testing.T) {
	tier.LongUnderRace(t)
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var asked atomic.Int32
		m.script = func(c *mxConn, line string) (string, bool) {
			if strings.Contains(line, "<postmaster@") {
				switch asked.Add(1) {
				case 1:
					return "451 4.7.1 greylisted", true
				case 2:
					return "421 4.3.2 closing", true
				}
				return "", false
			}
			return knowing()(c, line)
		}
		w.jansen(m)
		w.newRoute()
		w.mail("jansen", "typo\r\n")
		w.pass(time.Minute)
		w.left(jansensQueue, 1)
		w.pass(30 * time.Minute)
		w.left(jansensQueue, 1)
		if w.trouble(jansensQueue) != nil {
			t.Fatalf("%+v", w.trouble(jansensQueue))
		}
		w.pass(time.Hour)
		w.skip(session.EmptyDomainGrace)
		w.left(jansensQueue, 0)
		if len(w.owed()) != 1 {
			t.Fatal(len(w.owed()), "returned")
		}
	})
}

// What a session has found out of a server is in force for all its lanes, and none begins
// before the server is known.
func TestFurtherConnectionsWaitUntilAServerIsKnown(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var first atomic.Value // what had arrived when the second one began
		m := &mx{offers: allOffers, delay: 50 * time.Millisecond}
		m.script = func(c *mxConn, line string) (string, bool) {
			if c.n > 1 {
				first.CompareAndSwap(nil, m.bodies())
			}
			return "", false
		}
		w.jansen(m)
		w.newRoute()
		w.pusher.Pause(true)
		for i := range 50 {
			w.enqueue(jansensQueue, mail.Envelope{From: "anna@example.net"}, fmt.Sprintf("%d\r\n", i), "info@jansen.example")
		}
		w.pusher.Pause(false)
		w.pass(10 * time.Minute)
		w.left(jansensQueue, 0)
		if m.most < 2 || first.Load() == "" || first.Load() == nil {
			t.Fatalf("%d connections at one time; the second one began when %q had arrived", m.most, first.Load())
		}
	}, func(c *Config) { c.ConnectionsPerAccount = 4 })
}

// A customer comes back from a holiday, and the filter on his server has died meanwhile: it
// refuses every text without a reason. Mail that waited for a week was not tried for a week.
// Where it was, it goes back.
func TestMailThatWaitedForItsCustomerIsNotGivenUpAtOnce(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, func(t *testing.T, w *world) {
		w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
		w.newRoute()
		for i := range 10 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
		}
		w.pass(7 * 24 * time.Hour)
		w.serve(jansensServer, &mx{offers: allOffers, final: func(*mxConn, *arrived) string { return "554 Transaction failed" }})
		w.login("jansen")
		w.pass(24 * time.Hour)
		w.left(jansensQueue, 10)
		w.pass(5 * 24 * time.Hour)
		if w.left(jansensQueue, 0); len(w.owed()) != 10 {
			t.Fatal(len(w.owed()), "returned")
		}
	})
}

// The route is changed, with a typing error, while a session hands mail over to the server of
// before. What that took does not speak for the stranger.
func TestASuccessOnTheOldRouteSaysNothingOfTheNewOne(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{offers: allOffers, delay: 2 * time.Second})
		stranger := w.serve("192.0.2.99:25", &mx{offers: allOffers, script: knowing()})
		w.mail("jansen", "1\r\n")
		w.pass(3 * time.Second)
		a := w.dir.accounts["jansen"]
		a.Addresses, a.Changed = []netip.Addr{netip.MustParseAddr("192.0.2.99")}, w.now()
		w.dir.put("jansen", a)
		w.pass(time.Minute)
		if m.bodies() != "1" {
			t.Fatal(m.bodies())
		}
		for i := range 10 {
			w.mail("jansen", fmt.Sprintf("%d\r\n", i))
		}
		w.pass(5 * time.Hour)
		w.left(jansensQueue, 10)
		if said := stranger.said(); len(w.owed()) != 0 || strings.Contains(said, "BDAT") {
			t.Fatalf("%d returned; the stranger was told:\n%.1000s", len(w.owed()), said)
		}
	})
}

// Somebody sends mail with forged senders, and the server refuses that alone. Nobody is told
// that it takes nothing, however long no other mail comes.
func TestForgedMailIsNoTroubleOfTheServer(t *testing.T) {
	for from, answer := range map[mail.Address]string{"anna@bank.example": "550 5.7.23 SPF check failed", "info@jansen.example": "553 5.7.1 Sender address rejected: not logged in",
		"anna@gone.example": "554 5.3.5 Local configuration error"} {
		story(t, func(t *testing.T, w *world) {
			w.jansen(&mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, "MAIL FROM:<"+string(from)) {
					return answer, true
				}
				return knowing("info")(c, line) // and no postmaster
			}})
			w.pusher.Pause(true)
			w.enqueue(jansensQueue, mail.Envelope{From: from}, "forged\r\n", "info@jansen.example")
			w.mail("jansen", "1\r\n")
			w.pusher.Pause(false)
			for range 5 {
				w.pass(time.Hour)
				if f := w.trouble(jansensQueue); f != nil {
					t.Fatalf("%s: %+v", answer, f)
				}
			}
			w.left(jansensQueue, 1)
		})
	}
}

// What was sent is recorded before anything that is said of the server: if the node stops
// while that takes long, nothing is sent twice.
func TestWhatWasSentIsRecordedBeforeTheServerIsPraised(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var mended atomic.Bool
		w.jansen(&mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			return "530 5.7.1 Client was not authenticated", !mended.Load() && strings.HasPrefix(line, "MAIL")
		}})
		w.mail("jansen", "1\r\n")
		w.pass(time.Minute)
		mended.Store(true)
		left := -1
		w.hook = func(command any) {
			if b, ok := command.(spool.SetProblem); ok && b.Rejection == nil {
				left = len(w.messages(jansensQueue))
			}
		}
		w.login("jansen")
		w.pass(time.Minute)
		if left != 0 {
			t.Fatal(left, "messages would be sent again")
		}
	}, func(c *Config) { c.ReportEvery = time.Second })
}

// A server whose list of users is down puts all mail off for hours, and knows nobody when it
// answers again. A message to many was not tried many times, and what was put off not refused.
func TestTriesAreThoseThatWereRefused(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		var mood atomic.Int32
		m.script = func(c *mxConn, line string) (string, bool) {
			switch {
			case mood.Load() == 1 && strings.HasPrefix(line, "RCPT"):
				return "451 4.3.0 lookup failure", true
			case mood.Load() == 2:
				return knowing()(c, line)
			}
			return "", false
		}
		w.jansen(m)
		w.mail("jansen", "yesterday\r\n")
		w.pass(time.Hour)
		mood.Store(1)
		w.mail("jansen", "1\r\n")
		w.pass(4 * time.Hour)
		mood.Store(2)
		var all []string
		for i := range 10 {
			all = append(all, fmt.Sprintf("%d@jansen.example", i))
		}
		w.mail("jansen", "2\r\n", all...)
		w.pass(15 * time.Minute)
		w.left(jansensQueue, 2)
		w.pass(5 * time.Minute)
		if left := w.messages(jansensQueue); len(left) == 0 || left[len(left)-1].Attempts > 2 {
			t.Fatalf("%+v", left)
		}
		mood.Store(0)
		w.pass(time.Hour)
		if w.left(jansensQueue, 0); m.bodies() != "yesterday 1 2" {
			t.Fatal(m.bodies(), len(w.owed()))
		}
	})
}

// The customer's name server is down, or his filter has gone wrong: every sender and every text is
// refused, each with a reason of its own. A few messages go back, the others wait until he sees it.
func TestAServerThatFindsFaultWithEveryMessageReturnsFew(t *testing.T) {
	tier.LongUnderRace(t)
	for _, answer := range []string{"MAIL 550 5.1.8 Sender address rejected: Domain not found", "end 550 5.7.1 Message rejected as spam"} {
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			verb, words, _ := strings.Cut(answer, " ")
			var mended atomic.Bool
			m.script = func(c *mxConn, line string) (string, bool) {
				return words, !mended.Load() && strings.HasPrefix(line, verb) && !strings.Contains(line, "<>")
			}
			m.final = func(*mxConn, *arrived) string {
				if verb == "end" && !mended.Load() {
					return words
				}
				return "250 2.0.0 ok"
			}
			w.jansen(m)
			w.pusher.Pause(true)
			for i := range 40 {
				w.mail("jansen", fmt.Sprintf("%d\r\n", i))
			}
			w.pusher.Pause(false)
			w.pass(50 * time.Minute)
			if n := len(w.owed()); n == 0 || n > 10 {
				t.Fatal(n, "returned")
			}
			mended.Store(true)
			w.pass(time.Hour)
			w.left(jansensQueue, 0)
			if n := len(w.owed()) + len(m.got()); n != 40 && verb != "end" || len(w.owed()) > 10 {
				t.Fatalf("%d returned, %d arrived", len(w.owed()), len(m.got()))
			}
		})
	}
}

// Mail with forged senders is refused because of SPF, which is about us and is kept. It must not
// fill the account: the server takes other mail every day, so at last each goes back.
func TestForgedMailDoesNotStayForEver(t *testing.T) {
	tier.NoRace(t)
	story(t, func(t *testing.T, w *world) {
		w.jansen(&mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			return "550 5.7.23 SPF check failed", strings.HasPrefix(line, "MAIL") && strings.Contains(line, "bank")
		}})
		for range 12 {
			w.enqueue(jansensQueue, mail.Envelope{From: "anna@bank.example"}, "forged\r\n", "info@jansen.example")
			w.pass(12 * time.Hour)
			w.mail("jansen", "good\r\n")
			w.pass(12 * time.Hour)
		}
		if n := len(w.messages(jansensQueue)); n > 7 || n < 4 {
			t.Fatal(n, "wait")
		}
	})
}
