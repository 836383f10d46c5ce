package host

import (
	"net"
	"net/netip"
	"sync"
)

// ConnLimiter are the connections that a listener has at one time. Where all are taken, one on
// which nobody is at work makes room for whoever comes: of the network that has the most
// of them the one that has waited longest. So who holds connections and does nothing with
// them keeps nobody out, whether he has one address or some.
type ConnLimiter struct {
	maxConns          int // may be taken at one time
	maxIdlePerNetwork int // of them those of one network on which nobody is at work; 0: all

	mu    sync.Mutex // guards the rest, and those of each Place; nothing is closed while it is held
	seq   uint64
	slots map[*ConnSlot]struct{}
	idle  map[netip.Prefix]int
}

// NewConnLimiter gives so many places, and of them each to one network at most: 0 is no bound.
func NewConnLimiter(maxConns, maxIdlePerNetwork int) *ConnLimiter {
	return &ConnLimiter{maxConns: maxConns, maxIdlePerNetwork: maxIdlePerNetwork, slots: map[*ConnSlot]struct{}{}, idle: map[netip.Prefix]int{}}
}

// ConnSlot is that of one connection.
type ConnSlot struct {
	limiter *ConnLimiter
	network netip.Prefix
	evict   func()
	busy    int    // how much of it is under way
	idleSeq uint64 // it waits, in order
}

// Acquire takes a place for a connection; nil: there is none. drop closes the connection,
// if it has to make room.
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

// pickVictim is who makes room; nil: somebody is at work on all connections.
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

// Release gives the place back. It may be called more than once.
func (s *ConnSlot) Release() {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	s.limiter.remove(s)
}

// SetClient counts the connection as one of another client. A reverse proxy's connection uses it
// when the client behind the proxy becomes known. It does not enforce the limit for one network.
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

// MarkBusy keeps the place until done is called.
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

// clientNetwork is what one customer of a provider has: an address of IPv4, or a /64.
func clientNetwork(from net.Addr) netip.Prefix {
	addrPort, err := netip.ParseAddrPort(from.String())
	if err != nil { // a socket of this machine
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
