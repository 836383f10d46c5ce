package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/members/link"
	"bsmtpd/mail"
)

// RPCs between nodes are HTTP/2 requests over the link; see cluster/members/link.
const (
	pathPropose = "/v1/propose"
	pathStatus  = "/v1/status"

	headerEntry = "Bsmtpd-Entry" // response header with the committed index of a forwarded batch
	// headerRoundTrip is a response header with the part of a forwarded batch's latency that is due to the network, in
	// microseconds. An older leader omits it.
	headerRoundTrip = "Bsmtpd-Round-Trip"

	maxResponseBytes = 64 << 10 // limit on a response body
)

// rpcClient is the component of a Node that sends RPCs to peers.
type rpcClient struct {
	*store
	link *link.Link // nil on a standalone node
}

func (n *Node) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathPropose, n.servePropose)
	mux.HandleFunc("GET "+pathStatus, n.serveStatus)
	mux.HandleFunc("POST "+pathMoved, n.serveAddressUpdate)
	mux.HandleFunc("GET "+pathDigest, n.serveDigest)
	mux.HandleFunc("POST "+bodysync.PathList, n.bodySync.guard(n.bodySync.server.ServeList))
	mux.HandleFunc("POST "+bodysync.PathFetch, n.bodySync.guard(n.bodySync.server.ServeFetch))
	mux.HandleFunc("POST "+bodysync.PathPrepare, n.bodySync.guard(n.servePrepare))
	extra := http.NewServeMux()
	for path, h := range n.opts.RPCHandlers { //deterministic: each has its own path
		extra.Handle(path, h)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path { // served during startup, because nodes that start together need them
		case pathPeerLogs:
			n.servePeerLogs(w, r)
			return
		case pathMembers:
			n.serveMembers(w, r)
			return
		}
		if _, path := extra.Handler(r); path != "" {
			extra.ServeHTTP(w, r)
			return
		}
		select {
		case <-n.started:
			mux.ServeHTTP(w, r)
		default:
			http.Error(w, "the node is starting", http.StatusServiceUnavailable)
		}
	})
}

// Client returns the HTTP client for RPCs to peers, or nil on a standalone node. The host of a URL is the peer's
// node name. Each request needs a deadline.
func (n *rpcClient) Client() *http.Client {
	if n.link == nil {
		return nil
	}
	return n.link.Client()
}

// callPeer sends an RPC to a peer and decodes a JSON response of at most limit bytes. A non-nil request is sent as
// JSON with POST; otherwise the method is GET. An error of kind Conflict means that the peer rejected the request.
// NotFound means that the peer's build does not support the RPC.
func (n *rpcClient) callPeer(ctx context.Context, node, path string, request, response any, limit int64) error {
	method, body := http.MethodGet, io.Reader(nil)
	if request != nil {
		data, err := json.Marshal(request)
		if err != nil {
			return err
		}
		method, body = http.MethodPost, bytes.NewReader(data)
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+node+path, body)
	if err != nil {
		return err
	}
	resp, err := n.link.Client().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(io.LimitReader(resp.Body, limit)).Decode(response)
	case http.StatusConflict:
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
		return mail.Fail(mail.Conflict, fmt.Sprintf("%s: %s", node, strings.TrimSpace(string(reason))))
	case http.StatusNotFound:
		return mail.Fail(mail.NotFound, fmt.Sprintf("%s does not support the RPC %s", node, path))
	}
	return fmt.Errorf("%s answered %s", node, resp.Status)
}

// Addr returns the address of the cluster port, or nil on a standalone node.
func (n *rpcClient) Addr() net.Addr {
	if n.link == nil {
		return nil
	}
	return n.link.Addr()
}

// fetchStatus fetches a peer's SelfStatus.
func (n *rpcClient) fetchStatus(ctx context.Context, node string) (s SelfStatus, err error) {
	if n.link == nil {
		return s, mail.Fail(mail.Unavailable, "this node has no cluster port")
	}
	err = n.callPeer(ctx, node, pathStatus, nil, &s, maxResponseBytes)
	return s, err
}

// inParallel calls do concurrently for each index below count, and returns the errors by index.
func inParallel(count int, do func(i int) error) []error {
	errs := make([]error, count)
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	return errs
}

// rpcErrorText returns the text of an RPC error without the URL.
func rpcErrorText(err error) string {
	if u := (*url.Error)(nil); errors.As(err, &u) {
		err = u.Err
	}
	return err.Error()
}
