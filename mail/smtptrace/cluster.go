package smtptrace

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// Paths and limits of the RPCs between nodes. Neither RPC needs a leader.
const (
	pathTrace = "/v1/trace"
	pathLive  = "/v1/live"

	responseTimeout = 2 * time.Second // for a node to start its response
	reconnectDelay  = 2 * time.Second // before retrying a failed trace stream
	maxLiveBytes    = 1 << 20         // maximum size of a pathLive response
)

var errUnreachable = errors.New("the node is not responding")

// Handlers returns the RPC handlers that this node serves to other nodes.
func (reg *Registry) Handlers() map[string]http.Handler {
	return map[string]http.Handler{
		"GET " + pathTrace: http.HandlerFunc(reg.serveTrace),
		"GET " + pathLive: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			rpc.Respond(w, reg.snapshot(r.FormValue("queue")))
		}),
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

// operatorError words the error of an RPC for operators.
func operatorError(err error) error {
	if mail.KindOf(err) == mail.Unavailable {
		return errUnreachable
	}
	return rpc.Cause(err)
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
			if err := rpc.Call(ctx, c.Client, http.MethodGet, node, pathLive, nil, &nodes[i], maxLiveBytes); err != nil {
				nodes[i] = wire.LiveNode{Node: node, Unseen: operatorError(err).Error()}
			}
		})
	}
	wg.Wait()
	nodes = append(nodes, c.Local.snapshot(""))
	slices.SortFunc(nodes, func(x, y wire.LiveNode) int { return strings.Compare(x.Node, y.Node) })
	return wire.Live{Node: c.Local.node, Nodes: nodes}
}

// Transfers returns the large messages that a node is sending from a queue. It returns nil if the node does not respond.
func (c Cluster) Transfers(ctx context.Context, node, queue string) (transfers []wire.MessageTransfer) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	var live wire.LiveNode
	if node == c.Local.node {
		live = c.Local.snapshot(queue)
	} else if slices.Contains(c.peers(), node) {
		path := pathLive + "?queue=" + url.QueryEscape(queue)
		if err := rpc.Call(ctx, c.Client, http.MethodGet, node, path, nil, &live, maxLiveBytes); err != nil {
			return nil
		}
	}
	for _, s := range live.Sessions {
		if s.Transfer.Size > 0 {
			transfers = append(transfers, s.Transfer)
		}
	}
	return transfers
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
		err := c.readTrace(ctx, v, node, ready, func() { lastWarning = "" })
		if text := fmt.Sprintf("NOT tracing sessions on this node: %v", err); ctx.Err() == nil && text != lastWarning {
			lastWarning = text
			v.sendStatus(node, text)
		}
		if ready(); host.Sleep(ctx, reconnectDelay) != nil {
			return
		}
	}
}

// readTrace forwards a node's trace lines to v until the stream fails. It calls opened once the node is tracing, and
// received after each line.
func (c Cluster) readTrace(ctx context.Context, v *Viewer, node string, opened, received func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(responseTimeout, cancel)
	body, err := rpc.Open(ctx, c.Client, http.MethodGet, node, pathTrace+"?"+v.filter.query().Values().Encode(), nil)
	if timer.Stop(); err != nil {
		return operatorError(err)
	}
	defer body.Close()
	opened()
	for dec := json.NewDecoder(body); ; received() {
		var l wire.TraceLine
		if dec.Decode(&l) != nil {
			return errUnreachable
		}
		v.send(l)
	}
}
