package limit

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// testLimiter is a Conns that records the addresses of evicted connections.
type testLimiter struct {
	Conns
	max     int
	evicted []string
}

func (l *testLimiter) acquire(from string) *Slot {
	return l.Acquire(network(from), l.max, func() { l.evicted = append(l.evicted, from) })
}

func (l *testLimiter) wantEvicted(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(l.evicted, want) {
		t.Errorf("gone are %v, want %v", l.evicted, want)
	}
	l.evicted = nil
}

func TestIdleConnectionIsEvicted(t *testing.T) {
	l := &testLimiter{max: 4}
	hook := l.acquire("192.0.2.1:1")
	first := l.acquire("[2001:db8::1]:1")
	l.acquire("[2001:db8::2]:1") // same /64, so the same client network
	l.acquire("198.51.100.1:1")
	l.wantEvicted(t)
	l.acquire("203.0.113.1:1")
	l.wantEvicted(t, "[2001:db8::1]:1")
	first.Release() // no effect: the slot was already evicted

	// Each network now has one connection, so the oldest connection that is not busy is evicted.
	done := hook.MarkBusy()
	l.acquire("203.0.113.2:1")
	l.wantEvicted(t, "[2001:db8::2]:1")
	done()
	done()
	for i := range 4 { // hook has only just become idle
		l.acquire(fmt.Sprint("203.0.113.3:", i))
	}
	l.wantEvicted(t, "198.51.100.1:1", "203.0.113.1:1", "203.0.113.3:0", "203.0.113.3:1")
}

func TestBusyConnectionIsNotEvicted(t *testing.T) {
	l := &testLimiter{max: 2}
	one, two := l.acquire("192.0.2.1:1"), l.acquire("192.0.2.1:2")
	first, second, third := one.MarkBusy(), one.MarkBusy(), two.MarkBusy()
	first()
	if l.acquire("192.0.2.2:1") != nil {
		t.Error("an active connection was evicted")
	}
	second()
	if l.acquire("192.0.2.2:1") == nil {
		t.Error("a place without work was not taken")
	}
	l.wantEvicted(t, "192.0.2.1:1")
	third()
	two.Release()
	if l.acquire("192.0.2.2:2") == nil {
		t.Error("a place that became free was not given again")
	}
	l.wantEvicted(t)
}

func TestProxyConnectionsCountAsThoseOfTheirClients(t *testing.T) {
	l := &testLimiter{max: 3}
	for i, client := range []string{"198.51.100.1:0", "203.0.113.1:0", "203.0.113.1:0"} {
		l.acquire(fmt.Sprint("192.0.2.1:", i)).SetNetwork(network(client))
	}
	l.acquire("192.0.2.1:3")
	l.wantEvicted(t, "192.0.2.1:1")
}

func network(from string) netip.Prefix {
	return NetworkOf(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from)))
}

func TestEvictionWaitsForIdleTimeAndEarlierEvictions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &testLimiter{max: 3}
		l.MinIdle, l.MaxEvicting = 10*time.Second, 1
		l.Acquire(network("192.0.2.1:0"), l.max, nil) // the oldest, but it cannot be evicted
		first := l.acquire("192.0.2.1:1")
		l.acquire("192.0.2.1:2")
		time.Sleep(l.MinIdle - 1)
		if l.acquire("192.0.2.2:1") != nil {
			t.Error("a connection was evicted before MinIdle")
		}
		time.Sleep(time.Nanosecond)
		if l.acquire("192.0.2.2:1") == nil || l.acquire("192.0.2.2:2") != nil {
			t.Error("want exactly MaxEvicting evictions")
		}
		l.wantEvicted(t, "192.0.2.1:1")
		first.Release()
		first.Release()
		if l.acquire("192.0.2.2:2") == nil || l.Len() != 4 {
			t.Errorf("after the evicted connection closed: %d connections, want 4", l.Len())
		}
		l.wantEvicted(t, "192.0.2.1:2")
	})
}

func TestCounterLimitsEachNetwork(t *testing.T) {
	var c Counter[netip.Prefix]
	acquire := func(from string) func() {
		return c.Acquire(network(from), func(total, n int) bool { return total < 3 && n < 2 })
	}
	a, b := acquire("[2001:db8::1]:1"), acquire("[2001:db8::2]:1")
	if a == nil || b == nil || acquire("[2001:db8::3]:1") != nil {
		t.Fatal("a /64 must have exactly two slots")
	}
	a()
	a()
	if acquire("192.0.2.1:1") == nil || acquire("192.0.2.2:1") == nil || acquire("192.0.2.3:1") != nil {
		t.Error("want three slots in total")
	}
	if b(); len(c.byKey) != 2 {
		t.Errorf("%d networks are counted, want 2", len(c.byKey))
	}
}
