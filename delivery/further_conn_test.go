package delivery

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
)

// refusals are the ways in which a server refuses a connection: the prefix of a command, and the reply.
var refusals = [][2]string{
	{"EHLO", "421 4.7.0 too many connections"},
	{"EHLO", "drop"},
	{"EHLO", ""},
	{"MAIL", "421 4.3.2 busy"},
	{"MAIL", "drop"},
	{"MAIL", ""},
	{"MAIL", "554 no"},
	{"RCPT", "421 busy"},
	{"RCPT", "451 local problem"},
	{"RCPT", "550 te veel verbindingen"},
}

// allowConnections makes s refuse the connections beyond the first n that are open.
func (s *site) allowConnections(n int, refusal [2]string) {
	isExcess := map[int]bool{}
	s.mx.script = func(c *mxConn, line string) (string, bool) {
		s.mx.mu.Lock()
		defer s.mx.mu.Unlock()
		if strings.HasPrefix(line, "EHLO") {
			s.served = slices.DeleteFunc(s.served, func(o *mxConn) bool { return !s.mx.open[o.nc] })
			if isExcess[c.n] = len(s.served) >= n; !isExcess[c.n] {
				s.served = append(s.served, c)
			}
		}
		return refusal[1], isExcess[c.n] && strings.HasPrefix(line, refusal[0])
	}
}

func TestRefusedConnectionCostsNothing(t *testing.T) {
	for _, refusal := range refusals {
		for _, allowed := range []int{1, 3} {
			t.Run(fmt.Sprint(allowed, refusal), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					s := f.addSite(scannerSite(), "")
					s.allowConnections(allowed, refusal)
					fallback := f.addFallback(&fakeMX{extensions: allExtensions}, "")
					sizes := equalSizes(60, 2000)
					s.drain(sizes...)
					deferred, sessions := f.metric("delivery_results_total", "deferred"), f.metric("delivery_sessions_total")
					if deferred != 0 || sessions != 1 || fallback.connections() != 0 {
						t.Errorf("%v deferrals, %v sessions, %d connections to the fallback", deferred, sessions, fallback.connections())
					}
					if s.drain(sizes...); s.mx.connections() != allowed {
						t.Errorf("%d connections at the second drain", s.mx.connections())
					}
					f.advance(plan.RefusalMemory)
					if s.drain(sizes...); s.mx.connections() <= allowed {
						t.Error("the limit was not tested again")
					}
				})
			})
		}
	}
}

// Exim has one reply for all kinds of local problems.
func TestRefusedConnectionIsNotMistakenForADeferredUser(t *testing.T) {
	const reply = "451 Temporary local problem - please try later"
	for _, command := range []string{"MAIL", "RCPT"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(scannerSite(), "")
			s.allowConnections(1, [2]string{command, reply})
			refusesConnection := s.mx.script
			s.mx.script = func(c *mxConn, line string) (string, bool) {
				_, isRefused := refusesConnection(c, line)
				return reply, isRefused || strings.HasPrefix(line, "RCPT TO:<dirk@")
			}
			f.scheduler.Pause(true)
			f.enqueueFor("jansen", "x\r\n", "dirk@jansen.example")
			f.enqueueFromStrangers(40, "x")
			f.scheduler.Pause(false)
			f.advance(time.Minute)
			f.wantQueued(customerQueue, 1)
			f.wantRefusedAbove(1)
		})
	}
}

// The first connection has the same reply for junk, and accepts the other mail.
func TestRefusalOfAConnectionThatResemblesARejectionBouncesNothing(t *testing.T) {
	const generic = "550 Administrative prohibition"
	for _, refusal := range [][2]string{{"MAIL", generic}, {"RCPT", generic}, {"RCPT", "550 5.1.1 no such user"}, {"data", generic}} {
		t.Run(fmt.Sprint(refusal), func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				stage, reply := refusal[0], refusal[1]
				s := f.addSite(scannerSite(), "")
				s.mx.script = func(c *mxConn, line string) (string, bool) {
					return reply, strings.HasPrefix(line, stage) && (c.n > 1 || strings.Contains(line, "<junk@"))
				}
				accept := s.mx.onData
				s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
					if c.n > 1 || strings.HasPrefix(m.body, "junk") {
						return reply
					}
					return accept(c, m)
				})
				f.scheduler.Pause(true)
				f.enqueue(customerQueue, mail.Envelope{From: "junk@sender.example"}, "junk\r\n", "junk@jansen.example")
				for i := range 40 {
					f.enqueueFor("jansen", "x\r\n", fmt.Sprintf("u%d@jansen.example", i))
				}
				f.scheduler.Pause(false)
				f.advance(time.Minute)
				for _, dsn := range f.pendingDSNs() {
					if dsn.From != "junk@sender.example" {
						t.Errorf("bounced the mail for %s", dsn.To[0].Address)
					}
				}
				if len(s.mx.received()) < 25 || s.mx.connections() < 2 {
					t.Errorf("%d messages over %d connections", len(s.mx.received()), s.mx.connections())
				}
			})
		})
	}
}

// The text suggests that the recipient is at fault, and the first connection shows that the server works.
func TestMisleadingRefusalOfAConnectionBouncesNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.allowConnections(1, [2]string{"RCPT", "550 5.1.1 no such user"})
		f.scheduler.Pause(true)
		for i := range 40 {
			f.enqueueFor("jansen", "x\r\n", fmt.Sprintf("u%d@jansen.example", i))
		}
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		if f.wantBounces(0); len(s.mx.received()) < 34 || s.mx.connections() < 2 {
			t.Errorf("%d messages over %d connections", len(s.mx.received()), s.mx.connections())
		}
	})
}

func TestConnectionThatIsRefusedAfterDataCostsNothing(t *testing.T) {
	for _, reply := range []string{"421 4.7.0 busy", "451 4.3.2 busy"} {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(scannerSite(), "")
			accept := s.mx.onData
			s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
				if c.n > 1 {
					return reply
				}
				return accept(c, m)
			})
			s.drain(equalSizes(12, 70_000)...)
			if deferred := f.metric("delivery_results_total", "deferred"); deferred != 0 || s.mx.connections() != 2 {
				t.Errorf("%s: %v deferrals, %d connections", reply, deferred, s.mx.connections())
			}
		})
	}
}

func (f *fixture) wantRefusedAbove(want int) {
	f.t.Helper()
	if stored := f.accountQueue("jansen").Concurrency; stored.RefusedAbove != want {
		f.t.Errorf("stored %+v, want a limit of %d", stored, want)
	}
}

// The backlog ends before the dial times out.
func TestSilentServerIsRememberedAfterAShortBacklog(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.allowConnections(1, [2]string{"EHLO", ""})
		s.drain(equalSizes(6, 2000)...)
		f.wantRefusedAbove(1)
	})
}

func TestLimitIsRememberedDespiteASlowScan(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.drain(equalSizes(120, 2000)...)
		s.allowConnections(6, refusals[0])
		accept := s.mx.onData
		s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
			if strings.HasPrefix(m.body, "3\r\n") {
				time.Sleep(10 * time.Second)
			}
			return accept(c, m)
		})
		s.drain(equalSizes(40, 2000)...)
		f.wantRefusedAbove(6)
	})
}

func TestConnectionBesideALongTransferIsTriedOnce(t *testing.T) {
	slowLine := &site{extensions: allExtensions, bits: 128_000, roundTrip: 100 * time.Millisecond}
	appliance := adslSite()
	appliance.isSerial = true
	for s, limit := range map[*site]int{slowLine: 0, appliance: 1} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.addSite(s, "")
			if limit > 0 {
				s.allowConnections(limit, refusals[0])
			}
			s.drain(1000)
			s.send(1, 2_000_000)
			f.advance(2 * time.Second)
			s.send(2, 1000)
			f.advance(3 * time.Minute)
			if f.wantRefusedAbove(limit); s.mx.connections() != 3 {
				t.Errorf("%d connections for three messages", s.mx.connections())
			}
		})
	}
}

func TestCanceledDialIsNoRefusal(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.mx.script = func(c *mxConn, line string) (string, bool) {
			if c.n == 2 && strings.HasPrefix(line, "EHLO") {
				f.scheduler.Pause(true)
				time.Sleep(50 * time.Millisecond)
			}
			return "", false
		}
		f.enqueueFromStrangers(60, "x")
		f.advance(time.Minute)
		if f.wantRefusedAbove(0); s.mx.connections() != 2 {
			t.Errorf("%d connections", s.mx.connections())
		}
	})
}

func TestBriefOutageLimitsARouteOnlyBriefly(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		for _, want := range []int{10, 1} { // the second time, the server probably listens only while it is idle
			s.drainAfter(func() {
				for i := range 20 {
					s.send(i, 1000)
				}
				time.AfterFunc(300*time.Millisecond, func() { s.mx.l.Close() })
			})
			f.serve(customerAddr, s.mx)
			f.advance(10 * time.Minute)
			if s.drain(equalSizes(60, 1000)...); s.mx.peakConns() != want {
				t.Errorf("%d connections, want %d", s.mx.peakConns(), want)
			}
		}
	})
}

func TestRoutesShareTheLimitOfTheirServer(t *testing.T) {
	for _, allowed := range []int{20, 4} {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(scannerSite(), "")
			s.allowConnections(allowed, refusals[0])
			account, _ := f.dir.Account("jansen")
			for _, login := range []string{"jansen", "busy", "late"} {
				f.dir.putAccount(mail.Login(login), *account)
				for k := range 200 {
					f.enqueueFor(login, "x\r\n", fmt.Sprintf("u%d@%s.example", k, login))
				}
				f.advance(3 * time.Second)
				if q := f.accountQueue(login); q.Messages == 200 || q.Failing {
					t.Errorf("with a limit of %d, %s has had no mail: %s", allowed, login, q.LastReason)
				}
			}
			f.advance(3 * time.Minute)
			if s.mx.peakConns() > 18 {
				t.Errorf("%d connections at a time", s.mx.peakConns())
			}
		})
	}
}

func TestRefusedLimitLeavesRoomForCallouts(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.scheduler.RecipientCache = &markRecorder{}
		s := f.addSite(scannerSite(), "")
		account, _ := f.dir.Account("jansen")
		account.Filtered = true
		f.dir.putAccount("jansen", *account)
		s.allowConnections(3, refusals[0])
		s.drain(equalSizes(40, 1000)...)
		if s.drain(equalSizes(40, 1000)...); s.mx.peakConns() != 2 {
			t.Errorf("%d connections at a time", s.mx.peakConns())
		}
	})
}

func TestRejectedSpamDoesNotSlowABacklog(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		accept := s.mx.onData
		s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
			if reply := accept(c, m); len(m.body) < 1500 {
				return reply
			}
			return "554 5.7.1 Spam message rejected"
		})
		f.scheduler.Pause(true)
		for i := range 120 {
			s.send(i, 1000+i%2*1000)
		}
		f.scheduler.Pause(false)
		f.advance(12 * time.Second)
		if n := len(s.mx.received()); n != 60 || len(s.order()) > 122 {
			t.Errorf("%d messages accepted in %d transfers", n, len(s.order()))
		}
	})
}
