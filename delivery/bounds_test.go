package delivery

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// These tests cover the parts of guarantee B38 that TestGeneratedBacklogs does not reach.

// addWorkingCustomer is like addCustomer, and delivers a first message to info.
func (f *fixture) addWorkingCustomer(m *fakeMX) *fakeMX {
	f.addCustomer(m)
	f.enqueueFor("jansen", "hello\r\n")
	f.advance(time.Minute)
	f.wantQueued(customerQueue, 0)
	return m
}

// refuseBad returns a server that answers the data of messages that begin with "bad" with reply.
func refuseBad(reply string) *fakeMX {
	return &fakeMX{onData: func(_ *mxConn, msg *receivedMessage) string {
		if strings.HasPrefix(msg.body, "bad") {
			return reply
		}
		return "250 ok"
	}}
}

func (f *fixture) wantAlert(want bool) {
	f.t.Helper()
	if p := f.problem(customerQueue); (p != nil) != want {
		f.t.Fatalf("delivery problem: %+v", p)
	}
}

func TestBrokenFilterRaisesTheAlertAndBouncesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addWorkingCustomer(refuseBad("554 5.7.1 spam"))
		for range 10 {
			f.wantAlert(false)
			f.enqueueFor("jansen", "bad\r\n")
			f.advance(time.Second)
		}
		f.wantAlert(true)
		f.deliverOther("info")
		f.wantQueued(customerQueue, 10)
		f.wantAlert(false)
		if n := m.count("DATA"); n != 12 {
			t.Errorf("%d transfers, want one for each message", n)
		}
	})
}

func TestKeptMailBouncesAfterFiveDays(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addWorkingCustomer(refuseBad("554 5.7.1 spam"))
		f.enqueueFor("jansen", "bad\r\n")
		f.advance(64 * time.Hour)
		if n := m.count("DATA") - 2; n != 18 {
			t.Errorf("%d retries, want four in the first five hours and then one every four hours", n)
		}
		f.fastForward(55 * time.Hour)
		f.wantBounces(0)
		f.advance(5 * time.Hour)
		f.wantBounces(1)
	})
}

func TestServerThatDefersEverySenderRaisesTheAlert(t *testing.T) {
	for command, alert := range map[string]bool{"MAIL": true, "EHLO": true, "MAIL FROM:<sender": false} {
		withFixture(t, func(t *testing.T, f *fixture) {
			reply := "452 4.3.1 no room"
			if command == "EHLO" {
				reply = "421 4.3.1 no room"
			}
			f.addCustomer(&fakeMX{script: replyWhile(3*time.Hour, command, reply)})
			f.backlog(1, "anna")
			f.advance(99 * time.Minute)
			f.wantAlert(false)
			f.advance(21 * time.Minute)
			f.wantAlert(alert)
			f.advance(90 * time.Minute)
			f.wantQueued(customerQueue, 0)
			f.wantAlert(false)
		})
	}
}

func TestFullMailboxRaisesNoAlert(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(&fakeMX{script: replyTo("RCPT TO:<full@", "452 no")})
		f.backlog(30, "full")
		f.advance(time.Hour)
		f.wantAlert(false)
	})
}

func TestRejectedAddressesAreRationedUntilOneIsAccepted(t *testing.T) {
	for _, release := range []string{"new mail", "operator", "route"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			var broken atomic.Bool
			m := f.addWorkingCustomer(&fakeMX{script: func(_ *mxConn, line string) (string, bool) {
				return "550 nope", broken.Load() && strings.HasPrefix(line, "RCPT")
			}})
			broken.Store(true)
			users := junkRecipients(30)
			f.enqueueBatch("kept", users...)
			f.advance(5 * time.Hour)
			if n := m.count("RCPT") - 31; n != 4 {
				t.Errorf("%d repeated rejections in five hours, want a probe and three retries", n)
			}
			broken.Store(false)
			switch release {
			case "new mail":
				f.enqueueFor("jansen", "new\r\n", users[7])
			case "operator":
				f.trigger(customerQueue, spool.CauseOperator)
			case "route":
				f.markRouteChanged()
				f.trigger(customerQueue, spool.CauseSweep)
			}
			f.advance(time.Second)
			f.wantQueued(customerQueue, 0)
			f.wantBounces(0)
		})
	}
}

func TestFallbackRefusalKeepsTheFastRetries(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		fallback := f.serve("192.0.2.20:25", &fakeMX{script: replyTo("RCPT TO:<anna@", "550 5.1.1 user unknown")})
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "192.0.2.10"}, FallbackRoute: nexthop.Route{Host: "192.0.2.20"}})
		f.backlog(1, "anna")
		f.advance(40 * time.Second)
		if q := f.accountQueue("jansen"); !strings.Contains(q.LastReason, "refused") || strings.Contains(q.LastReason, "550") {
			t.Errorf("the route shows %q", q.LastReason)
		}
		f.enqueueFor("jansen", "new\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 1)
		f.serve(customerAddr, &fakeMX{})
		f.advance(40 * time.Second)
		f.wantQueued(customerQueue, 0)
		if n := fallback.count("<anna@"); n != 1 {
			t.Errorf("the fallback has refused the message %d times", n)
		}
	})
}

// sendNewsletter queues outbound mail of an account, one message a second.
func (f *fixture) sendNewsletter(login, body string, n int) {
	f.copies = []spool.Copy{{Sender: &spool.Sender{Login: mail.Login(login)}}}
	for i := range n {
		from := mail.Address(fmt.Sprintf("bounce-%d@%s.example", i, login))
		f.enqueue(failoverQueue, mail.Envelope{From: from}, body+"\r\n", fmt.Sprintf("reader%d@world.example", i))
		f.advance(time.Second)
	}
}

func TestThrottledSendersDelayNoOtherCustomer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := refuseBad("421 4.7.30 later")
		f.addTwoMXHosts(m, nil)
		for i, login := range []string{"bakker", "visser", "smit", "mulder"} {
			f.sendNewsletter(login, "bad", 20)
			if n := m.connections(); i == 0 && n != plan.ErrorBudget {
				t.Errorf("%d connections for the newsletter", n)
			}
			f.advance(6 * time.Minute)
			f.sendNewsletter("jansen", "good", 1)
			f.wantQueued(failoverQueue, 20*(i+1))
		}
	})
}

func TestThrottledSourceAddressSlowsAllMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := refuseBad("421 4.7.28 later")
		f.addTwoMXHosts(m, nil)
		f.dns.mx["world.example"] = f.dns.mx["world.example"][1:]
		for i := range 30 {
			f.sendNewsletter(fmt.Sprint("customer", i), "bad", 1)
		}
		f.advance(30 * time.Minute)
		if n := m.connections(); n != 3*plan.ErrorBudget {
			t.Errorf("%d connections, want three each at once and after 5 and 15 minutes", n)
		}
	})
}

func TestNewsletterDelaysNoOtherMailOfItsAccount(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := refuseBad("421 4.7.0 suspicious")
		f.addTwoMXHosts(m, nil)
		f.sendNewsletter("bakker", "bad", 20)
		f.enqueue(failoverQueue, mail.Envelope{From: "anna@bakker.example"}, "good\r\n", "piet@world.example")
		f.advance(time.Second)
		f.wantQueued(failoverQueue, 20)
	})
}

func TestPauseQuotesNoReplyToOtherCustomers(t *testing.T) {
	for _, rules := range [][]SmarthostRule{nil, {{Route: "192.0.2.61", Accounts: []string{"other"}}}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			queues := f.addGoogleDomains(2, &fakeMX{script: replyTo("MAIL", "421 4.7.0 TSS04 secret@bakker.example$")})
			f.submit("bakker", "secret@bakker.example", "world0.example", "x")
			f.advance(time.Minute)
			f.submit("jansen", "anna@jansen.example", "world1.example", "x")
			f.advance(time.Minute)
			q := f.queueRecord(queues[1])
			quoted := q.ConnectError() + f.wantQueued(queues[1], 1)[0].To[0].LastReply.Text
			if strings.Contains(quoted, "secret") {
				t.Errorf("a DSN would quote %q", quoted)
			}
		}, withRules(rules...), func(c *Config) { c.ReplyRules = []string{`google 421 "tss04" pause 4h`} })
	}
}

// enqueueFromStrangers queues n messages from different senders at once.
func (f *fixture) enqueueFromStrangers(n int, body string) {
	f.scheduler.Pause(true)
	for i := range n {
		from := mail.Address(fmt.Sprintf("info@sender%d.example", i))
		f.enqueue(customerQueue, mail.Envelope{From: from}, body+"\r\n", "info@jansen.example")
	}
	f.scheduler.Pause(false)
}

func TestGoodMailSoonPassesManyMessagesThatAreCutOff(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(refuseBad("421 4.3.0 no"))
		f.enqueueFromStrangers(90, "bad")
		f.enqueueFromStrangers(1, "good")
		f.advance(2 * time.Minute)
		f.wantQueued(customerQueue, 90)
	})
}

func TestAcceptanceOfTheSmallestMessageReleasesTheRest(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		ready := time.Now().Add(3 * time.Minute)
		f.addWorkingCustomer(&fakeMX{onData: func(_ *mxConn, msg *receivedMessage) string {
			if msg.body != "hello\r\n" && time.Now().Before(ready) {
				return "451 4.3.0 no"
			}
			return "250 ok"
		}})
		f.enqueueFromStrangers(2, "a longer one")
		f.enqueueFromStrangers(1, "short")
		f.advance(3 * time.Minute)
		f.wantQueued(customerQueue, 0)
	})
}

func TestRateLimitAtRcptIsRetriedForMinutes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{script: replyWhile(12*time.Minute, "RCPT", "550 5.7.1 rate limit exceeded")})
		f.backlog(1, "info")
		f.advance(24 * time.Minute)
		f.wantQueued(customerQueue, 0)
		f.wantBounces(0)
	})
}

// A probe has the null sender, which passes the check.
func TestBrokenSenderCheckBouncesNothing(t *testing.T) {
	for _, reply := range []string{"553 5.1.8 Domain of sender address does not exist", "550 Sender verify failed"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			var isBroken, isProbe atomic.Bool
			f.addWorkingCustomer(&fakeMX{script: func(_ *mxConn, line string) (string, bool) {
				if strings.HasPrefix(line, "MAIL") {
					isProbe.Store(strings.Contains(line, "<>"))
				}
				return reply, isBroken.Load() && !isProbe.Load() && strings.HasPrefix(line, "RCPT")
			}})
			isBroken.Store(true)
			for range 10 {
				f.enqueueFromStrangers(1, "x")
				f.advance(time.Minute)
			}
			f.wantAlert(true)
			isBroken.Store(false)
			f.advance(5 * time.Hour)
			f.wantQueued(customerQueue, 0)
			f.wantBounces(0)
		})
	}
}

func TestOperatorsRetriesDoNotProlongTheDelay(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(refuseBad("554 5.7.1 spam"))
		f.enqueueFromStrangers(3, "bad")
		for range 5 {
			f.advance(time.Second)
			f.trigger(customerQueue, spool.CauseOperator)
		}
		f.advance(time.Second)
		if delay := f.wantQueued(customerQueue, 3)[0].RetryAt.Sub(f.now()); delay > 20*time.Minute {
			t.Errorf("the next retry is in %s", delay)
		}
	})
}

func TestOldJunkDoesNotDisableThePause(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := refuseBad("451 4.3.0 no")
		m.script = replyTo("RCPT TO:<junk@", "450 4.1.8 Sender address rejected: Domain not found")
		f.addWorkingCustomer(m)
		f.backlog(1, "junk")
		f.advance(15 * time.Minute)
		f.enqueueFromStrangers(50, "bad")
		f.advance(3 * time.Second)
		if n := m.count("DATA") - 1; n != plan.ErrorBudget {
			t.Errorf("%d transfers before the first pause", n)
		}
	})
}

func TestEarlierFastRetryDoesNotShortenAPause(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addWorkingCustomer(refuseBad("451 4.3.0 no"))
		f.enqueueFromStrangers(50, "bad")
		f.advance(spool.FirstFastRetry - time.Second)
		f.enqueueFor("jansen", "bad too\r\n")
		f.advance(time.Millisecond)
		before := m.count("DATA")
		if before <= 2*plan.ErrorBudget {
			t.Fatalf("%d transfers are too few for a second pause", before)
		}
		f.advance(spool.FirstFastRetry - time.Second)
		if n := m.count("DATA") - before; n != 0 {
			t.Errorf("%d transfers during the second pause", n)
		}
		f.advance(2 * time.Second)
		if m.count("DATA") == before {
			t.Error("the fast retry was lost")
		}
	})
}

func TestPausesAmidNewMailDoNotStarveAFastRetry(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := refuseBad("452 4.2.2 mailbox full")
		m.script = replyTo("RCPT TO:<anna@", "451 4.3.0 no")
		f.addWorkingCustomer(m)
		f.enqueueFor("jansen", "x\r\n", "anna@jansen.example")
		f.advance(time.Second)
		before := m.count("RCPT TO:<anna@")
		for round := range 5 {
			f.scheduler.Pause(true)
			f.enqueueFor("jansen", "good\r\n")
			for i := range plan.ErrorBudget {
				f.enqueueFor("jansen", "bad\r\n", fmt.Sprintf("u%d-%d@jansen.example", round, i))
			}
			f.scheduler.Pause(false)
			f.advance(spool.FirstFastRetry - time.Second)
		}
		if m.count("RCPT TO:<anna@") == before {
			t.Error("the deferred message was not retried")
		}
	})
}

func TestRetriesThatSendNothingDelayNoNewMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(refuseBad("554 5.7.1 spam"))
		f.enqueueFromStrangers(3, "bad")
		f.advance(8*time.Hour + 41*time.Minute) // just after the eleventh such retry in a row
		f.enqueueFor("jansen", "good\r\n")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 3)
	})
}

func TestUnexplainedLimitForOneUserBouncesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var offered atomic.Int32
		f.addCustomer(&fakeMX{script: func(_ *mxConn, line string) (string, bool) {
			return "550 No", strings.HasPrefix(line, "RCPT TO:<lisa@") && offered.Add(1) > 2
		}})
		const lisa = "lisa@jansen.example"
		f.enqueueBatch("x", lisa, lisa, lisa, "anna@jansen.example")
		f.advance(time.Minute)
		f.wantBounces(0)
		f.wantQueued(customerQueue, 1)
	})
}
