package link

import (
	"slices"
	"strings"
	"sync"
	"time"
)

// peerTable tracks the open connections of each node, and the process to which they belong.
type peerTable struct {
	mu     sync.Mutex // guards the fields below; never held while closing or writing to a connection
	byNode map[string]*peer
	closed bool // the Link is closed
}

// peer holds the connections with one process of a node.
type peer struct {
	instance string
	version  string
	conns    map[*conn]struct{}
}

// PeerInfo describes a connected node.
type PeerInfo struct {
	Node       string
	Instance   string // ID of its process
	Version    string // its build version
	Conns      int
	LastSeen   time.Time // when data was last received from it
	CertExpiry time.Time // earliest expiry of the certificates on its connections
}

func (p *peerTable) open() { p.byNode = map[string]*peer{} }

// findDuplicate reports whether a process other than instance has sent data under the node's name within timeout,
// and returns its ID.
func (p *peerTable) findDuplicate(node, instance string, timeout time.Duration) (other string, alive bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	entry := p.byNode[node]
	if entry == nil || entry.instance == instance {
		return "", false
	}
	now := time.Now()
	for c := range entry.conns {
		if c.idleTime(now) < timeout {
			return entry.instance, true
		}
	}
	return "", false
}

// add registers a connection. It closes all connections of any other process with the same node name and, if the
// limit is reached, the longest-idle connection of the same protocol and direction. ok is false if the Link is
// closed.
func (p *peerTable) add(c *conn, version string, limit int) (dropped int, ok bool) {
	evicted, dropped, ok := p.put(c, version, limit)
	for _, g := range evicted {
		g.Close()
	}
	return dropped, ok
}

func (p *peerTable) put(c *conn, version string, limit int) (evicted []*conn, dropped int, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, 0, false
	}
	entry := p.byNode[c.peer.Node]
	if entry == nil {
		entry = &peer{instance: c.instance, conns: map[*conn]struct{}{}}
		p.byNode[c.peer.Node] = entry
	}
	if entry.instance != c.instance {
		for o := range entry.conns {
			evicted = append(evicted, o)
		}
		clear(entry.conns)
		entry.instance = c.instance
	}
	entry.version = version
	var oldest *conn
	count := 0
	for o := range entry.conns {
		if o.proto != c.proto || o.outbound != c.outbound {
			continue
		}
		count++
		if oldest == nil || o.lastRead.Load() < oldest.lastRead.Load() {
			oldest = o
		}
	}
	if count >= limit {
		evicted, dropped = append(evicted, oldest), 1
		delete(entry.conns, oldest)
	}
	entry.conns[c] = struct{}{}
	return evicted, dropped, true
}

func (p *peerTable) remove(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	entry := p.byNode[c.peer.Node]
	if entry == nil {
		return
	}
	delete(entry.conns, c)
	if len(entry.conns) == 0 {
		delete(p.byNode, c.peer.Node)
	}
}

func (p *peerTable) closeIf(f func(*conn) bool) {
	var conns []*conn
	p.mu.Lock()
	for _, entry := range p.byNode {
		for c := range entry.conns {
			conns = append(conns, c)
		}
	}
	p.mu.Unlock()
	for _, c := range conns {
		if f(c) {
			c.Close()
		}
	}
}

func (p *peerTable) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.closeIf(func(*conn) bool { return true })
}

func (p *peerTable) list() []PeerInfo {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []PeerInfo
	for node, entry := range p.byNode {
		i := PeerInfo{Node: node, Instance: entry.instance, Version: entry.version, Conns: len(entry.conns)}
		for c := range entry.conns {
			if at := time.Unix(0, c.lastRead.Load()); at.After(i.LastSeen) {
				i.LastSeen = at
			}
			if i.CertExpiry.IsZero() || c.peer.NotAfter.Before(i.CertExpiry) {
				i.CertExpiry = c.peer.NotAfter
			}
		}
		out = append(out, i)
	}
	slices.SortFunc(out, func(a, b PeerInfo) int { return strings.Compare(a.Node, b.Node) })
	return out
}
