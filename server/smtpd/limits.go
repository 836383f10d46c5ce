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
	idleAfter  = 10 * time.Second // since the last message, or the greeting
	maxLeaving = 64               // that were asked to go and are still there
)

// gate counts connections in total and by network: the address in IPv4, the /64
// in IPv6, which is what one customer of a provider gets.
type gate struct {
	mu    sync.Mutex // guards the two below; held for map operations only
	total int
	gone  int // of total: asked to go
	from  map[netip.Prefix]int
}

// enter takes a place among most, or reports false.
func (g *gate) enter(most int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.total-g.gone >= most {
		return false
	}
	g.total++
	return true
}

func (g *gate) leave(asked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.total--
	if asked {
		g.gone--
	}
}

// ask counts one that is asked to go; false: as many as may be are on their way out.
func (g *gate) ask() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.gone >= maxLeaving {
		return false
	}
	g.gone++
	return true
}

// makeRoom asks a session to go: of the network that has the most idle ones the one that has
// been idle for longest. False: nobody is idle.
func (s *Server) makeRoom() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	latest := time.Now().Add(-idleAfter).UnixNano()
	idle := func(x *session) bool {
		since := x.idle.Load()
		return since != 0 && since <= latest && !x.asked
	}
	from := map[netip.Prefix]int{}
	for x := range s.sessions {
		if idle(x) {
			from[networkOf(x.client)]++
		}
	}
	var goes *session
	for x := range s.sessions {
		if !idle(x) {
			continue
		}
		if goes == nil {
			goes = x
		} else if more := from[networkOf(x.client)] - from[networkOf(goes.client)]; more > 0 || more == 0 && x.idle.Load() < goes.idle.Load() {
			goes = x
		}
	}
	if goes == nil || !s.gate.ask() {
		return false
	}
	goes.asked = true
	goes.conn.Evict()
	return true
}

// enterFrom takes a place among those of a's network, or reports false.
func (g *gate) enterFrom(a netip.Addr, most int) bool {
	k := networkOf(a)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.from[k] >= most {
		return false
	}
	if g.from == nil {
		g.from = map[netip.Prefix]int{}
	}
	g.from[k]++
	return true
}

func (g *gate) leaveFrom(a netip.Addr) {
	k := networkOf(a)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.from[k]--; g.from[k] == 0 {
		delete(g.from, k)
	}
}

func (g *gate) count() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.total
}

func networkOf(a netip.Addr) netip.Prefix {
	bits := a.BitLen()
	if a.Is6() {
		bits = 64
	}
	p, _ := a.WithZone("").Prefix(bits) // the invalid address gives the invalid prefix
	return p
}
