// Package smtptrace lets operators look on at SMTP sessions: which are open, and what is said in those that they ask for.
//
// Whoever has a session tells its Session what happens. While nobody traces, that keeps no line. Nothing here
// waits for a reader. What may be shown of a client's words is decided in secrets.go, before anything is kept.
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
	maxViewers = 16  // of one node, those who sit at other nodes included
	maxListed  = 200 // sessions of one node in Live
)

// Board has the sessions of one node. A nil one has none, and gives nil Sessions.
type Board struct {
	node    string
	started time.Time
	counts  [figures]atomic.Int64
	viewers atomic.Pointer[[]*Viewer] // nil: nobody traces. Changed under mu

	mu       sync.Mutex // guards the rest, and is taken before that of a Session
	last     uint64
	sessions map[*Session]struct{}
}

// New makes that of a node.
func New(node string) *Board {
	return &Board{node: node, started: time.Now(), sessions: map[*Session]struct{}{}}
}

// Figure is what is counted; see wire.LiveCounts.
type Figure int

// The figures.
const (
	In Figure = iota
	Out
	Refused
	Deferred
	figures
)

// Count adds one.
func (b *Board) Count(f Figure) {
	if b != nil {
		b.counts[f].Add(1)
	}
}

// Traced reports whether anybody traces anything.
func (b *Board) Traced() bool { return b != nil && b.viewers.Load() != nil }

// Incoming is for a client that has connected to a listener. Close it.
func (b *Board) Incoming(listener string, client netip.Addr) *Session {
	return b.open(&Session{via: listener, peer: client, doing: "connected"})
}

// Outgoing is for one connection after another over which a queue is sent; login is whose that is. Close it.
func (b *Board) Outgoing(queue string, login mail.Login) *Session {
	return b.open(&Session{out: true, via: queue, account: login, doing: "looking up server"})
}

func (b *Board) open(s *Session) *Session {
	if b == nil {
		return nil
	}
	s.board, s.since = b, time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last++
	s.number = b.last
	b.sessions[s] = struct{}{}
	s.traced(func(t *traced) { t.whole, t.plain = true, true })
	return s
}

// attach lets a viewer see sessions, also those that are open.
func (b *Board) attach(v *Viewer) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := []*Viewer{v}
	if before := b.viewers.Load(); before != nil {
		all = append(all, *before...)
	}
	if len(all) > maxViewers {
		return mail.Fail(mail.Limit, fmt.Sprintf("node %s already has %d active traces; stop one first", b.node, maxViewers))
	}
	b.viewers.Store(&all)
	for s := range b.sessions {
		s.traced(func(*traced) {})
	}
	return nil
}

// detach forgets all that was kept when the last viewer goes.
func (b *Board) detach(v *Viewer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if left := slices.DeleteFunc(slices.Clone(*b.viewers.Load()), func(o *Viewer) bool { return o == v }); len(left) > 0 {
		b.viewers.Store(&left)
		return
	}
	b.viewers.Store(nil)
	for s := range b.sessions {
		s.mu.Lock()
		s.trace = nil
		s.mu.Unlock()
	}
}

// live is what this node does now.
func (b *Board) live() wire.LiveNode {
	b.mu.Lock()
	all := slices.Collect(maps.Keys(b.sessions))
	b.mu.Unlock()
	slices.SortFunc(all, func(x, y *Session) int { return cmp.Compare(x.number, y.number) })
	n := wire.LiveNode{Node: b.node, At: time.Now(), Started: b.started,
		Counts: wire.LiveCounts{In: b.counts[In].Load(), Out: b.counts[Out].Load(), Refused: b.counts[Refused].Load(), Deferred: b.counts[Deferred].Load()}}
	for i, s := range all {
		if s.out {
			n.Out++
		} else {
			n.In++
		}
		if i < maxListed {
			n.Sessions = append(n.Sessions, s.live())
		}
	}
	return n
}
