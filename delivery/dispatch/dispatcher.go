// Package dispatch carries the sessions that a leader gives to other nodes: over one HTTP/2
// call to each, which stays open.
package dispatch

import (
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/mail"
)

// Deps are what Lines need of the cluster.
type Deps struct {
	Client          *http.Client                    // reaches a node by its name
	Peers           func() []string                 // names of the other nodes
	SinceContact    func(node string) time.Duration // see cluster.Node
	SelfFences      func(node string) bool          // likewise
	ElectionTimeout ElectionTimeout
	Log             *slog.Logger
}

// Dispatcher are the leader's lines to the other nodes. A node that is alone has none, and a
// nil *Lines.
type Dispatcher struct {
	Deps
	url                         func(node, path string) string
	idleTimeout, reconnectDelay time.Duration // streamIdleTimeout and streamReconnectDelay
	queryTimeout                time.Duration // idleQueryTimeout

	leaderChanged chan struct{} // 1 deep: leads has changed

	mu      sync.Mutex // guards what follows
	leader  bool
	streams map[string]*stream // one for each member, while this node leads
}

var _ delivery.Remote = (*Dispatcher)(nil)

// New makes the lines of a node that follows.
func New(d Deps) *Dispatcher {
	return &Dispatcher{Deps: d, url: func(node, path string) string { return "https://" + node + path },
		idleTimeout: streamIdleTimeout, reconnectDelay: streamReconnectDelay, queryTimeout: idleQueryTimeout, leaderChanged: make(chan struct{}, 1), streams: map[string]*stream{}}
}

// SetLeader says whether this node leads: only a leader has lines. It does not block.
func (d *Dispatcher) SetLeader(on bool) {
	d.mu.Lock()
	d.leader = on
	d.mu.Unlock()
	select {
	case d.leaderChanged <- struct{}{}:
	default:
	}
}

// Run keeps the lines until ctx ends.
func (d *Dispatcher) Run(ctx context.Context) error {
	if d == nil {
		<-ctx.Done()
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ticker := time.NewTicker(memberPollInterval)
	defer ticker.Stop()
	for {
		d.reconcile(ctx, &wg)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-d.leaderChanged:
		}
	}
}

// reconcile brings the lines in step with the members.
func (d *Dispatcher) reconcile(ctx context.Context, wg *sync.WaitGroup) {
	peers := d.Peers()
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.leader {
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
			s := &stream{node: node, url: d.url(node, pushPath), client: d.Client, log: d.Log, idleTimeout: d.idleTimeout, reconnectDelay: d.reconnectDelay, cancel: cancel}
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
		c := s.currentCapacity()
		out = append(out, delivery.RemoteNode{Name: node, Sessions: c.Sessions, Dialing: c.Dialing, BackgroundDialing: c.BackgroundDialing, Usable: c.Accepting})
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
