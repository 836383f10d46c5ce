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

// Calls between nodes. None of them needs a leader.
const (
	pathTrace = "/v1/trace"
	pathLive  = "/v1/live"

	answerTime = 2 * time.Second // for a node to begin its answer
	askAgain   = 2 * time.Second // one whose sessions are not seen
	maxLive    = 1 << 20         // bytes of an answer
)

var (
	errOlder = errors.New("the node runs an older build")
	errAway  = errors.New("the node is not responding")
)

// Calls are what other nodes may ask this one.
func (b *Board) Calls() map[string]http.Handler {
	return map[string]http.Handler{
		"GET " + pathTrace: http.HandlerFunc(b.serveTrace),
		"GET " + pathLive:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(b.live()) }),
	}
}

func (b *Board) serveTrace(w http.ResponseWriter, r *http.Request) {
	want, err := ParseWant(wire.TraceQuery{Client: r.FormValue("client"), Account: r.FormValue("account"), Address: r.FormValue("address")})
	var v *Viewer
	if err == nil {
		v, err = b.watch(want)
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

// Nodes are the boards of all nodes, as one of them reaches them.
type Nodes struct {
	Here   *Board
	Client *http.Client    // the host of a URL is a node's name; nil: there are no others
	Others func() []string // the other members
}

func (n Nodes) others() []string {
	if n.Client == nil {
		return nil
	}
	return n.Others()
}

// get gives the answer of another node, which is good while ctx is. Errors are in words for operators.
func (n Nodes) get(ctx context.Context, node, path string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+node+path, nil)
	if err != nil {
		return err
	}
	slow := time.AfterFunc(answerTime, cancel)
	resp, err := n.Client.Do(req)
	if slow.Stop(); err != nil {
		return errAway
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		if read(resp.Body) == nil {
			return nil
		}
	case http.StatusNotFound:
		return errOlder
	case http.StatusConflict:
		why, _ := io.ReadAll(io.LimitReader(resp.Body, maxLineBytes))
		return errors.New(strings.TrimSpace(string(why)))
	}
	return errAway
}

// Live asks all nodes what they do.
func (n Nodes) Live(ctx context.Context) wire.Live {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	others := n.others()
	all := make([]wire.LiveNode, len(others), len(others)+1)
	var wg sync.WaitGroup
	for i, node := range others {
		wg.Go(func() {
			if err := n.get(ctx, node, pathLive, func(r io.Reader) error { return json.NewDecoder(io.LimitReader(r, maxLive)).Decode(&all[i]) }); err != nil {
				all[i] = wire.LiveNode{Node: node, Unseen: err.Error()}
			}
		})
	}
	wg.Wait()
	all = append(all, n.Here.live())
	slices.SortFunc(all, func(a, b wire.LiveNode) int { return strings.Compare(a.Node, b.Node) })
	return wire.Live{Node: n.Here.node, Nodes: all}
}

// Watch begins to show the sessions of all nodes, and returns when each has begun or is known not to. Close
// the Viewer. mail.Limit: this node has too many.
func (n Nodes) Watch(ctx context.Context, w Want) (*Viewer, error) {
	v, err := n.Here.watch(w)
	if err != nil {
		return nil, err
	}
	ctx, v.end = context.WithCancel(ctx)
	var first sync.WaitGroup
	for _, node := range n.others() {
		first.Add(1)
		v.others.Go(func() { n.follow(ctx, v, node, sync.OnceFunc(first.Done)) })
	}
	first.Wait()
	return v, nil
}

// follow passes on the lines of another node, also after that was away. It always reads, however slow the viewer is: the
// connection is that of mail, too.
func (n Nodes) follow(ctx context.Context, v *Viewer, node string, answered func()) {
	told := ""
	for {
		err := n.get(ctx, node, pathTrace+"?"+v.want.query().Values().Encode(), func(r io.Reader) error {
			answered()
			for lines := json.NewDecoder(r); ; told = "" {
				var l wire.TraceLine
				if err := lines.Decode(&l); err != nil {
					return err
				}
				v.put(l)
			}
		})
		if text := fmt.Sprintf("NOT tracing sessions on this node: %v", err); ctx.Err() == nil && text != told {
			told = text
			v.tell(node, text)
		}
		if answered(); host.Sleep(ctx, askAgain) != nil {
			return
		}
	}
}
