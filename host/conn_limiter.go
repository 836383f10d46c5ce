package host

import (
	"net"
	"net/netip"
	"sync"
)

// ConnLimiter limits the concurrent connections of a listener. When all slots are taken, a new connection evicts
// the longest-idle connection of the network with the most idle connections. A client that holds idle connections
// therefore cannot lock others out, even from several addresses.
type ConnLimiter struct {
	maxConns          int // total number of slots
	maxIdlePerNetwork int // limit on the idle connections of one network; 0 for no limit

	mu    sync.Mutex // guards the fields below and each ConnSlot; not held while closing connections
	seq   uint64
	slots map[*ConnSlot]struct{}
	idle  map[netip.Prefix]int
}

// NewConnLimiter returns a limiter with maxConns slots. It rejects connections from a network that already has
// maxIdlePerNetwork idle ones, unless that argument is 0.
func NewConnLimiter(maxConns, maxIdlePerNetwork int) *ConnLimiter {
	return &ConnLimiter{maxConns: maxConns, maxIdlePerNetwork: maxIdlePerNetwork, slots: map[*ConnSlot]struct{}{}, idle: map[netip.Prefix]int{}}
}

// ConnSlot is the slot that one connection holds in a ConnLimiter.
type ConnSlot struct {
	limiter *ConnLimiter
	network netip.Prefix
	evict   func()
	busy    int    // number of operations in progress; 0 if idle
	idleSeq uint64 // the limiter's seq when the connection last became idle
}

// Acquire returns a slot for a new connection, or nil if none is available. The limiter calls evict to close the
// connection if a later connection takes over the slot.
func (l *ConnLimiter) Acquire(from net.Addr, evict func()) *ConnSlot {
	s := &ConnSlot{limiter: l, network: clientNetwork(from), evict: evict}
	l.mu.Lock()
	var victim *ConnSlot
	if l.maxIdlePerNetwork > 0 && l.idle[s.network] >= l.maxIdlePerNetwork {
		l.mu.Unlock()
		return nil
	}
	if len(l.slots) >= l.maxConns {
		if victim = l.pickVictim(); victim == nil {
			l.mu.Unlock()
			return nil
		}
		l.remove(victim)
	}
	l.slots[s] = struct{}{}
	l.markIdle(s)
	l.mu.Unlock()
	if victim != nil {
		victim.evict()
	}
	return s
}

// pickVictim returns the slot to evict, or nil if all connections are busy.
func (l *ConnLimiter) pickVictim() (victim *ConnSlot) {
	for s := range l.slots { //deterministic: no two have waited since the same turn
		if s.busy > 0 {
			continue
		}
		if victim == nil {
			victim = s
		} else if diff := l.idle[s.network] - l.idle[victim.network]; diff > 0 || diff == 0 && s.idleSeq < victim.idleSeq {
			victim = s
		}
	}
	return victim
}

func (l *ConnLimiter) markIdle(s *ConnSlot) {
	l.seq++
	s.idleSeq = l.seq
	l.idle[s.network]++
}

func (l *ConnLimiter) unmarkIdle(s *ConnSlot) {
	if l.idle[s.network]--; l.idle[s.network] == 0 {
		delete(l.idle, s.network)
	}
}

func (l *ConnLimiter) remove(s *ConnSlot) {
	if _, exists := l.slots[s]; !exists {
		return
	}
	delete(l.slots, s)
	if s.busy == 0 {
		l.unmarkIdle(s)
	}
}

// Release frees the slot. It may be called more than once.
func (s *ConnSlot) Release() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.limiter.remove(s)
}

// SetClient attributes the connection to a different client address. It is used when the client behind a reverse
// proxy becomes known. It does not enforce the per-network limit.
func (s *ConnSlot) SetClient(from net.Addr) {
	network := clientNetwork(from)
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if _, exists := s.limiter.slots[s]; exists && s.busy == 0 {
		s.limiter.unmarkIdle(s)
		s.limiter.idle[network]++
	}
	s.network = network
}

// MarkBusy protects the connection from eviction until done is called.
func (s *ConnSlot) MarkBusy() (done func()) {
	s.addBusy(1)
	return sync.OnceFunc(func() { s.addBusy(-1) })
}

func (s *ConnSlot) addBusy(delta int) {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	prev := s.busy
	s.busy += delta
	if _, exists := s.limiter.slots[s]; !exists {
		return
	}
	switch {
	case prev == 0:
		s.limiter.unmarkIdle(s)
	case s.busy == 0:
		s.limiter.markIdle(s)
	}
}

// clientNetwork returns the address range that one subscriber typically controls: an IPv4 address or an IPv6 /64.
func clientNetwork(from net.Addr) netip.Prefix {
	addrPort, err := netip.ParseAddrPort(from.String())
	if err != nil { // Unix domain socket
		return netip.Prefix{}
	}
	a := addrPort.Addr().Unmap().WithZone("")
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	prefix, _ := a.Prefix(bits)
	return prefix
}
