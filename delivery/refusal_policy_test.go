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

// While a server rejects all mail, nothing bounces. Once it is fixed, all mail arrives in order.
func TestMisconfiguredServerBouncesNothing(t *testing.T) {
	for _, refusal := range []string{"MAIL 530 5.7.1 Client was not authenticated", "MAIL 550 client host blocked",
		"RCPT 554 5.7.1 <info@jansen.example>: Relay access denied", "RCPT 504 5.5.2 <mx1>: Helo command rejected: need fully-qualified hostname",
		"RCPT 554 5.7.1 Access denied", "DATA 554 5.3.1 Insufficient system storage", "end 554 5.3.5 Local configuration error"} {
		t.Run(refusal, func(t *testing.T) {
			forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
				verb, reply, _ := strings.Cut(refusal, " ")
				var fixed atomic.Bool
				m.script = func(c *mxConn, line string) (string, bool) {
					return reply, !fixed.Load() && strings.HasPrefix(line, verb)
				}
				m.onData = func(*mxConn, *receivedMessage) string {
					if verb == "end" && !fixed.Load() {
						return reply
					}
					return "250 2.0.0 ok"
				}
				if verb == "DATA" && m.banner == "" && slices.Contains(m.extensions, "CHUNKING") {
					t.Skip("it is never asked for DATA")
				}
				f.addCustomer(m)
				var want []string
				for i := range 5 {
					f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
					want = append(want, fmt.Sprint(i))
				}
				f.advance(time.Hour)
				f.wantQueued(customerQueue, 5)
				if q := f.accountQueue("jansen"); len(f.pendingDSNs()) != 0 || !strings.Contains(q.LastReason, reply[:3]) {
					t.Fatalf("%d returned, queue %+v", len(f.pendingDSNs()), q)
				}
				fixed.Store(true)
				if f.problem(customerQueue) != nil {
					f.login("jansen")
				} else { // nothing suggests a repair, so a login does not shorten the delay
					f.trigger(customerQueue, spool.CauseOperator)
				}
				f.advance(time.Minute)
				f.wantQueued(customerQueue, 0)
				if m.bodies() != strings.Join(want, " ") {
					t.Fatal(m.bodies())
				}
			})
		})
	}
}

// The server rejects one sender's mail as forged and accepts the rest. That message stays queued without blocking
// the others.
func TestDeferredMessageDoesNotBlockQueue(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(c *mxConn, line string) (string, bool) {
			return "550 5.7.23 SPF check failed", strings.HasPrefix(line, "MAIL") && strings.Contains(line, "bank")
		}
		f.addCustomer(m)
		f.scheduler.Pause(true)
		f.enqueue(customerQueue, mail.Envelope{From: "anna@bank.example"}, "kept\r\n", "info@jansen.example")
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.enqueueFor("jansen", "3\r\n")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 1)
		f.advance(25 * time.Minute) // an unsuccessful attempt for the deferred message alone
		f.enqueueFor("jansen", "4\r\n")
		f.advance(time.Minute)
		left := f.wantQueued(customerQueue, 1)
		if q := f.accountQueue("jansen"); m.bodies() != "1 2 3 4" || len(f.pendingDSNs()) != 0 || q.Failing || left[0].To[0].LastReply.Code != 550 {
			t.Fatal(m.bodies(), len(f.pendingDSNs()), left)
		}
	})
}

// A 5xx reply from a remote server is final, as in RFC 5321. A smarthost is part of the operator's setup and may be
// misconfigured.
func TestASmarthostThatWantsALoginKeepsTheMail(t *testing.T) {
	out := spool.OutboundQueue("[192.0.2.20]")
	for _, smarthost := range []bool{true, false} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
				return "530 5.7.1 Authentication required", strings.HasPrefix(line, "MAIL")
			}})
			f.enqueue(out, mail.Envelope{From: "info@jansen.example"}, "x\r\n", "anna@[192.0.2.20]")
			f.advance(time.Minute)
			o := f.pendingDSNs()
			if smarthost && len(o) != 0 || !smarthost && (len(o) != 1 || o[0].To[0].Reply.Code != 530) {
				t.Fatalf("smarthost %v: returned %+v", smarthost, o)
			}
		}, func(c *Config) {
			if smarthost {
				c.Smarthost = "192.0.2.20"
			} else {
				c.OwnNetworks = []string{"192.0.2.20"} // allow direct delivery to the address literal
			}
		})
	}
}

// While one of an account's routes is down, all mail from other customers is a wake-up message. It must not shorten
// the time in which a broken filter on another route can be repaired.
func TestWakeUpsDoNotUseUpTheAttemptsOfRefusedMail(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.onData = func(*mxConn, *receivedMessage) string { return "550 5.7.1 message rejected as spam" }
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for range 10 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 10)
		for range 10 {
			f.trigger(customerQueue, spool.CauseWakeup)
			f.advance(time.Minute)
		}
		for _, msg := range f.wantQueued(customerQueue, 10) {
			if msg.Attempts != 1 {
				t.Fatalf("%d attempts, want 1", msg.Attempts)
			}
		}
	})
}
