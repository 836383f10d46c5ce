package delivery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// backlog queues n numbered messages for each recipient in turn, and then reports a login.
func (f *fixture) backlog(n int, users ...string) {
	f.scheduler.Pause(true)
	for i := range n * len(users) {
		f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i), users[i/n]+"@jansen.example")
	}
	f.login("jansen")
	f.scheduler.Pause(false)
}

// count returns how often the server has received a command.
func (m *fakeMX) count(command string) int { return strings.Count(m.transcript(), command) }

// replyWhile returns a script that replies to a command with text for the given time.
func replyWhile(d time.Duration, command, text string) func(*mxConn, string) (string, bool) {
	end := time.Now().Add(d)
	return func(_ *mxConn, line string) (string, bool) {
		return text, strings.HasPrefix(line, command) && time.Now().Before(end)
	}
}

func TestLimitPerConnectionDelaysNoOutboundMail(t *testing.T) {
	for name, limit := range map[string]string{"server": "direct", "operator": "direct/messages=2"} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := &fakeMX{extensions: extensionsExcept("CHUNKING"), script: func(c *mxConn, line string) (string, bool) {
					return "451 4.3.0 not now", strings.HasPrefix(line, "MAIL") && c.count == 2
				}}
				f.addTwoMXHosts(m, nil)
				f.scheduler.Pause(true)
				for i := range 5 {
					f.enqueue(failoverQueue, mail.Envelope{From: "sender@example.net"}, fmt.Sprintf("%d\r\n", i), "info@world.example")
				}
				f.scheduler.Pause(false)
				f.advance(time.Second)
				hadErrors := m.count("MAIL") > 5
				if m.bodies() != "0 1 2 3 4" || m.connections() != 3 || hadErrors != (name == "server") {
					t.Errorf("%q arrived over %d connections:\n%s", m.bodies(), m.connections(), m.transcript())
				}
			}, func(c *Config) {
				c.SmarthostRules = []SmarthostRule{{Route: limit, Domains: []string{"world.example"}}}
			})
		})
	}
}

func TestRelayDenialAfterTheDataCausesNoReconnect(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{onData: func(*mxConn, *receivedMessage) string { return "454 4.7.1 Relay access denied" }})
		f.backlog(10, "anna")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 10)
		if m.connections() != 1 {
			t.Errorf("%d connections, want 1", m.connections())
		}
	})
}

func TestFullMailboxCostsFewErrors(t *testing.T) {
	forMainModes(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = replyWhile(time.Hour, "RCPT TO:<full@", "452 4.2.2 mailbox is full")
		f.addCustomer(m)
		f.backlog(40, "full", "anna")
		f.advance(time.Minute)
		for _, msg := range f.wantQueued(customerQueue, 40) {
			if reply := msg.To[0].LastReply; reply.Code != 452 {
				t.Fatalf("a waiting message shows %q", reply)
			}
		}
		f.advance(58 * time.Minute)
		if n := m.count("<full@"); n > 25 {
			t.Errorf("%d errors in an hour", n)
		}
		f.advance(2 * time.Minute)
		f.wantQueued(customerQueue, 0)
	})
}

func TestSmallMessageIsTriedAtANearlyFullMailbox(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{onData: func(_ *mxConn, msg *receivedMessage) string {
			if len(msg.body) > 100 {
				return "452 4.2.2 over quota"
			}
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		for range 10 {
			f.enqueueFor("jansen", strings.Repeat("large\r\n", 50))
		}
		f.backlog(1, "info")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 10)
		if n := m.count("DATA"); n != 11 {
			t.Errorf("%d transfers, want one for each message", n)
		}
	})
}

// The messages at the head look like a failure of the route.
func TestWrongScopeCostsOnlyTime(t *testing.T) {
	for reply, delay := range map[string]time.Duration{"451 not now": 40 * time.Second, "450 4.7.1 sender rate limit exceeded": time.Second} {
		withFixture(t, func(t *testing.T, f *fixture) {
			m := f.addCustomer(&fakeMX{script: replyTo("MAIL FROM:<bad", reply)})
			f.scheduler.Pause(true)
			for range 30 {
				f.enqueue(customerQueue, mail.Envelope{From: "bad@example.net"}, "bad\r\n", "info@jansen.example")
			}
			f.backlog(1, "info")
			f.advance(delay)
			f.wantQueued(customerQueue, 30)
			f.advance(16 * time.Minute)
			before := m.count("MAIL")
			f.enqueueFor("jansen", "new\r\n")
			f.advance(time.Minute)
			if n := m.count("MAIL") - before; m.bodies() != "0 new" || n > 5 {
				t.Errorf("%s: %q arrived, and new mail caused %d transactions", reply, m.bodies(), n)
			}
		})
	}
}

func TestGreylistedMailIsRetriedAfterFiveMinutes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{script: replyWhile(5*time.Minute, "RCPT", "450 4.2.0 Greylisted")})
		f.backlog(10, "anna")
		f.advance(5*time.Minute + 15*time.Second)
		f.wantQueued(customerQueue, 0)
		if m.connections() != 2 {
			t.Errorf("%d connections, want 2", m.connections())
		}
	})
}

func TestDebouncedLoginEndsAStalledConnection(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{script: replyWhile(time.Second, "RCPT", "")})
		f.backlog(2, "anna")
		f.advance(5 * time.Second)
		f.login("jansen")
		f.advance(spool.LivenessTimeout + time.Second)
		f.wantQueued(customerQueue, 0)
	})
}

// Guarantee B37.
func TestRouteIsRetriedWhileAnotherHangs(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		office := f.addCustomer(&fakeMX{script: replyTo("MAIL", "")})
		cloud := f.serve("192.0.2.20:25", &fakeMX{script: replyWhile(12*time.Second, "EHLO", "421 4.3.2 restarting")})
		f.setDomain(directory.KindPush, "192.0.2.20")
		f.backlog(2, "anna", "bob")
		f.advance(20 * time.Second)
		f.enqueueFor("jansen", "new\r\n", "bob@jansen.example")
		f.advance(time.Second)
		if cloud.bodies() != "2 3 new" || office.connections() != 1 {
			t.Errorf("the cloud has %q, and the office had %d connections", cloud.bodies(), office.connections())
		}
	})
}

func TestHeldMailOfAFormerRouteCausesNoSessions(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{})
		f.setDomain(directory.KindPush, "192.0.2.30")
		id := f.enqueueFor("jansen", "held\r\n", "bob@jansen.example")
		f.advance(time.Second)
		f.act(spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: customerQueue, ID: id}}})
		f.setDomain(directory.KindPush, "")
		f.advance(39 * time.Minute)
		if n := f.metric("delivery_sessions_total"); n != 2 {
			t.Errorf("%v sessions, want 2", n)
		}
	})
}

func TestFullMailboxMovesTheBacklogToTheNextAddress(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		first := &fakeMX{script: replyTo("RCPT", "452 4.2.2 mailbox is full")}
		f.addTwoMXHosts(first, &fakeMX{})
		f.dns.addrs["mail.jansen.example"] = addrs("192.0.2.51", "192.0.2.52")
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example"}})
		f.backlog(30, "anna")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if n := first.count("RCPT"); n != 3 {
			t.Errorf("the first address got %d messages, want 3", n)
		}
	})
}
