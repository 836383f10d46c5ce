package delivery

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/plan"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// wantDueNow fails the test unless the customer's queue has n messages and is unclaimed and due.
func (f *fixture) wantDueNow(n int) {
	f.t.Helper()
	f.wantQueued(customerQueue, n)
	if q := f.accountQueue("jansen"); q.Claim != nil || q.Next == 0 || q.Next > mail.At(time.Now()) {
		f.t.Fatalf("not due: %+v", q)
	}
}

// acceptAfter returns an onData function that accepts each message after a delay of d.
func acceptAfter(d time.Duration) func(*mxConn, *receivedMessage) string {
	return func(*mxConn, *receivedMessage) string {
		time.Sleep(d)
		return "250 ok"
	}
}

func TestMailThatTheStoppedSessionHadSeenIsDueAtOnce(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: acceptAfter(5 * time.Second)})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.stop()
		f.wantDueNow(1)
	})
	withFixture(t, func(t *testing.T, f *fixture) { // the session stops before its second route
		f.addCustomer(&fakeMX{extensions: []string{"8BITMIME"}, onData: acceptAfter(5 * time.Second)})
		f.dir.putDomain("branch.example", "jansen", nexthop.Route{Host: "192.0.2.20"})
		f.scheduler.Pause(true)
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("jansen", "2\r\n", "a@branch.example")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.stop()
		f.wantDueNow(1)
	})
}

func TestStopDuringTheSearchForAServerLeavesTheMailDue(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Second)
		f.stop()
		f.wantDueNow(1)
	})
}

func TestStopDuringTheSearchForAServerSaysNothingAboutIt(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.net.blackhole(customerAddr, true)
		f.enqueueFor("jansen", "1\r\n")
		f.advance(45 * time.Minute) // three failed attempts
		before := f.accountQueue("jansen")
		f.trigger(customerQueue, spool.CauseOperator)
		f.advance(time.Second)
		f.stop()
		f.wantDueNow(1)
		if q := f.accountQueue("jansen"); before.Failures != 3 || q.Failures != 3 || !q.Failing || q.LastAttempt == before.LastAttempt || q.LastReason != before.LastReason {
			t.Fatalf("%+v", q)
		}
	})
}

func TestSessionLingersWhileAnAnswerIsAwaited(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(3 * time.Second)})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(2 * time.Second)
		f.enqueueFor("jansen", "2\r\n")
		f.advance(10 * time.Second)
		if f.wantQueued(customerQueue, 0); m.connections() != 1 {
			t.Fatal(m.connections(), "connections")
		}
	})
}

// slowSpool delays each Settle and Finish command.
type slowSpool struct {
	*fixture
	delay time.Duration
}

func (l *slowSpool) Settle(ctx context.Context, c spool.Settle) (spool.SettleResult, error) {
	if err := host.Sleep(ctx, l.delay); err != nil {
		return spool.SettleResult{}, err
	}
	return l.fixture.Settle(ctx, c)
}

func (l *slowSpool) Finish(ctx context.Context, c spool.Finish) (spool.FinishResult, error) {
	if err := host.Sleep(ctx, l.delay); err != nil {
		return spool.FinishResult{}, err
	}
	return l.fixture.Finish(ctx, c)
}

// A message accepted just before the shutdown timeout must not be sent again after the restart.
func TestStopRecordsWhatWasSentAtTheLastMoment(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		f.scheduler.Spool = &slowSpool{f, 2 * time.Second}
		f.done = make(chan struct{})
		f.start()
		grace := f.scheduler.conf.Load().StopTimeout
		m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(grace)})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Second)
		f.stop()
		if f.wantQueued(customerQueue, 0); m.bodies() != "1" {
			t.Fatal(m.bodies())
		}
	})
}

// lateMailSpool queues a message right after the end of a session was recorded.
type lateMailSpool struct {
	*fixture
	once sync.Once
}

func (l *lateMailSpool) Finish(ctx context.Context, c spool.Finish) (spool.FinishResult, error) {
	r, err := l.fixture.Finish(ctx, c)
	l.once.Do(func() {
		l.enqueueFor("jansen", "late\r\n")
		time.Sleep(10 * time.Millisecond) // the wakeup is handled while the session still counts as running
	})
	return r, err
}

func TestMailBetweenTheEndOfASessionAndItsRecordIsNotForgotten(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.stop()
		f.scheduler.Spool = &lateMailSpool{fixture: f}
		f.done = make(chan struct{})
		f.start()
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "1\r\n")
		f.advance(time.Second)
		if f.wantQueued(customerQueue, 0); m.bodies() != "1 late" {
			t.Fatal(m.bodies())
		}
	})
}

func TestWindowBoundsWhatIsInFlight(t *testing.T) {
	for name, opt := range map[string]func(*Config){
		"messages": func(c *Config) { c.WindowMessages = 3 },
		"bytes":    func(c *Config) { c.WindowBytes = 2500 },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				m := f.addCustomer(&fakeMX{extensions: allExtensions, onData: acceptAfter(time.Minute)})
				f.net.latency = time.Second // the commands are sent before the first reply arrives
				f.scheduler.Pause(true)
				for range 10 {
					f.enqueueFor("jansen", strings.Repeat("x", 998)+"\r\n")
				}
				f.scheduler.Pause(false)
				f.advance(30 * time.Second)
				m.mu.Lock()
				var wire *halfConn
				for c := range m.open {
					wire = c.(*memConn).r
				}
				m.mu.Unlock()
				wire.mu.Lock()
				sent := 0
				for _, s := range wire.segments {
					sent += strings.Count(string(s), "BDAT ")
				}
				wire.mu.Unlock()
				if sent != 3 {
					t.Fatal(sent, "messages are in flight")
				}
				f.advance(15 * time.Minute)
				f.wantQueued(customerQueue, 0)
			}, opt, oneConnection)
		})
	}
}

func TestSessionDoesNotLingerWhileOthersWaitForItsSlot(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.dir.putAccount("pieters", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.20")}})
		m := f.serve("192.0.2.20:25", &fakeMX{extensions: allExtensions})
		f.enqueueFor("jansen", "1\r\n")
		f.enqueueFor("pieters", "1\r\n")
		f.advance(4 * plan.LingerPoll)
		if m.bodies() != "1" {
			t.Error("pieters waits while a session has nothing to do")
		}
	}, func(cfg *Config) { cfg.Sessions, cfg.Linger = 1, 10*time.Second })
}
