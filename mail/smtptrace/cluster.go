package smtptrace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
)

// Paths and limits of the RPCs between nodes. Neither RPC needs a leader.
const (
	pathTrace = "/v1/trace"
	pathLive  = "/v1/live"

	responseTimeout = 2 * time.Second // for a node to start its response
	reconnectDelay  = 2 * time.Second // before retrying a failed trace stream
	maxLiveBytes    = 1 << 20         // maximum size of a pathLive response
)

var (
	errOlderBuild  = errors.New("the node runs an older build")
	errUnreachable = errors.New("the node is not responding")
)

// Handlers returns the RPC handlers that this node serves to other nodes.
func (reg *Registry) Handlers() map[string]http.Handler {
	return map[string]http.Handler{
		"GET " + pathTrace: http.HandlerFunc(reg.serveTrace),
		"GET " + pathLive:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(reg.snapshot()) }),
	}
}

func (reg *Registry) serveTrace(w http.ResponseWriter, r *http.Request) {
	filter, err := ParseFilter(wire.TraceQuery{Client: r.FormValue("client"), Account: r.FormValue("account"), Address: r.FormValue("address")})
	var v *Viewer
	if err == nil {
		v, err = reg.watch(filter)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	defer v.Close()
	out, flush := json.NewEncoder(w), func() { http.NewResponseController(w).Flush() }
	for {
		if l, ok := v.Next(r.Context(), flush); !ok || out.Encode(l) != nil {
			return
		}
	}
}

// Cluster gives one node access to the registries of all nodes.
type Cluster struct {
	Local  *Registry
	Client *http.Client    // takes node names as URL hosts; nil if there are no other nodes
	Peers  func() []string // returns the names of the other nodes
}

func (c Cluster) peers() []string {
	if c.Client == nil {
		return nil
	}
	return c.Peers()
}

// get sends a request to another node and passes the response body to read. The body can be read until ctx is done.
// Errors are worded for operators.
func (c Cluster) get(ctx context.Context, node, path string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+node+path, nil)
	if err != nil {
		return err
	}
	timer := time.AfterFunc(responseTimeout, cancel)
	resp, err := c.Client.Do(req)
	if timer.Stop(); err != nil {
		return errUnreachable
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		if read(resp.Body) == nil {
			return nil
		}
	case http.StatusNotFound:
		return errOlderBuild
	case http.StatusConflict:
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, maxLineBytes))
		return errors.New(strings.TrimSpace(string(reason)))
	}
	return errUnreachable
}

// Live returns the open sessions and counters of all nodes.
func (c Cluster) Live(ctx context.Context) wire.Live {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	peers := c.peers()
	nodes := make([]wire.LiveNode, len(peers), len(peers)+1)
	var wg sync.WaitGroup
	for i, node := range peers {
		wg.Go(func() {
			if err := c.get(ctx, node, pathLive, func(r io.Reader) error { return json.NewDecoder(io.LimitReader(r, maxLiveBytes)).Decode(&nodes[i]) }); err != nil {
				nodes[i] = wire.LiveNode{Node: node, Unseen: err.Error()}
			}
		})
	}
	wg.Wait()
	nodes = append(nodes, c.Local.snapshot())
	slices.SortFunc(nodes, func(x, y wire.LiveNode) int { return strings.Compare(x.Node, y.Node) })
	return wire.Live{Node: c.Local.node, Nodes: nodes}
}

// Watch starts tracing the matching sessions on all nodes. It returns once each node has started tracing or has
// failed to. The caller must close the Viewer. Watch fails with mail.Limit if this node has too many viewers.
func (c Cluster) Watch(ctx context.Context, filter Filter) (*Viewer, error) {
	v, err := c.Local.watch(filter)
	if err != nil {
		return nil, err
	}
	ctx, v.cancel = context.WithCancel(ctx)
	var ready sync.WaitGroup
	for _, node := range c.peers() {
		ready.Add(1)
		v.peers.Go(func() { c.streamPeer(ctx, v, node, sync.OnceFunc(ready.Done)) })
	}
	ready.Wait()
	return v, nil
}

// streamPeer forwards another node's trace lines to v and reconnects after failures. It keeps reading however slow
// the viewer is, because the same connection also carries mail.
func (c Cluster) streamPeer(ctx context.Context, v *Viewer, node string, ready func()) {
	lastWarning := ""
	for {
		err := c.get(ctx, node, pathTrace+"?"+v.filter.query().Values().Encode(), func(r io.Reader) error {
			ready()
			for dec := json.NewDecoder(r); ; lastWarning = "" {
				var l wire.TraceLine
				if err := dec.Decode(&l); err != nil {
					return err
				}
				v.send(l)
			}
		})
		if text := fmt.Sprintf("NOT tracing sessions on this node: %v", err); ctx.Err() == nil && text != lastWarning {
			lastWarning = text
			v.sendStatus(node, text)
		}
		if ready(); host.Sleep(ctx, reconnectDelay) != nil {
			return
		}
	}
}
