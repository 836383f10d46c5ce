package limit

import (
	"net/netip"
	"sync"
	"time"
)

// Conns limits the concurrent connections of a server. When all slots are taken, a new connection evicts the
// longest-idle connection of the network with the most idle connections. A client that holds idle connections
// therefore cannot lock others out, even from many addresses.
//
// Conns is safe for concurrent use, and the zero value is ready.
type Conns struct {
	MinIdle     time.Duration // how long a connection must be idle before it can be evicted
	MaxEvicting int           // limit on evicted connections that have not released their slot yet; 0 for no limit

	mu       sync.Mutex // guards the fields below and each Slot; not held while evicting
	seq      uint64
	slots    map[*Slot]struct{}
	evicting int // how many of slots are evicted
}

// Slot is the place of one connection in Conns.
type Slot struct {
	conns     *Conns
	network   netip.Prefix
	evict     func()
	evicted   bool
	busy      int // number of operations in progress
	idleSince time.Time
	idleSeq   uint64 // orders connections with the same idleSince
}

// Acquire returns a slot for a new connection, or nil if maxConns are taken and none can be evicted. A later
// connection that takes over the slot calls evict, which must end the connection without blocking. A connection whose
// evict is nil is not evicted.
func (c *Conns) Acquire(network netip.Prefix, maxConns int, evict func()) *Slot {
	s := &Slot{conns: c, network: network, evict: evict}
	evictVictim, ok := c.add(s, maxConns)
	if evictVictim != nil {
		evictVictim()
	}
	if !ok {
		return nil
	}
	return s
}

// add adds s if there is room. It may choose a victim even if there is none, because maxConns can have been lowered.
func (c *Conns) add(s *Slot, maxConns int) (evictVictim func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isFull := func() bool { return len(c.slots)-c.evicting >= maxConns }
	mayEvict := c.MaxEvicting == 0 || c.evicting < c.MaxEvicting
	if isFull() && mayEvict {
		if victim := c.pickVictim(); victim != nil {
			victim.evicted = true
			c.evicting++
			evictVictim = victim.evict
		}
	}
	if isFull() {
		return evictVictim, false
	}
	if c.slots == nil {
		c.slots = map[*Slot]struct{}{}
	}
	c.slots[s] = struct{}{}
	s.resetIdleTime()
	return evictVictim, true
}

// pickVictim returns the slot to evict, or nil if no connection can be evicted.
func (c *Conns) pickVictim() (victim *Slot) {
	cutoff := time.Now().Add(-c.MinIdle)
	isIdle := func(s *Slot) bool { return s.evict != nil && !s.evicted && s.busy == 0 && !s.idleSince.After(cutoff) }
	idle, most := map[netip.Prefix]int{}, 0
	for s := range c.slots {
		if isIdle(s) {
			idle[s.network]++
			most = max(most, idle[s.network])
		}
	}
	for s := range c.slots {
		if !isIdle(s) || idle[s.network] < most {
			continue
		}
		if victim == nil || s.idleSeq < victim.idleSeq {
			victim = s
		}
	}
	return victim
}

// Len returns the number of connections, including evicted ones that have not released their slot yet.
func (c *Conns) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.slots)
}

// resetIdleTime requires the lock of s.conns.
func (s *Slot) resetIdleTime() {
	s.conns.seq++
	s.idleSince, s.idleSeq = time.Now(), s.conns.seq
}

// Release frees the slot. It must also be called after an eviction, and may be called more than once.
func (s *Slot) Release() {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	if _, held := s.conns.slots[s]; held && s.evicted {
		s.conns.evicting--
	}
	delete(s.conns.slots, s)
}

// SetNetwork attributes the connection to another network, once the client behind a proxy is known.
func (s *Slot) SetNetwork(network netip.Prefix) {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	s.network = network
}

// SetEvict replaces the evict function of Acquire. The connection counts as idle from now.
func (s *Slot) SetEvict(evict func()) {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	s.evict = evict
	s.resetIdleTime()
}

// MarkBusy protects the connection from eviction until done is called.
func (s *Slot) MarkBusy() (done func()) {
	s.addBusy(1)
	return sync.OnceFunc(func() { s.addBusy(-1) })
}

func (s *Slot) addBusy(delta int) {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	s.busy += delta
	s.resetIdleTime()
}
