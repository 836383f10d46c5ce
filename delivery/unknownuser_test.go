package delivery

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/rejection"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// userTable is a server whose users can be replaced. It always accepts its postmaster.
type userTable struct{ users atomic.Pointer[[]string] }

func (u *userTable) set(users ...string) { u.users.Store(&users) }

func (u *userTable) script(_ *mxConn, line string) (string, bool) {
	to := extractAddress(line)
	known := strings.HasPrefix(to, "postmaster@") || slices.Contains(*u.users.Load(), to)
	return "550 5.1.1 no such user", strings.HasPrefix(line, "RCPT") && !known
}

// withUsers gives jansen a server that has accepted one message for each of its users.
func (f *fixture) withUsers(m *fakeMX, users ...string) *userTable {
	u := &userTable{}
	u.set(users...)
	m.script = u.script
	f.addCustomer(m)
	for _, to := range users {
		f.enqueueFor("jansen", "old\r\n", to)
	}
	f.advance(time.Minute)
	f.wantQueued(customerQueue, 0)
	return u
}

// fastForward lets a long time pass cheaply: only the last hour of each day has delivery attempts.
func (f *fixture) fastForward(d time.Duration) {
	const day = 24 * time.Hour
	if d > day+time.Hour {
		f.fastForward(d - day)
		d = day
	}
	f.scheduler.Pause(true)
	f.advance(d - time.Hour)
	f.scheduler.Pause(false)
	f.advance(time.Hour)
}

// enqueueBatch queues one message for each recipient, so that a single session finds them all.
func (f *fixture) enqueueBatch(body string, to ...string) {
	f.scheduler.Pause(true)
	for _, a := range to {
		f.enqueueFor("jansen", body+"\r\n", a)
	}
	f.scheduler.Pause(false)
}

func (f *fixture) restart() {
	f.stop()
	f.scheduler, f.done = New(f.config(), f.deps("n1", metric.New())), make(chan struct{})
	f.scheduler.Spool = f
	f.start()
}

func (f *fixture) wantBounces(n int) {
	f.t.Helper()
	if got := f.pendingDSNs(); len(got) != n {
		f.t.Fatalf("%d bounces, want %d: %+v", len(got), n, got)
	}
}

func junkRecipients(n int) (to []string) {
	for i := range n {
		to = append(to, fmt.Sprintf("x%d@jansen.example", i))
	}
	return to
}

func TestUsersOfOneDomainProveNothingForAnother(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		u := f.withUsers(m, "anna@jansen.example", "bob@shop.example")
		u.set("anna@jansen.example")
		f.enqueueBatch("new", "anna@jansen.example", "bob@shop.example", "carl@shop.example")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 2)
		u.set("anna@jansen.example", "bob@shop.example", "carl@shop.example")
		f.advance(spool.AddressRetryInterval)
		f.wantQueued(customerQueue, 0)
		f.wantBounces(0)
	})
}

func TestUsersOfOneDomainProveNothingAfterData(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions, onData: rejectAfterData(lateRejection)})
		f.enqueueBatch("new", "anna@jansen.example", "nobody@shop.example")
		f.advance(3 * time.Hour)
		f.wantQueued(customerQueue, 1)
	})
}

// The server rejects recipients after DATA and accepts mail for another domain. Its users appear after two days.
func TestManyRecipientsWaitForTheirDomainAfterData(t *testing.T) {
	tier.NoRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		var ready atomic.Bool
		var transmissions atomic.Int64
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: func(c *mxConn, a *receivedMessage) string {
			if transmissions.Add(1); !ready.Load() && strings.Contains(a.to[0], "@shop.example") {
				return lateRejection
			}
			return rejectAfterData(lateRejection)(c, a)
		}})
		f.enqueueFor("jansen", "hello\r\n")
		f.advance(time.Minute)
		to := []string{"nobody@shop.example"}
		for i := range 40 {
			to = append(to, fmt.Sprintf("u%d@shop.example", i))
		}
		f.enqueueFor("jansen", "x\r\n", to...)
		f.advance(time.Hour)
		f.markQuotaChanged() // not a change of the route
		f.advance(47 * time.Hour)
		f.wantBounces(0)
		if n := transmissions.Load(); n > 48*3+plan.MaxTries*8 {
			t.Errorf("%d transmissions in two days, want one per attempt after the first %d", n, plan.MaxTries)
		}
		ready.Store(true)
		f.advance(7 * time.Hour) // the longest delay, and the search for the unknown user
		if got, bounced := f.outcomes(m, "x"); len(got) != 40 || !slices.Equal(bounced, to[:1]) {
			t.Errorf("delivered to %d of 40 users; bounced for %v", len(got), bounced)
		}
	})
}

// The server is replaced within minutes, and a single message waits.
func TestServerThatHasLostItsUsersKeepsTheMail(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.withUsers(&fakeMX{extensions: allExtensions}, "anna@jansen.example", "bob@jansen.example").set()
		f.restart()
		f.enqueueFor("jansen", "new\r\n", "anna@jansen.example")
		f.advance(time.Hour)
		f.restart()
		f.fastForward(rejection.MaxWait + time.Hour)
		if got := f.wantQueued(customerQueue, 1)[0].To[0].LastReply.Text; got != "no such user" {
			t.Errorf("stored reply %q", got)
		}
		if f.problem(customerQueue) == nil || f.accountQueue("jansen").Failing {
			t.Errorf("want a report and no failing queue: %+v", f.accountQueue("jansen"))
		}
	})
}

const microsoftUnknownUser = "550 5.4.1 Recipient address rejected: Access denied. AS(201806281)"

// Microsoft 365 has one reply for an unknown user and for a domain that the tenant lacks.
func TestMicrosoftsUnknownUserBouncesOnlyIfOthersAreAccepted(t *testing.T) {
	for known, bounces := range map[string]int{"anna@jansen.example": 1, "nobody": 0} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addCustomer(&fakeMX{extensions: allExtensions, script: func(_ *mxConn, line string) (string, bool) {
				return microsoftUnknownUser, strings.HasPrefix(line, "RCPT") && extractAddress(line) != known
			}})
			f.enqueueBatch("mail", "typo@jansen.example", "anna@jansen.example")
			f.advance(3 * time.Hour)
			f.wantBounces(bounces)
			f.wantQueued(customerQueue, 2-2*bounces)
		})
	}
}

// Users are added one by one. Anna's existence proves a typing error, but not that Bob has left.
func TestAFormerlyAcceptedUserGetsADay(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.withUsers(&fakeMX{extensions: allExtensions}, "bob@jansen.example", "anna@jansen.example").set("anna@jansen.example")
		f.restart()
		f.enqueueBatch("new", "Bob+news@jansen.example", "anna@jansen.example", "typo@jansen.example")
		f.advance(time.Minute)
		f.wantBounces(1)
		f.fastForward(rejection.FormerUser.Wait() - time.Hour)
		f.deliverOther("anna")
		f.wantQueued(customerQueue, 1)
		f.advance(2 * time.Hour)
		f.wantBounces(2)
	})
}

func TestATypoBouncesAtOnceIfTheProbeIsAccepted(t *testing.T) {
	forEachMode(t, func(t *testing.T, f *fixture, m *fakeMX) {
		f.withUsers(m, "anna@jansen.example")
		f.markRouteChanged()
		f.enqueueFor("jansen", "typo\r\n", "anan@jansen.example")
		f.advance(time.Minute)
		if f.wantBounces(1); m.bodies() != "old" {
			t.Errorf("the probe delivered a message: %q", m.bodies())
		}
	})
}

// Time spent on another problem, or on another route, does not count.
func TestWaitingTimeStartsWithTheFirstRefusalOnTheRoute(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		var relays atomic.Bool
		f.addCustomer(&fakeMX{extensions: allExtensions, script: func(c *mxConn, line string) (string, bool) {
			if !relays.Load() {
				return "554 5.7.1 Relay access denied", strings.HasPrefix(line, "RCPT")
			}
			return acceptOnly("postmaster")(c, line)
		}})
		f.enqueueFor("jansen", "new\r\n")
		f.advance(time.Minute)
		f.fastForward(rejection.MaxWait)
		relays.Store(true)
		f.advance(time.Hour)
		f.fastForward(rejection.MaxWait - 2*time.Hour)
		f.markRouteChanged()
		f.advance(time.Hour)
		f.fastForward(rejection.MaxWait - 2*time.Hour)
		f.wantQueued(customerQueue, 1)
		f.advance(4 * time.Hour) // the longest delay
		f.wantBounces(1)
	})
}

// A healthy new server has received nothing but junk. Some servers stop cooperating after three unknown users.
func TestJunkNeitherDelaysMailNorRaisesAnAlarm(t *testing.T) {
	for name, afterThree := range map[string]string{"patient": "", "disconnects": "drop", "says goodbye": "421 4.7.0 too many errors"} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := f.addCustomer(&fakeMX{extensions: allExtensions, script: errorLimitScript(afterThree)})
				f.dir.putDomain("jansen.example", "jansen", nexthop.Route{})
				f.markRouteChanged()
				f.enqueueBatch("junk", junkRecipients(plan.ProbeAfterUnknown+20)...)
				f.advance(25 * time.Minute)
				if q := f.accountQueue("jansen"); q.Failing || f.problem(customerQueue) != nil {
					t.Fatalf("queue %+v, trouble %+v", q, f.problem(customerQueue))
				}
				f.enqueueFor("jansen", "real\r\n")
				f.advance(5 * time.Second)
				if m.bodies() != "real" {
					t.Fatalf("delivered %q", m.bodies())
				}
				f.advance(time.Hour)
				f.wantQueued(customerQueue, 0)
			})
		})
	}
}

// errorLimitScript is a server that gives a fixed reply to everything after three unknown users on a connection.
func errorLimitScript(reply string) func(*mxConn, string) (string, bool) {
	var unknown atomic.Int64
	return func(c *mxConn, line string) (string, bool) {
		if strings.HasPrefix(line, "EHLO") {
			unknown.Store(0)
		}
		if reply != "" && unknown.Load() >= 3 {
			return reply, true
		}
		response, refused := acceptOnly("info", "postmaster")(c, line)
		if refused {
			unknown.Add(1)
		}
		return response, refused
	}
}

func TestOtherMailGoesBeforeDeferredJunk(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{script: errorLimitScript("451 4.7.0 too many errors")})
		f.enqueueBatch("junk", junkRecipients(3)...)
		f.advance(time.Minute)
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "real\r\n")
		f.advance(time.Hour)
		f.trigger(customerQueue, spool.CauseOperator)
		f.scheduler.Pause(false)
		if f.advance(time.Minute); m.bodies() != "real" {
			t.Fatalf("delivered %q", m.bodies())
		}
	})
}

func TestDeferredMailOnASecondRouteIsNotSkipped(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		u := f.withUsers(&fakeMX{extensions: allExtensions})
		second := f.serve("192.0.2.11:25", &fakeMX{extensions: allExtensions, script: u.script})
		f.dir.putDomain("shop.example", "jansen", nexthop.Route{Host: "192.0.2.11"})
		f.enqueueBatch("old", "anna@jansen.example", "bob@shop.example")
		f.advance(time.Minute)
		u.set("anna@jansen.example", "bob@shop.example")
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "new\r\n", "bob@shop.example")
		f.advance(time.Hour)
		f.scheduler.Pause(false)
		if f.advance(time.Minute); second.bodies() != "new old" {
			t.Fatalf("the second route received %q", second.bodies())
		}
	})
}

func TestDeferredMailKeepsItsOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{extensions: allExtensions}
		u := f.withUsers(m)
		want := make([]string, 266)
		f.scheduler.Pause(true)
		for i := range want {
			want[i] = fmt.Sprint(i)
			f.enqueueFor("jansen", want[i]+"\r\n")
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		u.set("info@jansen.example")
		if f.advance(30 * time.Minute); m.bodies() != strings.Join(want, " ") {
			t.Fatalf("delivered %s", m.bodies())
		}
	})
}

// unreadableHistory is a State that fails to read the history of accepted recipients.
type unreadableHistory struct{ State }

func (unreadableHistory) Acceptance(spool.QueueName, mail.Address, mail.Time) (spool.Acceptance, error) {
	return spool.Acceptance{}, mail.Fail(mail.Broken, "damaged block")
}

func TestAnUnreadableHistoryDefers(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		f.scheduler.State, f.done = unreadableHistory{f.scheduler.State}, make(chan struct{})
		f.start()
		f.withUsers(&fakeMX{extensions: allExtensions}, "anna@jansen.example")
		f.enqueueBatch("new", "anna@jansen.example", "bob@jansen.example")
		f.advance(time.Hour)
		f.wantQueued(customerQueue, 1)
	})
}
