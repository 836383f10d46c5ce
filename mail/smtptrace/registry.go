// Package smtptrace lets operators list open SMTP sessions and trace their commands and replies. Each node has a
// Registry of Sessions. A Viewer receives the lines of the sessions that match its Filter, and Cluster extends this
// to all nodes.
//
// SMTP code reports its events to a Session, which stores no lines unless a trace is active. Reporting never blocks
// on a viewer. Client input is redacted (redact.go) before it is stored.
package smtptrace

import (
	"cmp"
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
	maxViewers      = 16  // per node, including viewers connected through other nodes
	maxLiveSessions = 200 // sessions listed per node by Cluster.Live
)

// Registry tracks the SMTP sessions of one node. A nil Registry is empty and returns nil Sessions.
type Registry struct {
	// OwnerOf returns the account that owns a user mailbox, so that a trace of the account covers the user's sessions.
	// It may be nil, and must be set before the first session opens. It must not use the Registry.
	OwnerOf func(mail.Login) mail.Login

	node    string
	started time.Time
	counts  [numCounters]atomic.Int64
	viewers atomic.Pointer[[]*Viewer] // nil if there are no viewers; written under mu

	mu       sync.Mutex // guards the fields below; acquired before Session.mu
	lastID   uint64
	sessions map[*Session]struct{}
}

// New returns an empty Registry for the named node.
func New(node string) *Registry {
	return &Registry{node: node, started: time.Now(), sessions: map[*Session]struct{}{}}
}

// Counter identifies one of the counters in wire.LiveCounts.
type Counter int

// The counters.
const (
	In Counter = iota
	Out
	Rejected
	Deferred
	numCounters
)

// Inc increments a counter.
func (reg *Registry) Inc(c Counter) {
	if reg != nil {
		reg.counts[c].Add(1)
	}
}

// IsTracing reports whether any viewer is attached.
func (reg *Registry) IsTracing() bool { return reg != nil && reg.viewers.Load() != nil }

// OpenInbound registers the session of a client that has connected to a listener. The caller must close it.
func (reg *Registry) OpenInbound(listener string, client netip.Addr) *Session {
	return reg.open(&Session{via: listener, peer: client, state: "connected"})
}

// OpenOutbound registers a delivery session for a queue, which may use several connections in sequence. login is
// the queue's account. The caller must close the session.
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

// attach adds a viewer and matches it against the sessions that are already open.
func (reg *Registry) attach(v *Viewer) error {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	viewers := []*Viewer{v}
	if old := reg.viewers.Load(); old != nil {
		viewers = append(viewers, *old...)
	}
	if len(viewers) > maxViewers {
		return mail.Failf(mail.Limit, "node %s already has %d active traces; stop one first", reg.node, maxViewers)
	}
	reg.viewers.Store(&viewers)
	for s := range reg.sessions {
		s.withTrace(func(*traceState) {})
	}
	return nil
}

// detach removes a viewer. If it was the last one, all stored lines are discarded.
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

// snapshot returns this node's counters and open sessions. A nonempty queue selects its delivery sessions.
func (reg *Registry) snapshot(queue string) wire.LiveNode {
	reg.mu.Lock()
	sessions := slices.Collect(maps.Keys(reg.sessions))
	reg.mu.Unlock()
	sessions = slices.DeleteFunc(sessions, func(s *Session) bool { return queue != "" && s.via != queue })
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
