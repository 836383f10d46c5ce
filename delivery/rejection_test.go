package delivery

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/rejection"
	"bsmtpd/spool"
)

// These tests cover how an attempt collects the facts for package rejection, where TestGeneratedBacklogs does not.

// deliverOther delivers a message for a user, which shows that the server works.
func (f *fixture) deliverOther(user string) {
	f.enqueueFor("jansen", "good\r\n", user+"@jansen.example")
	f.advance(time.Second)
}

// limitedServer returns a server that accepts as many messages as credit allows, and gives no reason for its rejections.
func limitedServer(credit *atomic.Int32) *fakeMX {
	return &fakeMX{onData: func(*mxConn, *receivedMessage) string {
		if credit.Load() == 0 {
			return "554 no"
		}
		credit.Add(-1)
		return "250 ok"
	}}
}

func TestRateLimitWithUnknownWordingBouncesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var credit atomic.Int32
		f.addCustomer(limitedServer(&credit))
		f.backlog(8, "anna")
		f.advance(time.Minute)
		for range 4 {
			credit.Store(3)
			f.deliverOther("bram")
			f.advance(5 * time.Hour)
		}
		f.wantQueued(customerQueue, 0)
		f.wantBounces(0)
	})
}

// New mail goes first, and would use up the limit before each retry.
func TestLimitPerConnectionWithUnknownWordingBouncesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{script: func(c *mxConn, line string) (string, bool) {
			return "550 5.7.1 no", strings.HasPrefix(line, "RCPT") && c.count >= 2
		}})
		f.backlog(4, "anna")
		f.advance(time.Minute)
		f.scheduler.Pause(true)
		f.advance(20 * time.Minute)
		f.backlog(2, "anna")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 0)
		f.wantBounces(0)
	})
}

// A session that dies cannot report that the server has recovered.
func TestRejectionsBeforeALostSessionDoNotCount(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(refuseBad("554 no"))
		f.enqueueFromStrangers(1, "bad")
		f.advance(time.Second)
		f.deliverOther("info")
		if _, err := f.Claim(context.Background(), spool.Claim{Queue: customerQueue, Node: "dead", TTL: time.Minute}); err != nil {
			t.Fatal(err)
		}
		f.advance(30 * time.Minute)
		f.wantBounces(0)
		f.deliverOther("info")
		f.advance(time.Hour)
		f.wantBounces(1)
	})
}

func TestDaysWithoutAttemptsAreNoTimeForARepair(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(refuseBad("554 no"))
		f.enqueueFromStrangers(1, "bad")
		f.advance(time.Second)
		f.scheduler.Pause(true)
		f.advance(rejection.MaxWait)
		f.fastForward(rejection.MaxWait - 24*time.Hour)
		f.wantBounces(0)
		f.fastForward(48 * time.Hour)
		f.wantBounces(1)
	})
}

func TestOnlyTheHostThatAcceptsMailBouncesIt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var isBusy atomic.Bool
		second := &fakeMX{script: func(*mxConn, string) (string, bool) { return "421 busy", isBusy.Load() }}
		f.addTwoMXHosts(refuseBad("554 no"), second)
		f.dns.addrs["mail.jansen.example"] = addrs("192.0.2.51", "192.0.2.52")
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "mail.jansen.example"}})
		isBusy.Store(true)
		f.enqueueFor("jansen", "bad 1\r\n")
		f.advance(time.Second)
		isBusy.Store(false)
		f.enqueueFor("jansen", "bad 2\r\n")
		f.advance(21 * time.Minute)
		if got := second.bodies(); got != "bad 2 bad 1" {
			t.Errorf("the second host received %q", got)
		}
	})
}

func TestLargeMessageBouncesAfterASecondTry(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(refuseBad("552 5.3.4 too big"))
		f.enqueueFor("jansen", "bad\r\n"+strings.Repeat("line\r\n", 20_000))
		f.advance(time.Second)
		if f.wantBounces(1); m.count("DATA") != 2 || m.connections() != 2 {
			t.Errorf("%d transfers on %d connections", m.count("DATA"), m.connections())
		}
	})
}

// The smarthost's other mail is in the queue of another domain.
func TestSmarthostNeedsOtherMailToBounce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.serve("192.0.2.20:25", refuseBad("554 5.7.1 spam"))
		f.submit("jansen", "anna@jansen.example", "world0.example", "bad")
		f.advance(time.Minute)
		f.submit("jansen", "anna@jansen.example", "world1.example", "good")
		f.advance(18 * time.Minute)
		f.wantBounces(0)
		f.advance(2 * time.Minute)
		if f.wantBounces(1); m.count("DATA") != 3 {
			t.Errorf("%d transfers, want one more for the rejected message", m.count("DATA"))
		}
	}, func(c *Config) { c.Smarthost = "192.0.2.20" })
}

func TestSmarthostBouncesABadMailboxIfItAcceptsThePostmaster(t *testing.T) {
	for reply, ifAccepted := range map[string]int{"550 5.1.1 no such user": 1, "552 5.2.2 over quota": 1, "554 5.7.1 quota exceeded": 0} {
		for command, bounces := range map[string]int{"RCPT TO:<a@": ifAccepted, "RCPT": 0} {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.serve("192.0.2.20:25", &fakeMX{script: replyTo(command, reply)})
				f.submit("jansen", "anna@jansen.example", "world.example", "x")
				f.advance(time.Second)
				f.wantBounces(bounces)
			}, func(c *Config) { c.Smarthost = "192.0.2.20" })
		}
	}
}

func TestMessagesForAnUnknownUserShareTheAnswer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{}
		f.withUsers(m, "anna@jansen.example")
		f.backlog(11, "x1", "x2")
		f.advance(time.Second)
		f.enqueueFromStrangers(11, "x")
		f.advance(time.Second)
		if f.wantBounces(33); m.count("<x") != 2 || m.count("TO:<info@") != 2 {
			t.Errorf("want one rejection for an address with one sender, and two with several:\n%s", m.transcript())
		}
	})
}

// The server says "no such user" about a sender, for a recipient that it has never accepted.
func TestOneSendersAnswerIsNotShared(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{script: func(c *mxConn, line string) (string, bool) {
			return "550 5.1.1 no such user", strings.HasPrefix(line, "RCPT") && strings.Contains(c.from, "sender0")
		}})
		f.enqueueFromStrangers(3, "x")
		f.advance(time.Second)
		f.wantQueued(customerQueue, 1)
		f.wantBounces(0)
	})
}

// rejectBacklog gives jansen a server without users, which has rejected mail for 30 guessed addresses and then for Bob.
func (f *fixture) rejectBacklog(m *fakeMX, bobsHeaders string) *userTable {
	u := f.withUsers(m)
	f.enqueueBatch("junk", junkRecipients(30)...)
	f.copies = []spool.Copy{{PrependHeaders: bobsHeaders}}
	f.enqueueBatch("mail", "bob@jansen.example")
	f.copies = nil
	f.advance(time.Minute)
	return u
}

func TestETRNOffersEveryRejectedAddressOnceADay(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{}
		u := f.rejectBacklog(m, "")
		etrn := func() (offered int) {
			before := m.count("<x")
			f.trigger(customerQueue, spool.CauseETRN)
			f.advance(time.Second)
			return m.count("<x") - before
		}
		if first, second := etrn(), etrn(); first != 30 || second != 4 {
			t.Errorf("%d and then %d addresses were offered", first, second)
		}
		f.fastForward(24 * time.Hour)
		u.set("bob@jansen.example")
		if etrn(); m.bodies() != "mail" {
			t.Errorf("delivered %q", m.bodies())
		}
	})
}

func TestLoginFirstOffersAuthenticatedMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{}
		f.rejectBacklog(m, "Authentication-Results: mx.example; dkim=pass header.d=example.net\r\n").set("bob@jansen.example")
		f.login("jansen")
		if f.advance(time.Second); len(m.received()) != 1 {
			t.Error("Bob's message was not delivered")
		}
	})
}

// The server rejects one sender for SPF, and accepts the others.
func TestRejectionThatConcernsUsIsReportedUntilItEnds(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(&fakeMX{script: replyWhile(50*time.Minute, "MAIL FROM:<info@sender0", "550 5.7.23 SPF fail")})
		first := f.now()
		f.enqueueFromStrangers(2, "x")
		f.advance(19 * time.Minute)
		if p := f.anyProblem(customerQueue); p != nil {
			t.Fatalf("reported at once: %+v", p)
		}
		f.advance(2 * time.Minute)
		f.deliverOther("info")
		if p := f.anyProblem(customerQueue); p == nil || !p.Rejection.IsPartial || p.Since.Sub(first) > time.Second {
			t.Fatalf("problem %+v, want a partial one since %d", p, first)
		}
		f.advance(time.Hour)
		if f.wantQueued(customerQueue, 0); f.anyProblem(customerQueue) != nil {
			t.Error("the problem has outlasted its mail")
		}
	})
}

func TestRejectionThatConcernsUsIsReportedBeforeItsAddressHasATurn(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(&fakeMX{script: replyTo("RCPT TO:<x", "550 5.7.23 SPF fail")})
		f.enqueueBatch("mail", "x@jansen.example")
		f.advance(time.Minute)
		f.login("jansen") // it uses the turn
		f.advance(21 * time.Minute)
		if p := f.anyProblem(customerQueue); p == nil || p.Rejection.Reply.Code != 550 {
			t.Errorf("problem %+v", p)
		}
	})
}

func TestNoTimesAreStoredUntilTheUpgradeIsFinalized(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		f.scheduler.Protocol = func() (int, error) { return spool.RejectionVersion - 1, nil }
		f.done = make(chan struct{})
		f.onCommand = func(command any) {
			if c, ok := command.(interface{ MinProtocol() int }); ok && c.MinProtocol() >= spool.RejectionVersion {
				t.Errorf("proposed %+v", command)
			}
		}
		f.start()
		f.addWorkingCustomer(refuseBad("550 5.7.23 SPF fail"))
		f.enqueueFromStrangers(1, "bad")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 1)
	})
}

func TestBacklogOfADeletedUserBouncesTogether(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{}
		f.withUsers(m, "bob@jansen.example", "anna@jansen.example").set("anna@jansen.example")
		f.backlog(40, "bob")
		f.advance(time.Minute)
		f.fastForward(rejection.FormerUser.Wait() - time.Hour)
		f.deliverOther("anna")
		f.wantBounces(0)
		f.advance(time.Hour + spool.AddressRetryInterval)
		f.wantQueued(customerQueue, 0)
		if n := m.count("<bob@") - 1; n > 3 {
			t.Errorf("%d rejections", n)
		}
	})
}

// The limit on repeated rejections would let such mail fill the quota.
func TestRetryThatCanBounceIsNotRationed(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addWorkingCustomer(&fakeMX{script: replyTo("RCPT TO:<x", "550 5.7.1 not wanted")})
		f.enqueueBatch("junk", junkRecipients(80)...)
		f.advance(21 * time.Minute) // one address has its turn
		f.deliverOther("info")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
	})
}
