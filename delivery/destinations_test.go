package delivery

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// addRemoteDomains creates n remote domains with MX hosts at the addresses from mxAddrs, and returns their queues.
func (f *fixture) addRemoteDomains(n int, name string, mxAddrs func(i int) []string) (queues []spool.QueueName) {
	if f.dns.mx == nil {
		f.dns.mx, f.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{}
	}
	for i := range n {
		d := fmt.Sprintf("%s%d.example", name, i)
		for k, a := range mxAddrs(i) {
			host := "mx-" + strings.ReplaceAll(a, ".", "-") + ".example"
			f.dns.mx[d] = append(f.dns.mx[d], &net.MX{Host: host + ".", Pref: uint16(10 * k)})
			f.dns.addrs[host] = addrs(a)
		}
		queues = append(queues, spool.OutboundQueue(mail.Domain(d)))
	}
	return queues
}

// enqueueEach adds one message to each queue while delivery is paused.
func (f *fixture) enqueueEach(queues ...spool.QueueName) {
	f.scheduler.Pause(true)
	for _, q := range queues {
		f.enqueue(q, mail.Envelope{From: "sender@example.net"}, "1\r\n", "info@"+string(q.Domain()))
	}
	f.scheduler.Pause(false)
}

func (f *fixture) queueRecord(q spool.QueueName) spool.Queue {
	f.t.Helper()
	row, _, err := spool.Reader{R: f.db}.Queue(q)
	if err != nil {
		f.t.Fatal(err)
	}
	return row
}

func distinctAddrs(net byte) func(i int) []string {
	return func(i int) []string { return []string{fmt.Sprintf("192.0.%d.%d", net, i+1)} }
}

func TestNoLiveDestinationWaitsForDeadOnes(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		dead, live := f.addRemoteDomains(200, "dead", distinctAddrs(100)), f.addRemoteDomains(50, "live", distinctAddrs(101))
		for i := range dead {
			f.net.blackhole(distinctAddrs(100)(i)[0]+":25", true)
		}
		for i := range live {
			f.serve(distinctAddrs(101)(i)[0]+":25", &fakeMX{extensions: allExtensions})
		}
		f.enqueueEach(append(dead, live...)...)
		f.advance(25 * time.Second) // without releasing slots, this would take 200 seconds
		for _, q := range live {
			f.wantQueued(q, 0)
		}
		f.advance(time.Minute)
		for _, q := range dead {
			if row := f.queueRecord(q); !row.Failing || row.Messages != 1 || !strings.Contains(row.LastReason, ":25 timed out after") {
				t.Fatalf("%+v", row)
			}
		}
		if dialing, backgroundDialing := f.scheduler.dialWaiters.releasedSlots(); dialing+backgroundDialing+len(f.scheduler.dialWaiters.waiters) != 0 {
			t.Errorf("%d and %d sessions still wait", dialing, backgroundDialing)
		}
	}, func(c *Config) { c.Sessions, c.MaxConnecting = 10, 30 })
}

// A session with a shortened connect timeout still tries the second MX host.
func TestBackupMXIsTriedWithShortenedTimeout(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		queues := f.addRemoteDomains(100, "world", func(i int) []string { return append(distinctAddrs(100)(i), distinctAddrs(101)(i)...) })
		for i := range queues {
			f.net.blackhole(distinctAddrs(100)(i)[0]+":25", true)
			f.serve(distinctAddrs(101)(i)[0]+":25", &fakeMX{extensions: allExtensions})
		}
		f.enqueueEach(queues...)
		f.advance(50 * time.Second)
		for _, q := range queues {
			f.wantQueued(q, 0)
		}
	}, func(c *Config) { c.Sessions, c.MaxConnecting = 5, 10 })
}

func TestDeadServersAreSkippedForAllTheirDomains(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		const server = "192.0.2.60:25"
		queues := f.addRemoteDomains(300, "world", func(int) []string { return []string{"192.0.2.60"} })
		f.net.blackhole(server, true)
		f.enqueueEach(queues...)
		f.advance(30 * time.Second)
		if n := len(f.net.dialled()); n > initialWindow {
			t.Errorf("%d connections were tried, want at most %d", n, initialWindow)
		}
		for _, q := range queues {
			if row := f.queueRecord(q); !row.Failing || !strings.Contains(row.LastReason, "connection to "+server+" timed out") {
				t.Fatalf("%s: %+v", q, row)
			}
		}
		f.advance(30 * time.Minute)
		if n := len(f.net.dialled()); n > 2*initialWindow {
			t.Errorf("%d connections were tried in half an hour", n)
		}
		f.net.blackhole(server, false)
		m := f.serve(server, &fakeMX{extensions: allExtensions})
		f.advance(41 * time.Minute) // the longest retry interval after this many failures
		for _, q := range queues {
			f.wantQueued(q, 0)
		}
		if n := m.connections(); n != len(queues) {
			t.Errorf("%d connections for %d domains", n, len(queues))
		}
	})
}

// Thousands of domains share the servers of a large provider.
func TestDestinationConcurrencyGrowsWithSuccess(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.serve("192.0.2.60:25", &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(time.Second)
			return "250 ok"
		}})
		queues := f.addRemoteDomains(300, "world", func(int) []string { return []string{"192.0.2.60"} })
		f.enqueueEach(queues...)
		f.advance(500 * time.Millisecond)
		if m.peakConns() > initialWindow {
			t.Errorf("it began with %d connections", m.peakConns())
		}
		f.advance(time.Minute)
		const ending = 10 // closed connections that the server still counts as open
		if len(m.received()) != len(queues) || m.peakConns() > 20+ending || m.peakConns() < 2*initialWindow {
			t.Errorf("%d messages over at most %d connections", len(m.received()), m.peakConns())
		}
	})
}

func TestServersThatWantFewerConnectionsGetFewer(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := &fakeMX{extensions: allExtensions, onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(time.Second)
			return "250 ok"
		}}
		m.script = func(_ *mxConn, line string) (string, bool) {
			m.mu.Lock()
			defer m.mu.Unlock()
			if strings.HasPrefix(line, "EHLO") && len(m.open) > 3 {
				return "421 4.7.0 too many connections", true
			}
			return "", false
		}
		f.serve("192.0.2.60:25", m)
		queues := f.addRemoteDomains(40, "world", func(int) []string { return []string{"192.0.2.60"} })
		f.enqueueEach(queues...)
		f.advance(20 * time.Minute)
		// The number of rejected connections depends on goroutine order. Without backoff it is above 100.
		if n := m.connections(); len(m.received()) != len(queues) || n > len(queues)+4*initialWindow {
			t.Errorf("%d messages over %d connections", len(m.received()), n)
		}
	})
}

func TestALongQueueGetsFurtherConnections(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		m := f.serve("192.0.2.60:25", &fakeMX{extensions: extensionsExcept("PIPELINING"), onData: func(*mxConn, *receivedMessage) string {
			time.Sleep(100 * time.Millisecond)
			return "250 ok"
		}})
		q := f.addRemoteDomains(1, "world", func(int) []string { return []string{"192.0.2.60"} })[0]
		var many []spool.QueueName
		for range 900 {
			many = append(many, q)
		}
		f.enqueueEach(many[:2]...)
		f.advance(time.Minute)
		if m.peakConns() != 1 {
			t.Errorf("%d connections for 2 messages", m.peakConns())
		}
		f.enqueueEach(many...)
		f.advance(time.Minute)
		if f.wantQueued(q, 0); m.peakConns() != 3 {
			t.Errorf("%d connections for %d messages", m.peakConns(), len(many))
		}
	})
}
