package host

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
)

// testLimiter are connections and who of them had to go.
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
	l.acquire("[2001:db8::2]:1") // the same /64, and so the same customer
	l.acquire("198.51.100.1:1")
	l.wantEvicted(t)
	l.acquire("203.0.113.1:1")
	l.wantEvicted(t, "[2001:db8::1]:1")
	first.Release() // the connection was closed, and its place is another's

	// All have one now: who has waited longest goes, unless he is at work.
	done := hook.MarkBusy()
	l.acquire("203.0.113.2:1")
	l.wantEvicted(t, "[2001:db8::2]:1")
	done()
	done()
	for i := range 4 { // the hook has waited since a moment ago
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
		t.Error("a /64 has not two places")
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
