package delivery

import (
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

const failoverQueue = spool.QueueName("out/world.example")

// addTwoMXHosts gives world.example a primary and a backup MX host. A nil server refuses connections.
func (f *fixture) addTwoMXHosts(first, second *fakeMX) {
	f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "mx2.world.example.", Pref: 20}, {Host: "mx1.world.example.", Pref: 10}}}
	f.dns.addrs = map[string][]netip.Addr{"mx1.world.example": addrs("192.0.2.51"), "mx2.world.example": addrs("192.0.2.52")}
	if first != nil {
		f.serve("192.0.2.51:25", first)
	}
	if second != nil {
		f.serve("192.0.2.52:25", second)
	}
}

// replyTo returns a script that replies to verb with text. If text ends in "$", the server then disconnects.
func replyTo(verb, text string) func(*mxConn, string) (string, bool) {
	return func(c *mxConn, line string) (string, bool) {
		if !strings.HasPrefix(line, verb) {
			return "", false
		}
		if last, ok := strings.CutSuffix(text, "$"); ok {
			c.reply(last)
			return "drop", true
		}
		return text, true
	}
}

// "the SMTP client MUST be able to try (and retry) each of the relevant addresses in this list
// in order, until a delivery attempt succeeds" (RFC 5321 section 5.1).
func TestNextMXIsTriedAfterDeferral(t *testing.T) {
	for name, script := range map[string]func(*mxConn, string) (string, bool){
		"451 to MAIL":            replyTo("MAIL", "451 4.3.0 disk full"),
		"421 to MAIL":            replyTo("MAIL", "421 4.3.2 shutting down$"),
		"451 to RCPT":            replyTo("RCPT", "451 4.3.0 no directory"),
		"451 to DATA":            replyTo("DATA", "451 4.3.0 disk full"),
		"hangs up at MAIL":       replyTo("MAIL", "$"),
		"hangs up after its 451": replyTo("RCPT", "451 4.3.0 not now$"),
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				first, second := &fakeMX{extensions: extensionsExcept("CHUNKING"), script: script}, &fakeMX{extensions: allExtensions}
				f.addTwoMXHosts(first, second)
				f.scheduler.Pause(true)
				for _, body := range []string{"1\r\n", "2\r\n", "3\r\n"} {
					f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, body, "info@world.example")
				}
				f.scheduler.Pause(false)
				f.advance(time.Minute)
				f.wantQueued(failoverQueue, 0)
				if second.bodies() != "1 2 3" || first.connections() != 1 || second.connections() != 1 {
					t.Errorf("%q arrived; %d and %d connections", second.bodies(), first.connections(), second.connections())
				}
			})
		})
	}
}

// Waiting mail is offered to the first server before failover, but not all of a long queue.
func TestALongQueueIsNotShownToAServerThatTakesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var rcpts atomic.Int32
		first, second := &fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "RCPT") {
				rcpts.Add(1)
				return "451 4.7.1 greylisted", true
			}
			return "", false
		}}, &fakeMX{extensions: allExtensions}
		f.addTwoMXHosts(first, second)
		f.scheduler.Pause(true)
		const messages = 4 * plan.MaxDeferredJobs
		for range messages {
			f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "info@world.example")
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(failoverQueue, 0)
		if limit := int32(plan.MaxDeferredJobs + f.config().WindowMessages); len(second.received()) != messages || rcpts.Load() < plan.MaxDeferredJobs || rcpts.Load() > limit {
			t.Errorf("%d arrived of %d; the first server was asked for %d, want %d to %d", len(second.received()), messages, rcpts.Load(), plan.MaxDeferredJobs, limit)
		}
	})
}

// Recipients over the server's limit are retried in a new transaction, however many other recipients are deferred.
func TestExcessRecipientsAreRetriedAmongManyDeferrals(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		first := &fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			switch {
			case strings.HasPrefix(line, "RCPT TO:<grey@"):
				return "451 4.7.1 greylisted", true
			case strings.HasPrefix(line, "RCPT") && len(c.to) > 0:
				return "452 4.5.3 too many recipients", true
			}
			return "", false
		}}
		f.addTwoMXHosts(first, &fakeMX{extensions: allExtensions, script: replyTo("RCPT", "452 4.3.1 full")})
		f.scheduler.Pause(true)
		for range 3 * plan.MaxDeferredJobs / 2 {
			f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "grey@world.example", "a@world.example", "b@world.example")
		}
		f.scheduler.Pause(false)
		f.advance(30 * time.Second)
		n := map[string]int{}
		for _, m := range first.received() {
			n[strings.Join(m.to, " ")]++
		}
		if a, b := n["<a@world.example>"], n["<b@world.example>"]; a != b || a < plan.MaxDeferredJobs {
			t.Errorf("in 30 s %v", n)
		}
	}, func(c *Config) { c.WindowMessages = 4 })
}

// The first server defers the message, and it exceeds the second server's size limit. It must not bounce.
func TestBackupMXSizeLimitDoesNotBounceDeferredMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addTwoMXHosts(&fakeMX{extensions: extensionsExcept("CHUNKING"), script: replyTo("RCPT", "451 4.7.1 greylisted")}, &fakeMX{extensions: []string{"SIZE 100"}})
		f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, strings.Repeat("x", 200)+"\r\n", "info@world.example")
		f.advance(time.Minute)
		left := f.wantQueued(failoverQueue, 1)
		if o := f.pendingDSNs(); len(o) != 0 || left[0].To[0].LastReply.Code != 451 {
			t.Fatalf("returned %+v, left %+v", o, left)
		}
	})
}

func TestAMessageIsDeferredWhenNoServerTakesIt(t *testing.T) {
	for name, second := range map[string]*fakeMX{
		"nor does the second": {extensions: allExtensions, script: replyTo("RCPT", "452 4.3.1 full, too")},
		"the second is down":  nil,
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				first := &fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
					return "451 4.7.1 greylisted", strings.HasPrefix(line, "RCPT TO:<grey@")
				}}
				f.addTwoMXHosts(first, second)
				f.scheduler.Pause(true)
				f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "1\r\n", "grey@world.example", "info@world.example")
				f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "2\r\n", "info@world.example")
				f.scheduler.Pause(false)
				f.advance(time.Minute)
				left := f.wantQueued(failoverQueue, 1)
				want := "451 4.7.1 greylisted"
				if second != nil {
					want = "452 4.3.1 full, too"
				}
				if r := left[0].To; first.bodies() != "1 2" || len(r) != 1 || r[0].LastReply.String() != want || left[0].Attempts != 1 || len(f.pendingDSNs()) != 0 {
					t.Errorf("%q arrived; left: %+v", first.bodies(), left)
				}
				if q, _, _ := f.scheduler.State.Queue(failoverQueue); q.Failing || q.LastOutcome != spool.OutcomeDone {
					t.Errorf("%+v", q)
				}
				f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, "3\r\n", "info@world.example")
				f.advance(time.Minute)
				if first.bodies() != "1 2 3" {
					t.Errorf("%q arrived: new mail does not go to the first server", first.bodies())
				}
			})
		})
	}
}

// A server may scan a message for ten minutes before it replies (RFC 5321 section 4.5.3.2.6). Triggering the queue
// meanwhile must not cause a duplicate.
func TestTriggerDoesNotAbortWaitForFinalReply(t *testing.T) {
	tier.LongUnderRace(t)
	for name, trigger := range map[string]func(*fixture){
		"sendmail -q in a cron table": func(f *fixture) { f.trigger(customerQueue, spool.CauseOperator) },
		"logins":                      func(f *fixture) { f.login("jansen") },
	} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			m.onData = acceptAfter(9 * time.Minute)
			f.addCustomer(m)
			f.enqueueFor("jansen", "1\r\n")
			f.enqueueFor("jansen", "2\r\n")
			for range 20 {
				f.advance(time.Minute)
				trigger(f)
			}
			f.wantQueued(customerQueue, 0)
			if got := m.bodies(); got != "1 2" || m.connections() != 1 {
				t.Errorf("%s: %q arrived over %d connections", name, got, m.connections())
			}
		})
	}
}

// At 33.6 kbit/s, the socket's send buffer takes a minute to drain. A login or operator trigger meanwhile must not
// cause a duplicate.
func TestTriggerDoesNotAbortSlowTransfer(t *testing.T) {
	for _, size := range []int{200_000, 1_000_000} { // smaller and larger than the send buffer
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			f.net.setBandwidth(33_600, 200*time.Millisecond)
			f.addCustomer(m)
			f.enqueueFor("jansen", strings.Repeat(strings.Repeat("x", 62)+"\r\n", size/64))
			for range 30 {
				f.advance(10 * time.Second)
				f.login("jansen")
				f.trigger(customerQueue, spool.CauseOperator)
			}
			f.wantQueued(customerQueue, 0)
			if n := len(m.received()); n != 1 || m.connections() != 1 {
				t.Errorf("%d octets arrived %d times over %d connections", size, n, m.connections())
			}
		})
	}
}

// Unsent data of an aborted connection must be discarded. Otherwise it could arrive in addition to the copy sent on
// the next connection.
func TestAbortDiscardsUnsentData(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var mails atomic.Int32
		m := f.addCustomer(&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "MAIL") {
				if mails.Add(1) == 2 {
					time.Sleep(20 * time.Minute)
				}
			}
			return "", false
		}})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", strings.Repeat(strings.Repeat("x", 62)+"\r\n", 3000))
		f.scheduler.Pause(false)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if n := len(m.received()); n != 2 || m.connections() != 2 {
			t.Errorf("%d messages arrived over %d connections", n, m.connections())
		}
	})
}

// A connection's link may be gone, so a login aborts a stalled connection early.
func TestALoginEndsAConnectionThatIsDead(t *testing.T) {
	for _, verb := range []string{"RCPT", "BDAT"} { // at BDAT, the message has been written but is never received
		withFixture(t, func(t *testing.T, f *fixture) {
			first := true
			m := f.addCustomer(&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
				if !first || !strings.HasPrefix(line, verb) {
					return "", false
				}
				first = false
				time.Sleep(time.Hour)
				return "drop", true
			}})
			f.enqueueFor("jansen", strings.Repeat("x", 10_000)+"\r\n")
			f.advance(10 * time.Second)
			f.login("jansen")
			f.advance(spool.LivenessTimeout + time.Second)
			if f.wantQueued(customerQueue, 0); len(m.received()) != 1 {
				t.Error(verb, len(m.received()), "arrived")
			}
		})
	}
}
