package delivery

import (
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

const worldQueue = spool.QueueName("out/world.example")

// twoServers is a domain in the world with a second server for when the first takes nothing.
func (w *world) twoServers(first, second *mx) {
	w.dns.mx = map[string][]*net.MX{"world.example": {{Host: "mx2.world.example.", Pref: 20}, {Host: "mx1.world.example.", Pref: 10}}}
	w.dns.addrs = map[string][]netip.Addr{"mx1.world.example": addrs("192.0.2.51"), "mx2.world.example": addrs("192.0.2.52")}
	if first != nil {
		w.serve("192.0.2.51:25", first)
	}
	if second != nil {
		w.serve("192.0.2.52:25", second)
	}
}

// says answers a command with a text; one that ends in "$" is the last.
func says(verb, text string) func(*mxConn, string) (string, bool) {
	return func(c *mxConn, line string) (string, bool) {
		if !strings.HasPrefix(line, verb) {
			return "", false
		}
		if last, ok := strings.CutSuffix(text, "$"); ok {
			c.say(last)
			return "drop", true
		}
		return text, true
	}
}

// "the SMTP client MUST be able to try (and retry) each of the relevant addresses in this list
// in order, until a delivery attempt succeeds" (RFC 5321 section 5.1).
func TestTheNextServerIsAskedWhereTheFirstTakesNothingNow(t *testing.T) {
	for name, script := range map[string]func(*mxConn, string) (string, bool){
		"451 to MAIL":            says("MAIL", "451 4.3.0 disk full"),
		"421 to MAIL":            says("MAIL", "421 4.3.2 shutting down$"),
		"451 to RCPT":            says("RCPT", "451 4.3.0 no directory"),
		"451 to DATA":            says("DATA", "451 4.3.0 disk full"),
		"hangs up at MAIL":       says("MAIL", "$"),
		"hangs up after its 451": says("RCPT", "451 4.3.0 not now$"),
	} {
		t.Run(name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				first, second := &mx{offers: without("CHUNKING"), script: script}, &mx{offers: allOffers}
				w.twoServers(first, second)
				w.pusher.Pause(true)
				for _, body := range []string{"1\r\n", "2\r\n", "3\r\n"} {
					w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, body, "info@world.example")
				}
				w.pusher.Pause(false)
				w.pass(time.Minute)
				w.left(worldQueue, 0)
				if second.bodies() != "1 2 3" || first.connections() != 1 || second.connections() != 1 {
					t.Errorf("%q arrived; %d and %d connections", second.bodies(), first.connections(), second.connections())
				}
			})
		})
	}
}

// The first server sees what waits before the second is asked, and yet not a whole long queue.
func TestALongQueueIsNotShownToAServerThatTakesNothing(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var asked atomic.Int32
		first, second := &mx{offers: allOffers, script: func(_ *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "RCPT") {
				asked.Add(1)
				return "451 4.7.1 greylisted", true
			}
			return "", false
		}}, &mx{offers: allOffers}
		w.twoServers(first, second)
		w.pusher.Pause(true)
		const messages = 4 * session.MaxAside
		for range messages {
			w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "info@world.example")
		}
		w.pusher.Pause(false)
		w.pass(time.Minute)
		w.left(worldQueue, 0)
		if most := int32(session.MaxAside + w.config().WindowMessages); len(second.got()) != messages || asked.Load() < session.MaxAside || asked.Load() > most {
			t.Errorf("%d arrived of %d; the first server was asked for %d, want %d to %d", len(second.got()), messages, asked.Load(), session.MaxAside, most)
		}
	})
}

// Some recipients are put off, and others are to be asked for once more, in a transaction of
// their own: the latter are, however many of the former there are.
func TestWhoIsToBeAskedForAgainIsNotForgottenAmidMuchThatIsPutOff(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		first := &mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			switch {
			case strings.HasPrefix(line, "RCPT TO:<grey@"):
				return "451 4.7.1 greylisted", true
			case strings.HasPrefix(line, "RCPT") && len(c.to) > 0:
				return "452 4.5.3 too many recipients", true
			}
			return "", false
		}}
		w.twoServers(first, &mx{offers: allOffers, script: says("RCPT", "452 4.3.1 full")})
		w.pusher.Pause(true)
		for range 3 * session.MaxAside / 2 {
			w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "grey@world.example", "a@world.example", "b@world.example")
		}
		w.pusher.Pause(false)
		w.pass(30 * time.Second)
		n := map[string]int{}
		for _, m := range first.got() {
			n[strings.Join(m.to, " ")]++
		}
		if a, b := n["<a@world.example>"], n["<b@world.example>"]; a != b || a < session.MaxAside {
			t.Errorf("in 30 s %v", n)
		}
	}, func(c *Config) { c.WindowMessages = 4 })
}

// The first server says "later", the second takes no message of that size: it is not returned.
func TestAServerThatCannotHaveAMessageDoesNotSpeakForTheFirst(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.twoServers(&mx{offers: without("CHUNKING"), script: says("RCPT", "451 4.7.1 greylisted")}, &mx{offers: []string{"SIZE 100"}})
		w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, strings.Repeat("x", 200)+"\r\n", "info@world.example")
		w.pass(time.Minute)
		left := w.left(worldQueue, 1)
		if o := w.owed(); len(o) != 0 || left[0].To[0].LastReply.Code != 451 {
			t.Fatalf("returned %+v, left %+v", o, left)
		}
	})
}

func TestAMessageIsDeferredWhenNoServerTakesIt(t *testing.T) {
	for name, second := range map[string]*mx{
		"nor does the second": {offers: allOffers, script: says("RCPT", "452 4.3.1 full, too")},
		"the second is down":  nil,
	} {
		t.Run(name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				first := &mx{offers: allOffers, script: func(_ *mxConn, line string) (string, bool) {
					return "451 4.7.1 greylisted", strings.HasPrefix(line, "RCPT TO:<grey@")
				}}
				w.twoServers(first, second)
				w.pusher.Pause(true)
				w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "grey@world.example", "info@world.example")
				w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, "2\r\n", "info@world.example")
				w.pusher.Pause(false)
				w.pass(time.Minute)
				left := w.left(worldQueue, 1)
				want := "451 4.7.1 greylisted"
				if second != nil {
					want = "452 4.3.1 full, too"
				}
				if r := left[0].To; first.bodies() != "1 2" || len(r) != 1 || r[0].LastReply.String() != want || left[0].Attempts != 1 || len(w.owed()) != 0 {
					t.Errorf("%q arrived; left: %+v", first.bodies(), left)
				}
				if q, _, _ := w.pusher.Rows.Queue(worldQueue); q.Failing || q.LastOutcome != spool.OutcomeDone {
					t.Errorf("%+v", q)
				}
				w.enqueue(worldQueue, mail.Envelope{From: "sender@example.net"}, "3\r\n", "info@world.example")
				w.pass(time.Minute)
				if first.bodies() != "1 2 3" {
					t.Errorf("%q arrived: new mail does not go to the first server", first.bodies())
				}
			})
		})
	}
}

// A server may look for viruses for ten minutes before it answers (RFC 5321 section
// 4.5.3.2.6). Whoever asks for the queue meanwhile must not make a second copy.
func TestNobodyHurriesAServerThatHasTheWholeMessage(t *testing.T) {
	tier.LongUnderRace(t)
	for name, ask := range map[string]func(*world){
		"sendmail -q in a cron table": func(w *world) { w.trigger(jansensQueue, spool.CauseOperator) },
		"logins":                      func(w *world) { w.login("jansen") },
	} {
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			m.final = slow(9 * time.Minute)
			w.jansen(m)
			w.mail("jansen", "1\r\n")
			w.mail("jansen", "2\r\n")
			for range 20 {
				w.pass(time.Minute)
				ask(w)
			}
			w.left(jansensQueue, 0)
			if got := m.bodies(); got != "1 2" || m.connections() != 1 {
				t.Errorf("%s: %q arrived over %d connections", name, got, m.connections())
			}
		})
	}
}

// A line of 33.6 kbit/s carries what our system has taken from us for a minute. A login or an
// operator meanwhile must not make another copy.
func TestNobodyHurriesASlowLine(t *testing.T) {
	for _, size := range []int{200_000, 1_000_000} { // all of it waits in our system; or a part
		inEveryMode(t, func(t *testing.T, w *world, m *mx) {
			w.net.narrow(33_600, 200*time.Millisecond)
			w.jansen(m)
			w.mail("jansen", strings.Repeat(strings.Repeat("x", 62)+"\r\n", size/64))
			for range 30 {
				w.pass(10 * time.Second)
				w.login("jansen")
				w.trigger(jansensQueue, spool.CauseOperator)
			}
			w.left(jansensQueue, 0)
			if n := len(m.got()); n != 1 || m.connections() != 1 {
				t.Errorf("%d octets arrived %d times over %d connections", size, n, m.connections())
			}
		})
	}
}

// What a connection has not brought to the other side when it is given up must not arrive
// later, beside the copy that is sent over the next one.
func TestWhatIsGivenUpDoesNotArriveLater(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var mails atomic.Int32
		m := w.jansen(&mx{offers: allOffers, script: func(_ *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "MAIL") {
				if mails.Add(1) == 2 {
					time.Sleep(20 * time.Minute)
				}
			}
			return "", false
		}})
		w.pusher.Pause(true)
		w.mail("jansen", "1\r\n")
		w.mail("jansen", strings.Repeat(strings.Repeat("x", 62)+"\r\n", 3000))
		w.pusher.Pause(false)
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		if n := len(m.got()); n != 2 || m.connections() != 2 {
			t.Errorf("%d messages arrived over %d connections", n, m.connections())
		}
	})
}

// The line that a connection was made over may be gone: then a login ends it soon.
func TestALoginEndsAConnectionThatIsDead(t *testing.T) {
	for _, verb := range []string{"RCPT", "BDAT"} { // at BDAT the message has left us, and reaches nobody
		story(t, func(t *testing.T, w *world) {
			first := true
			m := w.jansen(&mx{offers: allOffers, script: func(_ *mxConn, line string) (string, bool) {
				if !first || !strings.HasPrefix(line, verb) {
					return "", false
				}
				first = false
				time.Sleep(time.Hour)
				return "drop", true
			}})
			w.mail("jansen", strings.Repeat("x", 10_000)+"\r\n")
			w.pass(10 * time.Second)
			w.login("jansen")
			w.pass(session.SignOfLife + time.Second)
			if w.left(jansensQueue, 0); len(m.got()) != 1 {
				t.Error(verb, len(m.got()), "arrived")
			}
		})
	}
}
