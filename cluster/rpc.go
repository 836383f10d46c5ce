package cluster

import (
	"context"
	"net"
	"net/http"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/members/link"
	"bsmtpd/internal/rpc"
)

// RPCs between nodes are HTTP/2 requests over the link; see cluster/members/link and internal/rpc.
const (
	pathPropose = "/v1/propose"
	pathStatus  = "/v1/status"
	pathHealth  = "/v1/health"

	pathLinkProbe = "/v1/link-probe"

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
	mux.HandleFunc("POST "+pathHealth, n.serveHealth)
	mux.HandleFunc("POST "+pathLinkProbe, serveLinkProbe)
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

// Addr returns the address of the cluster port, or nil on a standalone node.
func (n *rpcClient) Addr() net.Addr {
	if n.link == nil {
		return nil
	}
	return n.link.Addr()
}

// fetchStatus fetches a peer's SelfStatus.
func (n *rpcClient) fetchStatus(ctx context.Context, node string) (s SelfStatus, err error) {
	err = rpc.Call(ctx, n.Client(), http.MethodGet, node, pathStatus, nil, &s, maxResponseBytes)
	return s, err
}
