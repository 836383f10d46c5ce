package delivery

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/spool"
)

// reservedShare is the fraction of a limit, and at least one slot, that further connections leave to new sessions.
const reservedShare = 16

// connSlots counts this node's connections toward Config.Sessions and Config.SessionsPerNetwork. A session's first
// connection has the slot that the agenda has given it. Further ones get only slots that no session needs. They close when
// sessions start in the reserve, or wait for a slot.
type connSlots struct {
	conf      *atomic.Pointer[parsedConfig]
	dialing   *dialWaiters
	bandwidth *rate.Limiter
	onChange  func() // notifies the scheduler of takeChanges

	allFurther atomic.Int64 // the further connections of all sessions

	mu        sync.Mutex // guards what follows, and the counters of sessionSlots
	used      int        // excluding those that are being yielded
	byNetwork map[netip.Prefix]int
	demand    slotDemand
	refusedAt time.Time // when this node last had no slot for the leader's assignment
	changes   map[spool.QueueName]int
}

// slotDemand is why due queues wait in the leader's agenda.
type slotDemand struct {
	isPaced  bool                  // the pacer delays them
	isFull   bool                  // all slots are taken
	networks map[netip.Prefix]bool // those of their network are; only networks with further connections are listed
}

// sessionSlots implements session.ConnSlots for one session.
type sessionSlots struct {
	*connSlots
	queue   spool.QueueName
	network netip.Prefix // invalid if it is unknown
	further int
	counted int // its share of used
}

func (c *connSlots) setDemand(d slotDemand) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.demand = d
}

// recordRefusal makes room for the leader's next assignments.
func (c *connSlots) recordRefusal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refusedAt = time.Now()
}

// takeChanges returns the number of further connections of each queue for which it has changed.
func (c *connSlots) takeChanges() map[spool.QueueName]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	changes := c.changes
	c.changes = nil
	return changes
}

// begin counts the session's first connection.
func (s *sessionSlots) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.use(1)
}

// end returns all slots of the session, which has more than one left only after a panic.
func (s *sessionSlots) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.use(-s.counted)
	s.allFurther.Add(int64(-s.further))
}

// use changes the number of used slots. The caller must hold s.mu.
func (s *sessionSlots) use(delta int) {
	s.used += delta
	s.counted += delta
	if !s.network.IsValid() {
		return
	}
	s.byNetwork[s.network] += delta
	if s.byNetwork[s.network] == 0 {
		delete(s.byNetwork, s.network)
	}
}

// addFurther changes the number of further connections that the agenda counts. The caller must hold s.mu.
func (s *sessionSlots) addFurther(delta int) {
	s.further += delta
	s.allFurther.Add(int64(delta))
	if s.changes == nil {
		s.changes = map[spool.QueueName]int{}
	}
	s.changes[s.queue] = s.further
	s.onChange()
}

// spare returns how many slots further connections may still take, which is negative if they have too many. The caller
// must hold s.mu.
func (s *sessionSlots) spare() int {
	if s.demand.isFull || s.demand.networks[s.network] || time.Since(s.refusedAt) < 2*fullNodeBackoff {
		return -1
	}
	withoutReserve := func(limit int) int { return limit - max(1, limit/reservedShare) }
	released, _ := s.dialing.releasedSlots()
	cfg := s.conf.Load()
	spare := withoutReserve(cfg.Sessions) + released - s.used
	if cfg.SessionsPerNetwork > 0 && s.network.IsValid() {
		spare = min(spare, withoutReserve(cfg.SessionsPerNetwork)-s.byNetwork[s.network])
	}
	return spare
}

// Acquire implements session.ConnSlots. At the bandwidth limit, a further connection would only slow other queues down.
func (s *sessionSlots) Acquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	lacksBandwidth := s.bandwidth.Limit() != rate.Inf && s.bandwidth.Tokens() < 0
	if lacksBandwidth || s.demand.isPaced || s.spare() <= 0 {
		return false
	}
	s.use(1)
	s.addFurther(1)
	return true
}

// CountRoute implements session.ConnSlots. The route's network is unknown.
func (s *sessionSlots) CountRoute(delta int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used += delta
}

// Yield implements session.ConnSlots.
func (s *sessionSlots) Yield() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spare() >= 0 {
		return false
	}
	s.use(-1)
	return true
}

// Release implements session.ConnSlots.
func (s *sessionSlots) Release(wasYielded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !wasYielded {
		s.use(-1)
	}
	s.addFurther(-1)
}
