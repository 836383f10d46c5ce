package smtpd

import (
	"net/netip"
	"sync"
	"time"
)

// At the connection limit, a new connection evicts an idle one. Idle connections therefore cannot lock out other
// clients, however many addresses they come from. A connection that has sent mail recently is never evicted, and
// none is evicted below the limit.
const (
	idleAfter   = 10 * time.Second // time since the last message or the greeting
	maxEvicting = 64               // evicted connections that have not closed yet
)

// connLimiter counts connections in total and per network. A network is one IPv4 address or an IPv6 /64, the usual
// allocation for one subscriber.
type connLimiter struct {
	mu         sync.Mutex // guards the fields below; held only for map operations
	total      int
	evicting   int // connections in total that are being evicted
	perNetwork map[netip.Prefix]int
}

// acquire counts a new connection. It returns false if limit has been reached.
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

// beginEviction counts a connection as being evicted. It returns false if maxEvicting has been reached.
func (l *connLimiter) beginEviction() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.evicting >= maxEvicting {
		return false
	}
	l.evicting++
	return true
}

// evictIdle evicts the longest-idle session of the network that has the most idle sessions. It returns false if no
// session can be evicted.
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

// acquireFor counts a new connection from a's network. It returns false if that network has reached limit.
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
	p, _ := a.WithZone("").Prefix(bits) // an invalid address yields an invalid prefix
	return p
}
