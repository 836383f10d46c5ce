package delivery

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// userTable is a server whose users can be replaced. It always accepts its postmaster.
type userTable struct{ users atomic.Pointer[[]string] }

func (u *userTable) set(users ...string) { u.users.Store(&users) }

func (u *userTable) script(_ *mxConn, line string) (string, bool) {
	to := address(line)
	known := strings.HasPrefix(to, "postmaster@") || slices.Contains(*u.users.Load(), to)
	return "550 5.1.1 no such user", strings.HasPrefix(line, "RCPT") && !known
}

// withUsers gives jansen a server that has accepted one message for each of its users.
func (w *world) withUsers(m *mx, users ...string) *userTable {
	u := &userTable{}
	u.set(users...)
	m.script = u.script
	w.jansen(m)
	for _, to := range users {
		w.mail("jansen", "old\r\n", to)
	}
	w.pass(time.Minute)
	w.left(jansensQueue, 0)
	return u
}

// skip lets a long time pass cheaply: only its last hour has delivery attempts.
func (w *world) skip(d time.Duration) {
	w.pusher.Pause(true)
	w.pass(d - time.Hour)
	w.pusher.Pause(false)
	w.pass(time.Hour)
}

// together queues one message for each recipient, so that a single session finds them all.
func (w *world) together(body string, to ...string) {
	w.pusher.Pause(true)
	for _, a := range to {
		w.mail("jansen", body+"\r\n", a)
	}
	w.pusher.Pause(false)
}

func (w *world) restart() {
	w.stop()
	w.pusher, w.ended = New(w.config(), w.deps("n1", metric.New())), make(chan struct{})
	w.pusher.Spool = w
	w.start()
}

func (w *world) wantBounces(n int) {
	w.t.Helper()
	if got := w.owed(); len(got) != n {
		w.t.Fatalf("%d bounces, want %d: %+v", len(got), n, got)
	}
}

func junk(n int) (to []string) {
	for i := range n {
		to = append(to, fmt.Sprintf("x%d@jansen.example", i))
	}
	return to
}

func TestUsersOfOneDomainProveNothingForAnother(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		u := w.withUsers(m, "anna@jansen.example", "bob@shop.example")
		u.set("anna@jansen.example")
		w.together("new", "anna@jansen.example", "bob@shop.example", "carl@shop.example")
		w.pass(time.Hour)
		w.left(jansensQueue, 2)
		u.set("anna@jansen.example", "bob@shop.example", "carl@shop.example")
		w.pass(time.Hour)
		w.left(jansensQueue, 0)
		w.wantBounces(0)
	})
}

func TestUsersOfOneDomainProveNothingAfterData(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.jansen(&mx{offers: allOffers, final: findsLate(late)})
		w.together("new", "anna@jansen.example", "nobody@shop.example")
		w.pass(3 * time.Hour)
		w.left(jansensQueue, 1)
	})
}

// The server rejects recipients after DATA and accepts mail for another domain. Its users appear after two days.
func TestManyRecipientsWaitForTheirDomainAfterData(t *testing.T) {
	tier.NoRace(t)
	story(t, func(t *testing.T, w *world) {
		var ready atomic.Bool
		var transmissions atomic.Int64
		m := w.jansen(&mx{offers: allOffers, final: func(c *mxConn, a *arrived) string {
			if transmissions.Add(1); !ready.Load() && strings.Contains(a.to[0], "@shop.example") {
				return late
			}
			return findsLate(late)(c, a)
		}})
		w.mail("jansen", "hello\r\n")
		w.pass(time.Minute)
		to := []string{"nobody@shop.example"}
		for i := range 40 {
			to = append(to, fmt.Sprintf("u%d@shop.example", i))
		}
		w.mail("jansen", "x\r\n", to...)
		w.pass(time.Hour)
		w.newQuota() // not a change of the route
		w.pass(47 * time.Hour)
		w.wantBounces(0)
		if n := transmissions.Load(); n > 48*3+session.MaxTries*8 {
			t.Errorf("%d transmissions in two days, want one per attempt after the first %d", n, session.MaxTries)
		}
		ready.Store(true)
		w.pass(3 * time.Hour)
		if got, bounced := w.told(m, "x"); len(got) != 40 || !slices.Equal(bounced, to[:1]) {
			t.Errorf("delivered to %d of 40 users; bounced for %v", len(got), bounced)
		}
	})
}

// The server is replaced within minutes and a single message waits. Restarts neither shorten nor extend the grace period.
func TestAnEmptyServerGetsFiveDays(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.withUsers(&mx{offers: allOffers}, "anna@jansen.example", "bob@jansen.example").set()
		w.restart()
		w.mail("jansen", "new\r\n", "anna@jansen.example")
		until := w.now().Add(session.EmptyDomainGrace).Std().UTC().Format("2006-01-02 15:04")
		w.pass(time.Minute)
		w.restart()
		w.skip(session.EmptyDomainGrace - time.Hour)
		want := "no such user (deferred until " + until + " UTC: the server has not accepted any other user in this domain since the first rejection)"
		if got := w.left(jansensQueue, 1)[0].To[0].LastReply.Text; got != want {
			t.Errorf("stored reply %q, want %q", got, want)
		}
		if w.trouble(jansensQueue) == nil || w.queue("jansen").Failing {
			t.Errorf("want a report and no failing queue: %+v", w.queue("jansen"))
		}
		w.restart()
		w.pass(2 * time.Hour)
		if w.wantBounces(1); w.owed()[0].To[0].Reply.Text != "no such user" {
			t.Errorf("the bounce quotes %q", w.owed()[0].To[0].Reply.Text)
		}
	})
}

// Users are added one by one. Anna's existence proves a typing error, but not that Bob has left.
func TestAFormerlyAcceptedUserGetsADay(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.withUsers(&mx{offers: allOffers}, "bob@jansen.example", "anna@jansen.example").set("anna@jansen.example")
		w.restart()
		w.together("new", "Bob+news@jansen.example", "anna@jansen.example", "typo@jansen.example")
		w.pass(time.Minute)
		w.wantBounces(1)
		w.skip(session.MissingUserGrace - time.Hour)
		w.left(jansensQueue, 1)
		w.pass(2 * time.Hour)
		w.wantBounces(2)
	})
}

func TestATypoBouncesAtOnceIfTheProbeIsAccepted(t *testing.T) {
	inEveryMode(t, func(t *testing.T, w *world, m *mx) {
		w.withUsers(m, "anna@jansen.example")
		w.newRoute()
		w.mail("jansen", "typo\r\n", "anan@jansen.example")
		w.pass(time.Minute)
		if w.wantBounces(1); m.bodies() != "old" {
			t.Errorf("the probe delivered a message: %q", m.bodies())
		}
	})
}

// Time spent on another problem, or on another route, does not count.
func TestTheGracePeriodStartsWithTheFirstRefusalOnTheRoute(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		var relays atomic.Bool
		w.jansen(&mx{offers: allOffers, script: func(c *mxConn, line string) (string, bool) {
			if !relays.Load() {
				return "554 5.7.1 Relay access denied", strings.HasPrefix(line, "RCPT")
			}
			return knowing("postmaster")(c, line)
		}})
		w.mail("jansen", "new\r\n")
		w.pass(time.Minute)
		w.skip(session.EmptyDomainGrace)
		relays.Store(true)
		w.pass(time.Hour)
		w.skip(session.EmptyDomainGrace - 2*time.Hour)
		w.newRoute()
		w.pass(time.Hour)
		w.skip(session.EmptyDomainGrace - 2*time.Hour)
		w.left(jansensQueue, 1)
		w.pass(2 * time.Hour)
		w.wantBounces(1)
	})
}

// A healthy new server has received nothing but junk. Some servers stop cooperating after three unknown users.
func TestJunkNeitherDelaysMailNorRaisesAnAlarm(t *testing.T) {
	for name, afterThree := range map[string]string{"patient": "", "disconnects": "drop", "says goodbye": "421 4.7.0 too many errors"} {
		t.Run(name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				m := w.jansen(&mx{offers: allOffers, script: limitingErrors(afterThree)})
				w.dir.domain("jansen.example", "jansen", directory.Route{})
				w.newRoute()
				w.together("junk", junk(session.MaxPending+20)...)
				w.pass(25 * time.Minute)
				if q := w.queue("jansen"); q.Failing || w.trouble(jansensQueue) != nil {
					t.Fatalf("queue %+v, trouble %+v", q, w.trouble(jansensQueue))
				}
				w.mail("jansen", "real\r\n")
				w.pass(5 * time.Second)
				if m.bodies() != "real" {
					t.Fatalf("delivered %q", m.bodies())
				}
				w.pass(time.Hour)
				w.left(jansensQueue, 0)
			})
		})
	}
}

// limitingErrors is a server that gives a fixed reply to everything after three unknown users on a connection.
func limitingErrors(reply string) func(*mxConn, string) (string, bool) {
	var unknown atomic.Int64
	return func(c *mxConn, line string) (string, bool) {
		if strings.HasPrefix(line, "EHLO") {
			unknown.Store(0)
		}
		if reply != "" && unknown.Load() >= 3 {
			return reply, true
		}
		answer, refused := knowing("info", "postmaster")(c, line)
		if refused {
			unknown.Add(1)
		}
		return answer, refused
	}
}

func TestOtherMailGoesBeforeDeferredJunk(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.jansen(&mx{script: limitingErrors("451 4.7.0 too many errors")})
		w.together("junk", junk(3)...)
		w.pass(time.Minute)
		w.pusher.Pause(true)
		w.mail("jansen", "real\r\n")
		w.pass(time.Hour)
		w.trigger(jansensQueue, spool.CauseOperator)
		w.pusher.Pause(false)
		if w.pass(time.Minute); m.bodies() != "real" {
			t.Fatalf("delivered %q", m.bodies())
		}
	})
}

func TestDeferredMailOnASecondRouteIsNotSkipped(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		u := w.withUsers(&mx{offers: allOffers})
		second := w.serve("192.0.2.11:25", &mx{offers: allOffers, script: u.script})
		w.dir.domain("shop.example", "jansen", directory.Route{Host: "192.0.2.11"})
		w.together("old", "anna@jansen.example", "bob@shop.example")
		w.pass(time.Minute)
		u.set("anna@jansen.example", "bob@shop.example")
		w.pusher.Pause(true)
		w.mail("jansen", "new\r\n", "bob@shop.example")
		w.pass(time.Hour)
		w.pusher.Pause(false)
		if w.pass(time.Minute); second.bodies() != "new old" {
			t.Fatalf("the second route received %q", second.bodies())
		}
	})
}

func TestDeferredMailKeepsItsOrder(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := &mx{offers: allOffers}
		u := w.withUsers(m)
		want := make([]string, session.MaxPostponed+10)
		w.pusher.Pause(true)
		for i := range want {
			want[i] = fmt.Sprint(i)
			w.mail("jansen", want[i]+"\r\n")
		}
		w.pusher.Pause(false)
		w.pass(time.Minute)
		u.set("info@jansen.example")
		if w.pass(30 * time.Minute); m.bodies() != strings.Join(want, " ") {
			t.Fatalf("delivered %s", m.bodies())
		}
	})
}

// unreadableHistory fails to read what was accepted.
type unreadableHistory struct{ Rows }

func (unreadableHistory) Acceptance(spool.QueueName, mail.Address, mail.Time) (spool.Acceptance, error) {
	return spool.Acceptance{}, mail.Fail(mail.Broken, "damaged block")
}

func TestAnUnreadableHistoryDefers(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.stop()
		w.pusher.Rows, w.ended = unreadableHistory{w.pusher.Rows}, make(chan struct{})
		w.start()
		w.withUsers(&mx{offers: allOffers}, "anna@jansen.example")
		w.together("new", "anna@jansen.example", "bob@jansen.example")
		w.pass(time.Hour)
		w.left(jansensQueue, 1)
	})
}
