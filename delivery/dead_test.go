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

// domains are n domains of the world, each with the mail servers that at gives.
func (w *world) domains(n int, name string, at func(i int) []string) (all []spool.QueueName) {
	if w.dns.mx == nil {
		w.dns.mx, w.dns.addrs = map[string][]*net.MX{}, map[string][]netip.Addr{}
	}
	for i := range n {
		d := fmt.Sprintf("%s%d.example", name, i)
		for k, a := range at(i) {
			host := "mx-" + strings.ReplaceAll(a, ".", "-") + ".example"
			w.dns.mx[d] = append(w.dns.mx[d], &net.MX{Host: host + ".", Pref: uint16(10 * k)})
			w.dns.addrs[host] = addrs(a)
		}
		all = append(all, spool.OutboundQueue(mail.Domain(d)))
	}
	return all
}

// write queues a message for each domain while nothing is sent.
func (w *world) write(queues ...spool.QueueName) {
	w.pusher.Pause(true)
	for _, q := range queues {
		w.enqueue(q, mail.Envelope{From: "sender@example.net"}, "1\r\n", "info@"+string(q.Domain()))
	}
	w.pusher.Pause(false)
}

func (w *world) row(q spool.QueueName) spool.Queue {
	w.t.Helper()
	row, _, err := spool.Reader{R: w.db}.Queue(q)
	if err != nil {
		w.t.Fatal(err)
	}
	return row
}

func own(net byte) func(i int) []string {
	return func(i int) []string { return []string{fmt.Sprintf("192.0.%d.%d", net, i+1)} }
}

func TestNoLiveDestinationWaitsForDeadOnes(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, func(t *testing.T, w *world) {
		dead, live := w.domains(200, "dead", own(100)), w.domains(50, "live", own(101))
		for i := range dead {
			w.net.silence(own(100)(i)[0]+":25", true)
		}
		for i := range live {
			w.serve(own(101)(i)[0]+":25", &mx{offers: allOffers})
		}
		w.write(append(dead, live...)...)
		w.pass(25 * time.Second) // with places alone it took 200 seconds
		for _, q := range live {
			w.left(q, 0)
		}
		w.pass(time.Minute)
		for _, q := range dead {
			if row := w.row(q); !row.Failing || row.Messages != 1 || !strings.Contains(row.LastReason, ":25 timed out after") {
				t.Fatalf("%+v", row)
			}
		}
		if waits, timers := w.pusher.lobby.free(); waits+timers+len(w.pusher.lobby.waits) != 0 {
			t.Errorf("%d and %d sessions still wait", waits, timers)
		}
	}, func(c *Config) { c.Sessions, c.Connecting = 10, 30 })
}

// Who is hurried still asks the second server.
func TestTheFallBackIsTriedWhenOthersWantToWait(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		all := w.domains(100, "world", func(i int) []string { return append(own(100)(i), own(101)(i)...) })
		for i := range all {
			w.net.silence(own(100)(i)[0]+":25", true)
			w.serve(own(101)(i)[0]+":25", &mx{offers: allOffers})
		}
		w.write(all...)
		w.pass(50 * time.Second)
		for _, q := range all {
			w.left(q, 0)
		}
	}, func(c *Config) { c.Sessions, c.Connecting = 5, 10 })
}

func TestDeadServersAreSetAsideForAllTheirDomains(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, func(t *testing.T, w *world) {
		const server = "192.0.2.60:25"
		all := w.domains(300, "world", func(int) []string { return []string{"192.0.2.60"} })
		w.net.silence(server, true)
		w.write(all...)
		w.pass(30 * time.Second)
		if n := len(w.net.dialled()); n > firstWindow {
			t.Errorf("%d connections were tried, want at most %d", n, firstWindow)
		}
		for _, q := range all {
			if row := w.row(q); !row.Failing || !strings.Contains(row.LastReason, "connection to "+server+" timed out") {
				t.Fatalf("%s: %+v", q, row)
			}
		}
		w.pass(30 * time.Minute)
		if n := len(w.net.dialled()); n > 2*firstWindow {
			t.Errorf("%d connections were tried in half an hour", n)
		}
		w.net.silence(server, false)
		m := w.serve(server, &mx{offers: allOffers})
		w.pass(41 * time.Minute) // the longest wait of a queue that has failed so often
		for _, q := range all {
			w.left(q, 0)
		}
		if n := m.connections(); n != len(all) {
			t.Errorf("%d connections for %d domains", n, len(all))
		}
	})
}

// Thousands of domains share the servers of a large provider.
func TestAsManyConnectionsAsServersHaveShownToTake(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.serve("192.0.2.60:25", &mx{offers: allOffers, final: func(*mxConn, *arrived) string {
			time.Sleep(time.Second)
			return "250 ok"
		}})
		all := w.domains(300, "world", func(int) []string { return []string{"192.0.2.60"} })
		w.write(all...)
		w.pass(500 * time.Millisecond)
		if m.peak() > firstWindow {
			t.Errorf("it began with %d connections", m.peak())
		}
		w.pass(time.Minute)
		const ending = 10 // that the server has not seen the end of, while the next have begun
		if len(m.got()) != len(all) || m.peak() > 20+ending || m.peak() < 2*firstWindow {
			t.Errorf("%d messages over at most %d connections", len(m.got()), m.peak())
		}
	})
}

func TestServersThatWantFewerConnectionsGetFewer(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := &mx{offers: allOffers, final: func(*mxConn, *arrived) string {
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
		w.serve("192.0.2.60:25", m)
		all := w.domains(40, "world", func(int) []string { return []string{"192.0.2.60"} })
		w.write(all...)
		w.pass(20 * time.Minute)
		// The number of rejected connections depends on goroutine order. Without backoff it is above 100.
		if n := m.connections(); len(m.got()) != len(all) || n > len(all)+4*firstWindow {
			t.Errorf("%d messages over %d connections", len(m.got()), n)
		}
	})
}

func TestALongQueueGetsFurtherConnections(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		m := w.serve("192.0.2.60:25", &mx{offers: without("PIPELINING"), final: func(*mxConn, *arrived) string {
			time.Sleep(100 * time.Millisecond)
			return "250 ok"
		}})
		q := w.domains(1, "world", func(int) []string { return []string{"192.0.2.60"} })[0]
		var many []spool.QueueName
		for range 900 {
			many = append(many, q)
		}
		w.write(many[:50]...)
		w.pass(time.Minute)
		if m.peak() != 1 {
			t.Errorf("%d connections for 50 messages", m.peak())
		}
		w.write(many...)
		w.pass(time.Minute)
		if w.left(q, 0); m.peak() != 3 {
			t.Errorf("%d connections for %d messages", m.peak(), len(many))
		}
	})
}
