// Package dispatch carries the leader's delivery assignments to other nodes, over one long-lived HTTP/2 stream per
// node.
//
// Dispatcher is the leader's side and implements delivery.Remote. Server is the receiving side. ElectionTimeout
// determines when a node without a leader stops delivering and when its claims (locks on queues) are released.
package dispatch

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
)

// Deps are the dependencies of a Dispatcher.
type Deps struct {
	Client          *http.Client                    // accepts node names as hostnames
	Peers           func() []string                 // names of the other nodes
	SinceContact    func(node string) time.Duration // see cluster.Node.SinceContact
	ElectionTimeout ElectionTimeout
	Log             *slog.Logger
}

// Dispatcher maintains the leader's streams to the other nodes and assigns sessions over them. A single node has a
// nil *Dispatcher.
type Dispatcher struct {
	Deps
	idleTimeout, reconnectDelay time.Duration // streamIdleTimeout and streamReconnectDelay, except in tests
	queryTimeout                time.Duration // idleQueryTimeout, except in tests

	leaderChanged chan struct{} // capacity 1; signaled by SetLeader

	leader atomic.Bool

	mu      sync.Mutex         // guards streams
	streams map[string]*stream // one per peer while this node is the leader
}

var _ delivery.Remote = (*Dispatcher)(nil)

// New returns a Dispatcher that starts as a follower.
func New(d Deps) *Dispatcher {
	return &Dispatcher{Deps: d, idleTimeout: streamIdleTimeout, reconnectDelay: streamReconnectDelay, queryTimeout: idleQueryTimeout,
		leaderChanged: make(chan struct{}, 1), streams: map[string]*stream{}}
}

// SetLeader sets whether this node is the leader. Only the leader keeps streams open. SetLeader never blocks.
func (d *Dispatcher) SetLeader(on bool) {
	d.leader.Store(on)
	concurrent.Signal(d.leaderChanged)
}

// Run maintains the streams until ctx is done. On a nil Dispatcher, it only waits for ctx.
func (d *Dispatcher) Run(ctx context.Context) error {
	if d == nil {
		<-ctx.Done()
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	concurrent.Poll(ctx, memberPollInterval, d.leaderChanged, func(ctx context.Context) { d.reconcile(ctx, &wg) })
	return nil
}

// reconcile opens and closes streams to match the current peers and this node's role.
func (d *Dispatcher) reconcile(ctx context.Context, wg *sync.WaitGroup) {
	peers := d.Peers()
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.leader.Load() {
		peers = nil
	}
	for node, s := range d.streams {
		if !slices.Contains(peers, node) {
			s.cancel()
			delete(d.streams, node)
		}
	}
	for _, node := range peers {
		if d.streams[node] == nil {
			streamCtx, cancel := context.WithCancel(ctx)
			s := &stream{owner: d, node: node, cancel: cancel}
			d.streams[node] = s
			wg.Go(func() { s.run(streamCtx) })
		}
	}
}

// Nodes implements delivery.Remote.
func (d *Dispatcher) Nodes() []delivery.RemoteNode {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := make([]delivery.RemoteNode, 0, len(d.streams))
	for node, s := range d.streams {
		out = append(out, delivery.RemoteNode{Name: node, Capacity: s.currentCapacity()})
	}
	slices.SortFunc(out, func(a, b delivery.RemoteNode) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// Push implements delivery.Remote.
func (d *Dispatcher) Push(ctx context.Context, node string, a delivery.Assignment, onClaim func()) (delivery.Report, error) {
	d.mu.Lock()
	s := d.streams[node]
	d.mu.Unlock()
	if s == nil {
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "no dispatch stream to node "+node)
	}
	return s.push(ctx, a, onClaim)
}
