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
	Client   *http.Client                    // reaches a node by its name
	Members  func() []string                 // names of the other nodes
	Silent   func(node string) time.Duration // see cluster.Node
	GivesUp  func(node string) bool          // likewise
	Patience Patience
	Log      *slog.Logger
}

// Lines are the leader's lines to the other nodes. A node that is alone has none, and a
// nil *Lines.
type Lines struct {
	Deps
	url            func(node, path string) string
	silence, again time.Duration // lineSilence and lineAgain
	pushing        time.Duration // pushingTime

	change chan struct{} // 1 deep: leads has changed

	mu    sync.Mutex // guards what follows
	leads bool
	lines map[string]*line // one for each member, while this node leads
}

var _ delivery.Remote = (*Lines)(nil)

// New makes the lines of a node that follows.
func New(d Deps) *Lines {
	return &Lines{Deps: d, url: func(node, path string) string { return "https://" + node + path },
		silence: lineSilence, again: lineAgain, pushing: pushingTime, change: make(chan struct{}, 1), lines: map[string]*line{}}
}

// Lead says whether this node leads: only a leader has lines. It does not block.
func (ls *Lines) Lead(on bool) {
	ls.mu.Lock()
	ls.leads = on
	ls.mu.Unlock()
	select {
	case ls.change <- struct{}{}:
	default:
	}
}

// Run keeps the lines until ctx ends.
func (ls *Lines) Run(ctx context.Context) error {
	if ls == nil {
		<-ctx.Done()
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	look := time.NewTicker(memberLook)
	defer look.Stop()
	for {
		ls.arrange(ctx, &wg)
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
		case <-ls.change:
		}
	}
}

// arrange brings the lines in step with the members.
func (ls *Lines) arrange(ctx context.Context, wg *sync.WaitGroup) {
	members := ls.Members()
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.leads {
		members = nil
	}
	for node, l := range ls.lines {
		if !slices.Contains(members, node) {
			l.end()
			delete(ls.lines, node)
		}
	}
	for _, node := range members {
		if ls.lines[node] == nil {
			lctx, cancel := context.WithCancel(ctx)
			l := &line{node: node, url: ls.url(node, pushPath), client: ls.Client, log: ls.Log, silence: ls.silence, again: ls.again, end: cancel}
			ls.lines[node] = l
			wg.Go(func() { l.keep(lctx) })
		}
	}
}

// Nodes implements delivery.Remote.
func (ls *Lines) Nodes() []delivery.RemoteNode {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	out := make([]delivery.RemoteNode, 0, len(ls.lines))
	for node, l := range ls.lines {
		c := l.state()
		out = append(out, delivery.RemoteNode{Name: node, Sessions: c.Sessions, Dialing: c.Dialing, BackgroundDialing: c.BackgroundDialing, Usable: c.Accepting})
	}
	slices.SortFunc(out, func(a, b delivery.RemoteNode) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// Push implements delivery.Remote.
func (ls *Lines) Push(ctx context.Context, node string, a delivery.Assignment, claimed func()) (delivery.Report, error) {
	ls.mu.Lock()
	l := ls.lines[node]
	ls.mu.Unlock()
	if l == nil {
		return delivery.Report{}, delivery.NotStarted(mail.Unavailable, "no dispatch stream to node "+node)
	}
	return l.push(ctx, a, claimed)
}
