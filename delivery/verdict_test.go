package delivery

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A server that refuses everybody: until its owner has put it right nothing is returned,
// and then all arrives, in order.
func TestAServerThatIsSetWrongReturnsNoMail(t *testing.T) {
	for _, refusal := range []string{"MAIL 530 5.7.1 Client was not authenticated", "MAIL 550 client host blocked",
		"RCPT 554 5.7.1 <info@jansen.example>: Relay access denied", "RCPT 504 5.5.2 <mx1>: Helo command rejected: need fully-qualified hostname",
		"RCPT 554 5.7.1 Access denied", "DATA 554 5.3.1 Insufficient system storage", "end 554 5.3.5 Local configuration error"} {
		t.Run(refusal, func(t *testing.T) {
			inEveryMode(t, func(t *testing.T, w *world, m *mx) {
				verb, answer, _ := strings.Cut(refusal, " ")
				var mended atomic.Bool
				m.script = func(c *mxConn, line string) (string, bool) {
					return answer, !mended.Load() && strings.HasPrefix(line, verb)
				}
				m.final = func(*mxConn, *arrived) string {
					if verb == "end" && !mended.Load() {
						return answer
					}
					return "250 2.0.0 ok"
				}
				if verb == "DATA" && m.banner == "" && slices.Contains(m.offers, "CHUNKING") {
					t.Skip("it is never asked for DATA")
				}
				w.jansen(m)
				var want []string
				for i := range 5 {
					w.mail("jansen", fmt.Sprintf("%d\r\n", i))
					want = append(want, fmt.Sprint(i))
				}
				w.pass(time.Hour)
				w.left(jansensQueue, 5)
				if q := w.queue("jansen"); len(w.owed()) != 0 || !strings.Contains(q.LastReason, answer[:3]) {
					t.Fatalf("%d returned, queue %+v", len(w.owed()), q)
				}
				mended.Store(true)
				w.login("jansen")
				w.pass(time.Minute)
				w.left(jansensQueue, 0)
				if m.bodies() != strings.Join(want, " ") {
					t.Fatal(m.bodies())
				}
			})
		})
	}
}

// One sender's mail is held for forged, the others' is taken: it waits, and stops nobody.
func TestAKeptMessageBlocksNobody(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		m.script = func(c *mxConn, line string) (string, bool) {
			return "550 5.7.23 SPF check failed", strings.HasPrefix(line, "MAIL") && strings.Contains(line, "bank")
		}
		w.jansen(m)
		w.pusher.Pause(true)
		w.enqueue(jansensQueue, mail.Envelope{From: "anna@bank.example"}, "kept\r\n", "info@jansen.example")
		w.mail("jansen", "1\r\n")
		w.mail("jansen", "2\r\n")
		w.pusher.Pause(false)
		w.pass(time.Minute)
		w.mail("jansen", "3\r\n")
		w.pass(time.Minute)
		w.left(jansensQueue, 1)
		w.pass(25 * time.Minute) // an attempt for the kept one alone, which brings nothing
		w.mail("jansen", "4\r\n")
		w.pass(time.Minute)
		left := w.left(jansensQueue, 1)
		if q := w.queue("jansen"); m.bodies() != "1 2 3 4" || len(w.owed()) != 0 || q.Failing || left[0].To[0].LastReply.Code != 550 {
			t.Fatal(m.bodies(), len(w.owed()), left)
		}
	})
}

// The world is believed as RFC 5321 has it; a smarthost is one's own, and can be set wrong.
func TestASmarthostThatWantsALoginKeepsTheMail(t *testing.T) {
	out := spool.OutboundQueue("[192.0.2.20]")
	for _, smart := range []bool{true, false} {
		story(t, func(t *testing.T, w *world) {
			w.serve("192.0.2.20:25", &mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
				return "530 5.7.1 Authentication required", strings.HasPrefix(line, "MAIL")
			}})
			w.enqueue(out, mail.Envelope{From: "info@jansen.example"}, "x\r\n", "anna@[192.0.2.20]")
			w.pass(time.Minute)
			o := w.owed()
			if smart && len(o) != 0 || !smart && (len(o) != 1 || o[0].To[0].Reply.Code != 530) {
				t.Fatalf("smarthost %v: returned %+v", smart, o)
			}
		}, func(c *Config) {
			if smart {
				c.Smarthost = "192.0.2.20"
			} else {
				c.OwnNetworks = []string{"192.0.2.20"} // the world, by its address
			}
		})
	}
}
