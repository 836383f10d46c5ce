package smtpd

import (
	"net/netip"
	"sync"
	"time"
)

// Where all connections are taken, one that brings no mail makes room for whoever comes: so
// nobody is kept out by idle ones, from however few or many addresses they are. One that has
// brought mail lately stays, and while there is room all do.
const (
	idleAfter   = 10 * time.Second // since the last message, or the greeting
	maxEvicting = 64               // that were asked to go and are still there
)

// connLimiter counts connections in total and by network: the address in IPv4, the /64
// in IPv6, which is what one customer of a provider gets.
type connLimiter struct {
	mu         sync.Mutex // guards the two below; held for map operations only
	total      int
	evicting   int // of total: asked to go
	perNetwork map[netip.Prefix]int
}

// acquire takes a place among most, or reports false.
func (l *connLimiter) acquire(limit int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total-l.evicting >= limit {
		return false
	}
	l.total++
	return true
}

func (l *connLimiter) release(evicted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	if evicted {
		l.evicting--
	}
}

// beginEviction counts one that is asked to go; false: as many as may be are on their way out.
func (l *connLimiter) beginEviction() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.evicting >= maxEvicting {
		return false
	}
	l.evicting++
	return true
}

// evictIdle asks a session to go: of the network that has the most idle ones the one that has
// been idle for longest. False: nobody is idle.
func (s *Server) evictIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	cutoff := time.Now().Add(-idleAfter).UnixNano()
	isIdle := func(sess *session) bool {
		since := sess.idleSince.Load()
		return since != 0 && since <= cutoff && !sess.evicted
	}
	idleCount := map[netip.Prefix]int{}
	for sess := range s.sessions {
		if isIdle(sess) {
			idleCount[networkOf(sess.client)]++
		}
	}
	var victim *session
	for sess := range s.sessions {
		if !isIdle(sess) {
			continue
		}
		if victim == nil {
			victim = sess
		} else if diff := idleCount[networkOf(sess.client)] - idleCount[networkOf(victim.client)]; diff > 0 || diff == 0 && sess.idleSince.Load() < victim.idleSince.Load() {
			victim = sess
		}
	}
	if victim == nil || !s.limiter.beginEviction() {
		return false
	}
	victim.evicted = true
	victim.conn.Evict()
	return true
}

// acquireFor takes a place among those of a's network, or reports false.
func (l *connLimiter) acquireFor(a netip.Addr, limit int) bool {
	k := networkOf(a)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.perNetwork[k] >= limit {
		return false
	}
	if l.perNetwork == nil {
		l.perNetwork = map[netip.Prefix]int{}
	}
	l.perNetwork[k]++
	return true
}

func (l *connLimiter) releaseFor(a netip.Addr) {
	k := networkOf(a)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.perNetwork[k]--; l.perNetwork[k] == 0 {
		delete(l.perNetwork, k)
	}
}

func (l *connLimiter) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

func networkOf(a netip.Addr) netip.Prefix {
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	p, _ := a.WithZone("").Prefix(bits) // the invalid address gives the invalid prefix
	return p
}
