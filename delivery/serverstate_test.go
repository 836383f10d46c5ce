package delivery

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/rejection"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// markRouteChanged records that the route of jansen has just changed.
func (f *fixture) markRouteChanged() {
	a := f.dir.accounts["jansen"]
	a.Changed = f.now()
	f.dir.putAccount("jansen", a)
	f.dir.mu.Lock()
	f.dir.routeChanged = a.Changed
	f.dir.mu.Unlock()
}

// migrateTo lets jansen's former server accept a message, and then routes the account to m.
func (f *fixture) migrateTo(m *fakeMX) {
	f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}})
	f.serve("192.0.2.9:25", &fakeMX{})
	f.enqueueFor("jansen", "old\r\n")
	f.advance(time.Minute)
	f.addCustomer(m)
	f.markRouteChanged()
}

// markQuotaChanged records a change to the account jansen that does not affect its route.
func (f *fixture) markQuotaChanged() {
	a := f.dir.accounts["jansen"]
	a.Changed = f.now()
	f.dir.putAccount("jansen", a)
}

// acceptOnly returns a script that rejects all recipients except the given local parts.
func acceptOnly(names ...string) func(*mxConn, string) (string, bool) {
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

// problem returns the problem of a queue whose server rejects all mail, or nil.
func (f *fixture) problem(q spool.QueueName) *spool.DeliveryProblem {
	if p := f.anyProblem(q); p != nil && !p.Rejection.IsPartial {
		return p
	}
	return nil
}

func (f *fixture) anyProblem(q spool.QueueName) *spool.DeliveryProblem {
	f.t.Helper()
	t, ok, err := spool.Reader{R: f.db}.Problem(q)
	if err != nil {
		f.t.Fatal(err)
	}
	if !ok {
		return nil
	}
	return &t
}

// A mistyped route leads to the wrong host, which has none of the customer's users. Nothing may bounce, and that
// host must receive no message data. All mail arrives once the route is corrected.
func TestWrongHostBouncesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var fixed atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if fixed.Load() {
				return "", false
			}
			return acceptOnly()(c, line)
		}
		f.addCustomer(m)
		f.markRouteChanged()
		var want []string
		for i := range 60 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			want = append(want, fmt.Sprint(i))
		}
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 60)
		if transcript := m.transcript(); len(f.pendingDSNs()) != 0 || strings.Contains(transcript, "BDAT") || strings.Contains(transcript, "DATA") {
			t.Fatalf("%d bounced; the server received:\n%.1000s", len(f.pendingDSNs()), transcript)
		}
		if problem := f.problem(customerQueue); problem == nil || replyclass.Class(problem.Rejection.Category) != replyclass.RelayDenied || problem.Rejection.Reply.Code != 550 {
			t.Fatalf("problem = %+v, want relay denied with 550", problem)
		}
		fixed.Store(true)
		f.markRouteChanged()
		f.login("jansen")
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if m.bodies() != strings.Join(want, " ") || f.problem(customerQueue) != nil {
			t.Fatalf("%s\ntrouble: %+v", m.bodies(), f.problem(customerQueue))
		}
	})
}

// Postfix denies relaying with a 4xx reply, although retrying does not help. The problem must be reported like a
// permanent rejection, stay reported during retries, and be cleared once the server accepts the domain.
func TestWrongHostThatDefersIsReported(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var fixed atomic.Bool
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "454 4.7.1 Relay access denied", strings.HasPrefix(line, "RCPT") && !fixed.Load()
		}
		f.addCustomer(m)
		f.markRouteChanged()
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 2)
		if problem := f.problem(customerQueue); problem == nil || replyclass.Class(problem.Rejection.Category) != replyclass.RelayDenied || problem.Rejection.Reply.Code != 454 {
			t.Fatalf("problem = %+v, want relay denied with 454", problem)
		}
		fixed.Store(true)
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
		if problem := f.problem(customerQueue); problem != nil {
			t.Fatalf("it takes mail: %+v", problem)
		}
	})
}

// Once a server has accepted mail for the domain, a mistyped address bounces immediately. Before that it waits for
// five days, because the server may have no users yet.
func TestTypoBouncesOnceServerHasAcceptedMail(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("info", "postmaster")
		f.addCustomer(m)
		f.markRouteChanged()
		f.enqueueFor("jansen", "typo\r\n", "imfo@jansen.example")
		f.advance(3 * time.Hour)
		f.fastForward(rejection.MaxWait - 4*time.Hour)
		f.wantQueued(customerQueue, 1)
		f.advance(5 * time.Hour) // the last hour, and the longest delay
		f.wantQueued(customerQueue, 0)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Minute)
		f.enqueueFor("jansen", "typo\r\n", "imfo@jansen.example")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if o := f.pendingDSNs(); len(o) != 2 || o[0].To[0].Reply.Code != 550 || m.bodies() != "1" || f.problem(customerQueue) != nil {
			t.Fatalf("pending DSNs %+v, arrived %+v", o, m.received())
		}
	})
}

// addTwoRoutes gives jansen a main server and a newly routed server for shop.example, and sends one message to
// each.
func (f *fixture) addTwoRoutes(main, shop *fakeMX) {
	f.addCustomer(main)
	f.serve("192.0.2.11:25", shop)
	f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
	f.dir.putDomain("shop.example", "jansen", nexthop.Route{Host: "192.0.2.11", Port: 25})
	d := f.dir.domains["shop.example"]
	d.Changed = f.now()
	f.dir.domains["shop.example"] = d
	f.advance(time.Minute)
	f.enqueueFor("jansen", "1\r\n")
	f.enqueueFor("jansen", "2\r\n", "info@shop.example")
	f.advance(3 * time.Hour)
}

// Mail for nonexistent users on both servers is not a problem of either server.
func TestUnknownUsersOnTwoServersReportNoProblem(t *testing.T) {
	for _, names := range [][]string{{"x@shop.example", "y@jansen.example", "z@jansen.example"}, {"x@shop.example", "y@shop.example", "z@shop.example", "x@jansen.example"}} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			m.script = acceptOnly("info", "postmaster")
			f.addTwoRoutes(m, &fakeMX{script: m.script})
			f.scheduler.Pause(true)
			for _, to := range names {
				f.enqueueFor("jansen", "spam\r\n", to)
			}
			f.scheduler.Pause(false)
			f.advance(time.Hour)
			if problem := f.problem(customerQueue); problem != nil {
				t.Fatalf("a healthy server is accused: %+v", problem)
			}
		})
	}
}

// A customer is online for an hour a day and gets only spam for nonexistent users. It must not fill the queue.
func TestJunkDoesNotFillQueueOfRarelyOnlineCustomer(t *testing.T) {
	tier.NoRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		var offline atomic.Bool
		m := &fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			if offline.Load() {
				return "drop", true
			}
			return acceptOnly("info", "postmaster")(c, line)
		}}
		f.addCustomer(m)
		f.enqueueFor("jansen", "1\r\n")
		for day := range 20 {
			f.advance(time.Hour)
			offline.Store(true)
			for i := range 3 {
				f.enqueueFor("jansen", "spam\r\n", fmt.Sprintf("x%d-%d@jansen.example", day, i))
			}
			f.advance(23 * time.Hour)
			offline.Store(false)
			f.login("jansen")
		}
		f.advance(time.Hour)
		if n := len(f.messages(customerQueue)); n > 6*3 || f.problem(customerQueue) != nil {
			t.Fatalf("%d wait, trouble %+v", n, f.problem(customerQueue))
		}
	})
}

// Some servers disconnect after "no such user", so no probe can be sent. The message must still bounce eventually.
func TestTypoBouncesAlthoughServerDisconnects(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(c *mxConn, line string) (string, bool) {
			reply, rejected := acceptOnly("info", "postmaster")(c, line)
			if rejected {
				c.reply(reply)
				return "drop", true
			}
			return reply, rejected
		}
		f.addCustomer(m)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(3 * time.Hour)
		f.enqueueFor("jansen", "typo\r\n", "imfo@jansen.example")
		f.advance(3 * time.Hour)
		f.fastForward(rejection.MaxWait - 4*time.Hour)
		f.wantQueued(customerQueue, 1)
		f.advance(5 * time.Hour) // the last hour, and the longest delay
		f.wantQueued(customerQueue, 0)
	})
}

// Three messages for one full mailbox must not be taken for a server without users.
func TestFullMailboxIsNotUnknownUser(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = func(_ *mxConn, line string) (string, bool) {
			return "552 5.2.2 mailbox full", strings.HasPrefix(line, "RCPT") && strings.Contains(line, "<piet@")
		}
		f.addCustomer(m)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(3 * time.Hour)
		for range 3 {
			f.enqueueFor("jansen", "2\r\n", "piet@jansen.example")
		}
		f.advance(time.Minute)
		f.deliverOther("info")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 0)
	})
}

// Many servers have no postmaster. An accepted message also proves that a server works, whether it comes before or
// after the rejected one.
func TestAServerThatTakesAMessageIsBelieved(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		m.script = acceptOnly("info")
		f.addCustomer(m)
		f.markRouteChanged()
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "typo\r\n", "imfo@jansen.example")
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "both\r\n", "imfo@jansen.example", "info@jansen.example")
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 2 || m.bodies() != "1 both" || f.problem(customerQueue) != nil {
			t.Fatalf("%d returned, arrived %q, trouble %+v", len(f.pendingDSNs()), m.bodies(), f.problem(customerQueue))
		}
	})
}

// A working server loses its users for an hour after a restart, and nothing may bounce. If the rejections persist,
// mail does bounce, because many servers have no postmaster.
func TestBriefLossOfUsersBouncesNothing(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		var broken atomic.Bool
		m.script = func(c *mxConn, line string) (string, bool) {
			if !broken.Load() {
				return "", false
			}
			return acceptOnly()(c, line)
		}
		f.addCustomer(m)
		f.enqueueFor("jansen", "yesterday\r\n")
		f.advance(time.Hour)
		broken.Store(true)
		for i := range 20 {
			f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			if i%3 == 0 {
				f.advance(time.Minute)
			}
		}
		f.advance(50 * time.Minute)
		f.wantQueued(customerQueue, 20)
		broken.Store(false)
		f.advance(spool.AddressRetryInterval)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 0 || len(m.received()) != 21 {
			t.Fatalf("%d returned, %d arrived", len(f.pendingDSNs()), len(m.received()))
		}
		broken.Store(true)
		f.enqueueFor("jansen", "typo\r\n", "imfo@jansen.example")
		f.advance(time.Hour)
		f.fastForward(rejection.MaxWait + time.Hour)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 1 || f.problem(customerQueue) != nil {
			t.Fatalf("%d returned, trouble %+v", len(f.pendingDSNs()), f.problem(customerQueue))
		}
	})
}

// Domino rejects a sender's domain at MAIL without a reason. The postmaster probe uses the null sender, which
// distinguishes that from a server that rejects all mail.
func TestUnexplainedSenderRejectionIsProbed(t *testing.T) {
	for _, all := range []bool{true, false} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			m.script = func(c *mxConn, line string) (string, bool) {
				return "554 denied", strings.HasPrefix(line, "MAIL") && (all || strings.Contains(line, "sender"))
			}
			f.addCustomer(m)
			f.markRouteChanged()
			f.enqueueFor("jansen", "1\r\n")
			f.advance(time.Hour)
			f.wantQueued(customerQueue, 1)
			f.wantAlert(all)
		})
	}
}

// A probe that is deferred or ends in a disconnect proves nothing, so the next attempt repeats it.
func TestDeferredPostmasterProbeIsInconclusive(t *testing.T) {
	tier.LongUnderRace(t)
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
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
			return acceptOnly()(c, line)
		}
		f.addCustomer(m)
		f.markRouteChanged()
		f.enqueueFor("jansen", "typo\r\n")
		f.advance(time.Minute)
		f.wantQueued(customerQueue, 1)
		f.advance(30 * time.Minute)
		f.wantQueued(customerQueue, 1)
		if f.problem(customerQueue) != nil {
			t.Fatalf("%+v", f.problem(customerQueue))
		}
		f.advance(time.Hour)
		f.fastForward(rejection.MaxWait)
		f.wantQueued(customerQueue, 0)
		if len(f.pendingDSNs()) != 1 {
			t.Fatal(len(f.pendingDSNs()), "returned")
		}
	})
}

// All connections of an attempt share its evidence about the server, and no further one opens until the server is
// proven.
func TestFurtherConnectionsWaitUntilAServerIsKnown(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var first atomic.Value // the bodies received when the second connection started
		m := &fakeMX{extensions: allExtensions, delay: 50 * time.Millisecond}
		m.script = func(c *mxConn, line string) (string, bool) {
			if c.n > 1 {
				first.CompareAndSwap(nil, m.bodies())
			}
			return "", false
		}
		f.addCustomer(m)
		f.markRouteChanged()
		f.scheduler.Pause(true)
		for i := range 50 {
			f.enqueue(customerQueue, mail.Envelope{From: "anna@example.net"}, fmt.Sprintf("%d\r\n", i), fmt.Sprintf("u%d@jansen.example", i))
		}
		f.scheduler.Pause(false)
		f.advance(10 * time.Minute)
		f.wantQueued(customerQueue, 0)
		if m.maxOpen < 2 || first.Load() == "" || first.Load() == nil {
			t.Fatalf("%d connections at one time; the second one began when %q had arrived", m.maxOpen, first.Load())
		}
	}, func(c *Config) { c.ConnectionsPerAccount = 4 })
}

// A customer returns after a week offline with a broken content filter that rejects every message without a reason.
// The five days run from the first rejection, not from the arrival.
func TestMailThatWaitedForItsCustomerIsNotGivenUpAtOnce(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
		f.markRouteChanged()
		f.enqueueNumbered(9) // a tenth would raise the alert
		f.advance(7 * 24 * time.Hour)
		f.serve(customerAddr, &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string { return "554 Transaction failed" }})
		f.login("jansen")
		f.advance(24 * time.Hour)
		f.wantQueued(customerQueue, 9)
		f.advance(5 * 24 * time.Hour)
		if f.wantQueued(customerQueue, 0); len(f.pendingDSNs()) != 9 {
			t.Fatal(len(f.pendingDSNs()), "returned")
		}
	})
}

// The customer's DNS or content filter is broken, so every message is rejected for its sender or content. The
// mail waits for the customer to fix it.
func TestServerThatRejectsEveryMessageBouncesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	for _, reply := range []string{"MAIL 550 5.1.8 Sender address rejected: Domain not found", "end 550 5.7.1 Message rejected as spam"} {
		forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
			verb, text, _ := strings.Cut(reply, " ")
			var fixed atomic.Bool
			m.script = func(c *mxConn, line string) (string, bool) {
				return text, !fixed.Load() && strings.HasPrefix(line, verb) && !strings.Contains(line, "<>")
			}
			m.onData = func(*mxConn, *receivedMessage) string {
				if verb == "end" && !fixed.Load() {
					return text
				}
				return "250 2.0.0 ok"
			}
			f.addCustomer(m)
			f.scheduler.Pause(true)
			for i := range 40 {
				f.enqueueFor("jansen", fmt.Sprintf("%d\r\n", i))
			}
			f.scheduler.Pause(false)
			f.advance(50 * time.Minute)
			if n := len(f.pendingDSNs()); n != 0 {
				t.Fatal(n, "returned")
			}
			fixed.Store(true)
			f.advance(time.Hour)
			f.wantQueued(customerQueue, 0)
			if len(m.received()) != 40 || len(f.pendingDSNs()) != 0 {
				t.Fatalf("%d returned, %d arrived", len(f.pendingDSNs()), len(m.received()))
			}
		})
	}
}

// SPF rejections are deferred, because relaying may have caused them. Forged mail must not fill the quota, so it
// eventually bounces if the server accepts other mail every day.
func TestForgedMailDoesNotStayForEver(t *testing.T) {
	tier.NoRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			return "550 5.7.23 SPF check failed", strings.HasPrefix(line, "MAIL") && strings.Contains(line, "bank")
		}})
		for range 12 {
			f.enqueue(customerQueue, mail.Envelope{From: "anna@bank.example"}, "forged\r\n", "info@jansen.example")
			f.advance(12 * time.Hour)
			f.enqueueFor("jansen", "good\r\n")
			f.advance(12 * time.Hour)
		}
		if n := len(f.messages(customerQueue)); n > 7 || n < 4 {
			t.Fatal(n, "wait")
		}
	})
}
