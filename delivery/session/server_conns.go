package session

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// maxServerConns is how many connections to one customers' server leave no room for a further one, unless
	// Config.ConnectionsPerAccount is higher. A published MikroTik rule bans an address at eleven.
	maxServerConns = 10
	// reclaimTime is how long a server gets no further connections after it has refused a first one.
	reclaimTime = time.Minute
)

// ServerConns counts a node's connections to each customers' server, which several routes may share. It keeps further
// connections from using up the server's limit.
type ServerConns struct {
	mu      sync.Mutex // guards servers
	servers map[netip.AddrPort]serverUse
}

// serverUse is the number of connections to one server, of one route or of all.
type serverUse struct {
	active  int // those that are not about to close
	further int // all but the first of each route

	reclaimedAt time.Time
}

// change replaces a route's earlier use of a server.
func (s *ServerConns) change(server netip.AddrPort, from, to serverUse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.servers[server]
	u.active += to.active - from.active
	u.further += to.further - from.further
	switch {
	case u.active == 0 && u.further == 0:
		delete(s.servers, server)
	case s.servers == nil:
		s.servers = map[netip.AddrPort]serverUse{server: u}
	default:
		s.servers[server] = u
	}
}

// spare returns how many further connections a server may still get, which is negative if it has too many.
func (s *ServerConns) spare(server netip.AddrPort, cfg *Config) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.servers[server]
	if time.Since(u.reclaimedAt) < reclaimTime {
		return -1
	}
	return max(maxServerConns, cfg.ConnectionsPerAccount) - u.active
}

// reclaim makes the further connections to a server close, and reports whether there are any.
func (s *ServerConns) reclaim(server netip.AddrPort) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.servers[server]
	if u.further == 0 {
		return false
	}
	u.reclaimedAt = time.Now()
	s.servers[server] = u
	return true
}
