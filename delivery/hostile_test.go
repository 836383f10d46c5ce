package delivery

import (
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/spool"
)

// sendAndWantQueued queues a message. It fails the test unless the session ends within d with the given outcome and
// reason, leaving the message queued.
func (f *fixture) sendAndWantQueued(d time.Duration, outcome spool.Outcome, reason string) {
	f.t.Helper()
	f.enqueueFor("jansen", "hello\r\n")
	f.advance(d)
	f.wantQueued(customerQueue, 1)
	q := f.accountQueue("jansen")
	if q.LastOutcome != outcome || !strings.Contains(q.LastReason, reason) {
		f.t.Fatalf("outcome %s, words %q; want %s, %q", q.LastOutcome, q.LastReason, outcome, reason)
	}
	if q.Claim != nil {
		f.t.Fatal("the session is still running")
	}
	wait := q.Next.Sub(q.LastAttempt)
	isTooSoon := q.Failing && q.LastSuccess == 0 && wait < 19*time.Minute
	if isTooSoon || wait > 31*time.Minute {
		f.t.Fatal("the next attempt comes after", wait)
	}
}

// rawScript returns a script that passes the connection to f at the first command and then disconnects.
func rawScript(f func(c *mxConn)) func(c *mxConn, line string) (string, bool) {
	return func(c *mxConn, _ string) (string, bool) {
		f(c)
		return "drop", true
	}
}

func TestMisbehavingServers(t *testing.T) {
	for name, tc := range map[string]struct {
		m       *fakeMX
		within  time.Duration
		outcome spool.Outcome
		reason  string
	}{
		"refuses by its banner": {&fakeMX{banner: "554 5.7.1 go away"}, time.Second, spool.OutcomeFailed, "554 5.7.1 go away"},
		"greets, and refuses":   {&fakeMX{banner: "220-mx ESMTP\r\n521 5.7.1 blocked using bl.example"}, time.Second, spool.OutcomeFailed, "521 5.7.1 blocked using bl.example"},
		"is busy":               {&fakeMX{banner: "421 4.3.2 come back"}, time.Second, spool.OutcomeFailed, "421 4.3.2 come back"},
		"is no mail server":     {&fakeMX{banner: "SSH-2.0-OpenSSH_9.2"}, time.Second, spool.OutcomeFailed, "malformed reply"},
		"has a giant banner":    {&fakeMX{banner: "220 " + strings.Repeat("x", 1<<20)}, time.Second, spool.OutcomeFailed, "more than 4096 bytes"},
		"has an endless banner": {&fakeMX{banner: strings.Repeat("220-x\r\n", 10_000)}, time.Second, spool.OutcomeFailed, "more than 128 lines"},
		"talks before it is asked": {&fakeMX{banner: "220 hi\r\n250 ok\r\n250 ok\r\n250 ok\r\n354 ok\r\n250 ok"}, time.Second,
			spool.OutcomeFailed, "sent data with no command pending"},
		"knows no greeting at all": {&fakeMX{script: func(*mxConn, string) (string, bool) { return "500 what?", true }}, time.Second,
			spool.OutcomeFailed, "500 what?"},
		"never answers EHLO": {&fakeMX{script: func(*mxConn, string) (string, bool) { return "", true }}, 2 * time.Minute,
			spool.OutcomeFailed, "stopped responding"},
		"drips": {&fakeMX{script: rawScript(func(c *mxConn) {
			for {
				if _, err := io.WriteString(c.nc, "2"); err != nil {
					return
				}
				time.Sleep(10 * time.Second)
			}
		})}, 2 * time.Minute, spool.OutcomeFailed, "stopped responding"},
		"never answers MAIL": {&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return "", strings.HasPrefix(line, "MAIL")
		}}, 12 * time.Minute, spool.OutcomeLost, "stopped responding"},
		"answers with nonsense codes": {&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return "354 go", strings.HasPrefix(line, "MAIL")
		}}, time.Second, spool.OutcomeLost, "unexpected reply for this command"},
		"answers more than was asked": {&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return strings.Repeat("250 ok\r\n", 50) + "250 ok", strings.HasPrefix(line, "MAIL")
		}}, time.Second, spool.OutcomeLost, "more replies than"},
		"takes DATA of a refused sender": {&fakeMX{extensions: extensionsExcept("CHUNKING"), script: func(c *mxConn, line string) (string, bool) {
			switch {
			case strings.HasPrefix(line, "MAIL"):
				return "451 no", true
			case strings.HasPrefix(line, "RCPT"):
				return "250 ok", true
			case strings.HasPrefix(line, "DATA"):
				return "354 go", true
			}
			return "", false
		}}, time.Second, spool.OutcomeLost, "unexpected reply for this command"},
		"says 421 to the first message": {&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
			return "421 4.3.2 shutting down", strings.HasPrefix(line, "RCPT")
		}}, time.Second, spool.OutcomeLost, "421 4.3.2 shutting down"},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.addCustomer(tc.m)
				f.sendAndWantQueued(tc.within, tc.outcome, tc.reason)
				if got := tc.m.received(); len(got) != 0 {
					t.Fatal(got)
				}
			})
		})
	}
}

func TestPrematureSuccessReplyIsIgnored(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			if strings.HasPrefix(line, "BDAT") {
				c.reply("250 2.0.0 ok")
				time.Sleep(time.Minute) // stop reading
				return "drop", true
			}
			return "", false
		}})
		f.enqueueFor("jansen", strings.Repeat("0123456789\r\n", 100_000))
		f.advance(2 * time.Minute)
		f.wantQueued(customerQueue, 1)
		if q := f.accountQueue("jansen"); q.LastOutcome != spool.OutcomeLost || len(m.received()) != 0 {
			t.Fatalf("%+v", q)
		}
	})
}

func TestUnreachableServerIsTriedAgainAfterTwentyMinutes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.net.blackhole(customerAddr, true)
		start := time.Now()
		f.sendAndWantQueued(15*time.Second, spool.OutcomeFailed, "connection to 192.0.2.10:25 timed out after 10s")
		f.advance(19 * time.Minute)
		if n := len(f.net.dialled()); n != 1 {
			t.Fatal(n, "connections were tried")
		}
		f.net.blackhole(customerAddr, false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "hello" {
			t.Fatal(got)
		}
		if q := f.accountQueue("jansen"); q.LastCause != spool.CauseTimer || q.LastAttempt.Std().Sub(start).Round(time.Second) != 20*time.Minute {
			t.Fatalf("%+v", q)
		}
	})
}

func TestLoginPushesAtOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{extensions: allExtensions}
		f.addCustomer(m)
		m.close() // the customer is offline: connection refused
		for range 3 {
			f.enqueueFor("jansen", "hello\r\n")
		}
		f.advance(5 * time.Minute)
		f.wantQueued(customerQueue, 3)
		if q := f.accountQueue("jansen"); q.LastReason != "connect to 192.0.2.10:25: connection refused" {
			t.Fatal(q.LastReason)
		}
		m2 := f.serve(customerAddr, &fakeMX{extensions: allExtensions})
		f.login("jansen")
		f.advance(100 * time.Millisecond)
		if got := m2.received(); len(got) != 3 {
			t.Fatal(len(got), "arrived")
		}
		if f.metric("delivery_login_first_byte_seconds") != 1 {
			t.Fatal("the time to the first byte was not measured")
		}
	})
}

// The interrupted message records the lost connection and waits for its retry. All others arrive on the next
// connection.
func TestConnectionLostInTheMiddle(t *testing.T) {
	for _, reply := range []string{"keep and drop", "drop"} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			m.onData = func(c *mxConn, a *receivedMessage) string {
				if c.n == 1 && strings.HasPrefix(a.body, "3") {
					return reply
				}
				return "250 2.0.0 ok"
			}
			f.addCustomer(m)
			f.scheduler.Pause(true)
			for i := range 6 {
				f.enqueueFor("jansen", string(rune('1'+i))+"\r\n")
			}
			f.scheduler.Pause(false)
			f.advance(time.Minute)
			left := f.wantQueued(customerQueue, 1)
			if q := f.accountQueue("jansen"); q.LastOutcome != spool.OutcomeDone || !strings.Contains(q.LastReason, "connection lost") || m.connections() != 2 {
				t.Fatalf("%+v", q)
			}
			if r := left[0].To[0].LastReply; r.Code != 0 || !strings.Contains(r.Text, "connection lost") || left[0].Attempts != 1 {
				t.Fatalf("%+v", left)
			}
			if n := f.metric("delivery_duplicates_possible_total"); n < 1 || n > 4 {
				t.Fatal(n, "possible duplicates were counted")
			}
			f.advance(20 * time.Minute)
			f.wantQueued(customerQueue, 0)
			want := "1 2 4 5 6 3"
			if reply == "keep and drop" {
				want = "1 2 3 4 5 6 3" // an unavoidable duplicate
			}
			if got := m.bodies(); got != want {
				t.Fatal(got)
			}
		})
	}
}

func TestServerThatEndsConnectionsAfterSomeMessages(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(c *mxConn, line string) (string, bool) {
			if c.count == 3 && strings.HasPrefix(line, "MAIL") {
				c.reply("421 4.7.0 too many messages in this connection")
				return "drop", true
			}
			return "", false
		}
		f.addCustomer(m)
		f.scheduler.Pause(true)
		want := ""
		for i := range 10 {
			f.enqueueFor("jansen", string(rune('a'+i))+"\r\n")
			want += string(rune('a'+i)) + " "
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != strings.TrimSpace(want) || m.connections() != 4 {
			t.Fatal(got, m.connections())
		}
	})
}

func TestServerOutOfStepGetsTheMessageAgain(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		done := false
		m.script = func(c *mxConn, line string) (string, bool) {
			if c.count == 2 && !done && strings.HasPrefix(line, "MAIL") {
				done = true
				return "503 5.5.1 sender already given", true
			}
			return "", false
		}
		f.addCustomer(m)
		f.scheduler.Pause(true)
		for i := range 3 {
			f.enqueueFor("jansen", string(rune('1'+i))+"\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if got := m.bodies(); got != "1 2 3" || m.connections() != 1 {
			t.Fatal(got, m.connections())
		}
	})
}

func TestRejectedBDATFallsBackToDATA(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			return "500 5.5.2 unknown command", strings.HasPrefix(line, "BDAT")
		}})
		f.enqueueFor("jansen", "1\r\nMAIL FROM:<evil@example.net>\r\n")
		f.enqueueFor("jansen", "2\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		if got := m.received(); len(got) != 2 || !strings.HasPrefix(got[0].body, "1\r\nMAIL") || m.connections() != 2 {
			t.Fatal(got, m.connections())
		}
	})
}

// A message that makes the server disconnect is sent last after its second attempt.
func TestOneBadMessageDoesNotBlockTheQueue(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: extensionsExcept("CHUNKING"), onData: func(_ *mxConn, a *receivedMessage) string {
			if strings.HasPrefix(a.body, "poison") {
				return "drop"
			}
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "poison\r\n")
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		f.scheduler.Pause(false)
		f.advance(61 * time.Minute)
		left := f.wantQueued(customerQueue, 1)
		if m.bodies() != "1 2" || left[0].Attempts < 3 {
			t.Fatalf("%s, left: %+v", m.bodies(), left)
		}
	})
}

func TestWatchdogEndsAHangingSession(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(time.Hour)
			return "250 ok"
		}})
		f.sendAndWantQueued(11*time.Minute, spool.OutcomeLost, "stopped responding")
	})
}

func TestSessionLimitStartsNewSession(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(9 * time.Minute)
			return "250 ok"
		}})
		f.scheduler.Pause(true)
		for range 12 {
			f.enqueueFor("jansen", "x\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 0)
		if len(m.received()) != 12 || m.connections() != 2 {
			t.Fatal(len(m.received()), "messages over", m.connections(), "connections")
		}
	})
}
