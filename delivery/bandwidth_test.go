package delivery

import (
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// link is one direction of a bandwidth-limited link that all connections of a memNet share.
type link struct {
	bytesPerSecond int

	mu     sync.Mutex // guards idleAt
	idleAt time.Time  // when all queued data will have been sent
}

// transmit queues n bytes and returns the time at which they will have been sent.
func (l *link) transmit(n int) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); l.idleAt.Before(now) {
		l.idleAt = now
	}
	l.idleAt = l.idleAt.Add(time.Duration(n) * time.Second / time.Duration(l.bytesPerSecond))
	return l.idleAt
}

// setBandwidth sets the round-trip time and the bandwidth in each direction for new connections.
func (n *memNet) setBandwidth(bitsPerSecond int, roundTrip time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = roundTrip / 2
	n.up, n.down = &link{bytesPerSecond: bitsPerSecond / 8}, &link{bytesPerSecond: bitsPerSecond / 8}
}

// drain queues n messages of the given size and returns the time from the first dial until the queue is empty.
func (f *fixture) drain(n, size int) time.Duration {
	f.t.Helper()
	body := strings.Repeat(strings.Repeat("x", 62)+"\r\n", size/64)
	f.scheduler.Pause(true)
	for range n {
		f.enqueueFor("jansen", body)
	}
	f.scheduler.Pause(false)
	start := time.Now()
	for f.accountQueue("jansen").Messages > 0 {
		f.advance(10 * time.Millisecond)
		if time.Since(start) > 24*time.Hour {
			f.t.Fatal("it takes for ever")
		}
	}
	return time.Since(start)
}

// The test sends 4 KiB messages over a 1 Mbit/s link with a 200 ms round trip. Utilization counts only the bodies,
// and includes the search for the number of connections. Commands and replies add about 4%.
func TestDrainSaturatesLink(t *testing.T) {
	tier.LongUnderRace(t)
	const n, size, bits = 700, 4096, 1_000_000
	for _, tc := range []struct {
		name           string
		offers         []string
		senders        int
		maxConns       int
		minUse, maxUse float64
	}{
		{"chunking", allExtensions, n, 2, 0.90, 1},
		{"pipelining", extensionsExcept("CHUNKING"), n, 10, 0.72, 1},
		{"pipelining, one sender", extensionsExcept("CHUNKING"), 1, 1, 0.13, 0.15},
		{"no extension", []string{"8BITMIME"}, n, 10, 0.35, 0.41}, // each carries one message in four round trips,
	} {
		t.Run(tc.name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				s := f.addSite(&site{extensions: tc.offers, bits: bits, roundTrip: 200 * time.Millisecond}, "")
				waits := s.drainAfter(func() {
					for i := range n {
						s.send(i%tc.senders, size)
					}
				})
				use := float64(n*size*8) / bits / waits[n-1].Seconds()
				if use < tc.minUse || use > tc.maxUse || s.mx.peakConns() > tc.maxConns {
					t.Errorf("%.1f %% of the line was used, with %d connections", 100*use, s.mx.peakConns())
				}
			})
		})
	}
}

// At 33.6 kbit/s, draining the queue takes longer than ClaimTTL, and replies arrive minutes after their messages
// were written.
func TestClaimIsRenewedOnSlowLink(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(t *testing.T, f *fixture) {
		f.net.setBandwidth(33_600, 300*time.Millisecond)
		m := f.addCustomer(&fakeMX{extensions: allExtensions})
		elapsed := f.drain(200, 20_000)
		if elapsed < 15*time.Minute || elapsed > 17*time.Minute || len(m.received()) != 200 || m.connections() != 1 {
			t.Errorf("%s, %d messages over %d connections", elapsed, len(m.received()), m.connections())
		}
		f.advance(time.Second)
		if n := f.metric("delivery_sessions_total"); n != 1 || f.accountQueue("jansen").LastOutcome != spool.OutcomeDone {
			t.Errorf("%v sessions; %+v", n, f.accountQueue("jansen"))
		}
	})
}
