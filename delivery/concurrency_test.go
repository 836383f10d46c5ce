package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// wantWaits checks the median and the longest wait.
func wantWaits(t *testing.T, waits []time.Duration, median, last float64) {
	t.Helper()
	gotMedian, gotLast := waits[len(waits)/2].Seconds(), waits[len(waits)-1].Seconds()
	if gotMedian > median || gotLast > last {
		t.Errorf("the median wait is %.2f s and the last %.2f s, want at most %.2f and %.2f", gotMedian, gotLast, median, last)
	}
}

// Ten scanners need 3.5 s for half of the mail, and 6 s for all. Each of ten connections adds a round trip per message.
func TestRouteRemembersItsConnections(t *testing.T) {
	for seed := range uint64(3) {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(scannerSite(), "")
			wantWaits(t, s.drain(mailSizes(seed, 120, 13_000)...), 4.8, 8)
			f.restart()
			wantWaits(t, s.drain(mailSizes(seed, 120, 13_000)...), 3.7, 6.8)
			wantWaits(t, s.drain(equalSizes(10, 4000)...), 1.2, 1.2)
			if s.drain(4000); s.mx.connections() != 1 {
				t.Errorf("%d connections for one message", s.mx.connections())
			}
		})
	}
}

func TestConnectionsThatAddNothingAreClosed(t *testing.T) {
	slowLine := &site{extensions: allExtensions, bits: 128_000, roundTrip: 100 * time.Millisecond}
	oneScanner := scannerSite()
	oneScanner.scanners = 1
	for name, s := range map[string]*site{"full line": slowLine, "busy server": oneScanner} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				f.addSite(s, "").drain(mailSizes(1, 120, 1800)...)
				stored := f.accountQueue("jansen").Concurrency
				if s.mx.peakConns() != 2 || s.mx.connections() > 5 || stored != (spool.Concurrency{}) {
					t.Errorf("%d connections, %d at a time; stored %+v", s.mx.connections(), s.mx.peakConns(), stored)
				}
			})
		})
	}
}

func TestRouteGivesUpConnectionsWhenItsLineFills(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.drain(equalSizes(120, 2000)...)
		f.net.setBandwidth(16_000, s.roundTrip)
		s.drain(equalSizes(700, 1000)...)
		if stored := f.accountQueue("jansen").Concurrency; stored.Connections > 2 {
			t.Errorf("stored %+v", stored)
		}
	})
}

func TestConfiguredLimitsAreCeilings(t *testing.T) {
	for _, tc := range []struct {
		options       string
		setting, want int
	}{{"", 3, 3}, {"/connections=2", 16, 2}, {"/connections=9", 4, 4}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			s := f.addSite(scannerSite(), tc.options)
			if s.drain(equalSizes(60, 2000)...); s.mx.peakConns() != tc.want {
				t.Errorf("%+v: %d connections", tc, s.mx.peakConns())
			}
		}, func(c *Config) { c.ConnectionsPerAccount = tc.setting })
	}
}

func TestMailWithOneEnvelopeKeepsItsOrder(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := scannerSite()
		s.scanTime = 20 * time.Millisecond
		f.addSite(s, "")
		accept := s.mx.onData
		s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
			time.Sleep(time.Duration(len(m.body)%7) * 100 * time.Millisecond)
			return accept(c, m)
		})
		sender := func(i int) int { return max(0, i-100) % 9 } // the first has a hundred messages
		s.drainAfter(func() {
			for i, size := range mailSizes(1, 200, 20_000) {
				s.send(sender(i), size)
			}
		})
		last := map[int]int{}
		for _, n := range s.order() {
			if n < last[sender(n)] {
				t.Errorf("message %d arrived after %d", n, last[sender(n)])
			}
			last[sender(n)] = n
		}
		if position := slices.Index(s.order(), 101); position > 10 || s.mx.peakConns() < 4 {
			t.Errorf("the second sender waited for %d messages, with %d connections", position, s.mx.peakConns())
		}
	})
}

// The server accepts the mail that it is scanning when its filter breaks, which is no evidence for later rejections.
func TestEarlierTransactionsAreNoEvidence(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		s.drain(equalSizes(120, 2000)...)
		accept, brokenAt := s.mx.onData, time.Now().Add(2*time.Second)
		s.mx.setOnData(func(c *mxConn, m *receivedMessage) string {
			if time.Now().After(brokenAt) {
				return "554 5.7.1 spam"
			}
			return accept(c, m)
		})
		f.scheduler.Pause(true)
		f.enqueueFromStrangers(70, "x\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Minute)
		if f.wantBounces(0); f.accountQueue("jansen").Messages < 3 {
			t.Error("the filter broke too late")
		}
	})
}

func TestFurtherConnectionsGiveWayToLogins(t *testing.T) {
	for name, limit := range map[string]func(*Config){
		"sessions": func(c *Config) { c.Sessions = 8 },
		"network":  func(c *Config) { c.SessionsPerNetwork = 8 },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				s := f.addSite(scannerSite(), "")
				f.enqueueFromStrangers(400, "x\r\n")
				f.advance(5 * time.Second)
				if s.mx.peakConns() != 7 {
					t.Errorf("%d connections before the storm", s.mx.peakConns())
				}
				account, _ := f.dir.Account("jansen")
				for i := range 7 {
					login := fmt.Sprint("c", i)
					f.dir.putAccount(mail.Login(login), *account)
					for k := range 20 {
						f.enqueueFor(login, "x\r\n", fmt.Sprintf("u%d@%s.example", k, login))
					}
				}
				f.advance(3 * time.Second)
				for i := range 7 {
					if n := f.accountQueue(fmt.Sprint("c", i)).Messages; n == 20 {
						t.Errorf("customer %d has had no mail", i)
					}
				}
				f.advance(2 * time.Minute)
				if f.wantQueued(customerQueue, 0); s.mx.peakConns() != 8 {
					t.Errorf("%d connections at a time", s.mx.peakConns())
				}
			}, limit)
		})
	}
}

func TestBusyRoutesLeaveOtherCustomersTheirSlots(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{})
		for i := range 4 {
			domain, host := fmt.Sprintf("d%d.example", i), fmt.Sprintf("198.51.%d.10", 100+i)
			f.dir.putDomain(mail.Domain(domain), "jansen", nexthop.Route{Host: host})
			f.serve(host+":25", &fakeMX{extensions: allExtensions, onData: acceptAfter(time.Minute)})
		}
		f.enqueueFor("jansen", "x\r\n", "u@d0.example", "u@d1.example", "u@d2.example", "u@d3.example")
		f.advance(10 * time.Second)
		f.dir.putAccount("other", directory.Account{Route: nexthop.Route{Host: "192.0.2.10"}})
		f.enqueueFor("other", "x\r\n")
		f.advance(time.Second)
		f.wantQueued(spool.AccountQueue("other"), 0)
		f.advance(time.Minute)
	}, func(c *Config) { c.Sessions = 4 })
}

func TestChangeOfRouteAppliesToARunningBacklog(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		s := f.addSite(scannerSite(), "")
		f.enqueueFromStrangers(300, "x\r\n")
		f.advance(3 * time.Second)
		f.serve("192.0.2.11:25", &fakeMX{extensions: allExtensions})
		f.dir.putAccount("jansen", directory.Account{Route: nexthop.Route{Host: "192.0.2.11"}})
		f.advance(10 * time.Second)
		if f.wantQueued(customerQueue, 0); len(s.mx.received()) > 80 {
			t.Errorf("the old server has received %d messages", len(s.mx.received()))
		}
	})
}
