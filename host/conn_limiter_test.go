package host

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
)

// testLimiter is a ConnLimiter that records the addresses of evicted connections.
type testLimiter struct {
	*ConnLimiter
	evicted []string
}

func (l *testLimiter) acquire(from string) *ConnSlot {
	return l.Acquire(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(from)), func() { l.evicted = append(l.evicted, from) })
}

func (l *testLimiter) wantEvicted(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(l.evicted, want) {
		t.Errorf("gone are %v, want %v", l.evicted, want)
	}
	l.evicted = nil
}

func TestIdleConnectionIsEvicted(t *testing.T) {
	l := &testLimiter{ConnLimiter: NewConnLimiter(4, 0)}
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
	l := &testLimiter{ConnLimiter: NewConnLimiter(2, 0)}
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

func TestPerNetworkSlotLimit(t *testing.T) {
	l := &testLimiter{ConnLimiter: NewConnLimiter(8, 2)}
	a, b := l.acquire("[2001:db8::1]:1"), l.acquire("[2001:db8::2]:1")
	if a == nil || b == nil || l.acquire("[2001:db8::3]:1") != nil {
		t.Error("a /64 must have exactly two connection slots")
	}
	a.Release()
	if l.acquire("[2001:db8::3]:1") == nil || l.acquire("[2001:db8:0:1::3]:1") == nil {
		t.Error("others have none")
	}
	if local := (&testLimiter{ConnLimiter: NewConnLimiter(1, 0)}).Acquire(&net.UnixAddr{Name: "@"}, func() {}); local == nil {
		t.Error("a caller of this machine has no place")
	}
}

func TestProxyConnectionsCountAsThoseOfTheirClients(t *testing.T) {
	l := &testLimiter{ConnLimiter: NewConnLimiter(3, 0)}
	for i, client := range []string{"198.51.100.1:0", "203.0.113.1:0", "203.0.113.1:0"} {
		l.acquire(fmt.Sprint("192.0.2.1:", i)).SetClient(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(client)))
	}
	l.acquire("192.0.2.1:3")
	l.wantEvicted(t, "192.0.2.1:1")
}
