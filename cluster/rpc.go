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

	"bsmtpd/cluster/link"
	"bsmtpd/mail"
)

// Calls between nodes are HTTP/2 requests over the link, see cluster/link.
const (
	pathPropose = "/v1/propose"
	pathStatus  = "/v1/status"

	headerEntry = "Bsmtpd-Entry" // of the answer to a batch: the index of its entry, which is committed

	maxResponseBytes = 64 << 10 // bytes of an answer that are read
)

// network is how this node calls others.
type network struct {
	*store
	link *link.Link // nil: this node is alone
}

func (n *Node) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathPropose, n.servePropose)
	mux.HandleFunc("GET "+pathStatus, n.serveStatus)
	mux.HandleFunc("POST "+pathMoved, n.serveAddressUpdate)
	mux.HandleFunc("GET "+pathDigest, n.serveDigest)
	extra := http.NewServeMux()
	for path, h := range n.opts.RPCHandlers { //deterministic: each has its own path
		extra.Handle(path, h)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path { // those that nodes need which start together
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

// Client makes calls to other nodes: the host of a URL is the node's name. Each call
// needs a deadline. nil: this node is alone.
func (n *network) Client() *http.Client {
	if n.link == nil {
		return nil
	}
	return n.link.Client()
}

// callPeer makes a call to another node whose answer is JSON, of so many bytes at most; with
// something to tell, which is JSON as well, it is a POST. An error of kind Conflict is the
// node's own: it does not agree. NotFound: its build is older, and does not know the call.
func (n *network) callPeer(ctx context.Context, node, path string, request, response any, limit int64) error {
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

// Addr is where other nodes reach this one; nil: it is alone.
func (n *network) Addr() net.Addr {
	if n.link == nil {
		return nil
	}
	return n.link.Addr()
}

// fetchStatus asks another node how it is.
func (n *network) fetchStatus(ctx context.Context, node string) (s SelfStatus, err error) {
	if n.link == nil {
		return s, mail.Fail(mail.Unavailable, "this node has no cluster port")
	}
	err = n.callPeer(ctx, node, pathStatus, nil, &s, maxResponseBytes)
	return s, err
}

// inParallel does something with each of so many at the same time.
func inParallel(count int, do func(i int) error) []error {
	errs := make([]error, count)
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() { errs[i] = do(i) })
	}
	wg.Wait()
	return errs
}

// rpcErrorText is what an error of a call says, without the address of the call.
func rpcErrorText(err error) string {
	if u := (*url.Error)(nil); errors.As(err, &u) {
		err = u.Err
	}
	return err.Error()
}
