// Package smtptrace lets operators look on at SMTP sessions: which are open, and what is said in those that they ask for.
//
// Whoever has a session tells its Session what happens. While nobody traces, that keeps no line. Nothing here
// waits for a reader. What may be shown of a client's words is decided in redact.go, before anything is kept.
package smtptrace

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const (
	maxViewers      = 16  // of one node, those who sit at other nodes included
	maxLiveSessions = 200 // sessions of one node in Live
)

// Registry has the sessions of one node. A nil one has none, and gives nil Sessions.
type Registry struct {
	node    string
	started time.Time
	counts  [numCounters]atomic.Int64
	viewers atomic.Pointer[[]*Viewer] // nil: nobody traces. Changed under mu

	mu       sync.Mutex // guards the rest, and is taken before that of a Session
	lastID   uint64
	sessions map[*Session]struct{}
}

// New makes that of a node.
func New(node string) *Registry {
	return &Registry{node: node, started: time.Now(), sessions: map[*Session]struct{}{}}
}

// Counter is what is counted; see wire.LiveCounts.
type Counter int

// The figures.
const (
	In Counter = iota
	Out
	Rejected
	Deferred
	numCounters
)

// Inc adds one.
func (reg *Registry) Inc(c Counter) {
	if reg != nil {
		reg.counts[c].Add(1)
	}
}

// IsTracing reports whether anybody traces anything.
func (reg *Registry) IsTracing() bool { return reg != nil && reg.viewers.Load() != nil }

// OpenInbound is for a client that has connected to a listener. Close it.
func (reg *Registry) OpenInbound(listener string, client netip.Addr) *Session {
	return reg.open(&Session{via: listener, peer: client, state: "connected"})
}

// OpenOutbound is for one connection after another over which a queue is sent; login is whose that is. Close it.
func (reg *Registry) OpenOutbound(queue string, login mail.Login) *Session {
	return reg.open(&Session{outbound: true, via: queue, account: login, state: "looking up server"})
}

func (reg *Registry) open(s *Session) *Session {
	if reg == nil {
		return nil
	}
	s.registry, s.started = reg, time.Now()
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.lastID++
	s.id = reg.lastID
	reg.sessions[s] = struct{}{}
	s.withTrace(func(t *traceState) { t.fromStart, t.verbatim = true, true })
	return s
}

// attach lets a viewer see sessions, also those that are open.
func (reg *Registry) attach(v *Viewer) error {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	viewers := []*Viewer{v}
	if old := reg.viewers.Load(); old != nil {
		viewers = append(viewers, *old...)
	}
	if len(viewers) > maxViewers {
		return mail.Fail(mail.Limit, fmt.Sprintf("node %s already has %d active traces; stop one first", reg.node, maxViewers))
	}
	reg.viewers.Store(&viewers)
	for s := range reg.sessions {
		s.withTrace(func(*traceState) {})
	}
	return nil
}

// detach forgets all that was kept when the last viewer goes.
func (reg *Registry) detach(v *Viewer) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if remaining := slices.DeleteFunc(slices.Clone(*reg.viewers.Load()), func(o *Viewer) bool { return o == v }); len(remaining) > 0 {
		reg.viewers.Store(&remaining)
		return
	}
	reg.viewers.Store(nil)
	for s := range reg.sessions {
		s.mu.Lock()
		s.trace = nil
		s.mu.Unlock()
	}
}

// snapshot is what this node does now.
func (reg *Registry) snapshot() wire.LiveNode {
	reg.mu.Lock()
	sessions := slices.Collect(maps.Keys(reg.sessions))
	reg.mu.Unlock()
	slices.SortFunc(sessions, func(x, y *Session) int { return cmp.Compare(x.id, y.id) })
	n := wire.LiveNode{Node: reg.node, At: time.Now(), Started: reg.started,
		Counts: wire.LiveCounts{In: reg.counts[In].Load(), Out: reg.counts[Out].Load(), Refused: reg.counts[Rejected].Load(), Deferred: reg.counts[Deferred].Load()}}
	for i, s := range sessions {
		if s.outbound {
			n.Out++
		} else {
			n.In++
		}
		if i < maxLiveSessions {
			n.Sessions = append(n.Sessions, s.snapshot())
		}
	}
	return n
}
