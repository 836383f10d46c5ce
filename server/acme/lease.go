package acme

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	acmeapi "github.com/mholt/acmez/v3/acme"

	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

const (
	leasePath     = "/v1/acme/lease"
	rpcTimeout    = 5 * time.Second
	leaseRetry    = time.Second // interval between requests while another node holds the lease
	maxLeaseBytes = 128 << 10
)

// leaseRequest acquires, updates or releases a node's lease, and replaces its pending challenges.
type leaseRequest struct {
	Node       string        `json:"node"`
	TTL        time.Duration `json:"ttl"` // 0 releases the lease
	Challenges []challenge   `json:"challenges"`
}

// leaseResponse is the reply of a node that has granted a leaseRequest.
type leaseResponse struct {
	Listening []string `json:"listening"` // the challenge types for which the node has a listener
}

// lease is a node's right to place an order, and publishes the order's challenges on all nodes. Nodes order one at
// a time, because a tls-alpn-01 request identifies only the hostname, which several nodes may share.
//
// Unreachable nodes are skipped. After a network partition, two nodes may therefore order at once. At worst, one of
// those orders fails and is retried.
type lease struct {
	m         *Manager
	expires   time.Time
	listening []string // the challenge types for which a reachable node has a listener
	pending   []challenge
	published bool // the nodes have all of pending
}

// Handlers returns the handlers for RPCs from other nodes, by ServeMux pattern.
func (m *Manager) Handlers() map[string]http.Handler {
	return map[string]http.Handler{"POST " + leasePath: http.HandlerFunc(m.serveLease)}
}

func (m *Manager) serveLease(w http.ResponseWriter, r *http.Request) {
	var request leaseRequest
	if !rpc.ReadRequest(w, r, &request, maxLeaseBytes) {
		return
	}
	if response, err := m.grantLease(request); err != nil {
		rpc.RespondError(w, err)
	} else {
		rpc.Respond(w, response)
	}
}

// grantLease applies a request on this node. It returns errLeased if another node holds the lease.
func (m *Manager) grantLease(r leaseRequest) (leaseResponse, error) {
	if !m.challenges.update(r) {
		return leaseResponse{}, errLeased
	}
	return leaseResponse{Listening: m.listening()}, nil
}

// acquireLease waits until no reachable node is leased to another node. All nodes ask in the same order, so one of
// them always succeeds.
func (m *Manager) acquireLease(ctx context.Context, ttl time.Duration) (*lease, error) {
	for {
		l := &lease{m: m}
		nodes, request := l.nodes(), leaseRequest{Node: m.deps.Node, TTL: ttl}
		refusedBy := slices.IndexFunc(nodes, func(node string) bool {
			response, err := l.send(ctx, node, request)
			l.listening = append(l.listening, response.Listening...)
			return mail.KindOf(err) == mail.Conflict
		})
		if refusedBy < 0 {
			l.expires = time.Now().Add(ttl)
			return l, nil
		}
		l.broadcast(context.WithoutCancel(ctx), nodes[:refusedBy], leaseRequest{Node: m.deps.Node})
		if err := host.Sleep(ctx, leaseRetry); err != nil {
			return nil, err
		}
	}
}

// release ends the lease, even if ctx is done.
func (l *lease) release(ctx context.Context) {
	l.broadcast(context.WithoutCancel(ctx), l.nodes(), leaseRequest{Node: l.m.deps.Node})
}

// Present implements acmez.Solver. The challenge is sent to the nodes by Wait, together with those for other names.
func (l *lease) Present(_ context.Context, c acmeapi.Challenge) error {
	l.pending = append(l.pending, challenge{Type: c.Type, Name: c.Identifier.Value, Token: c.Token, KeyAuthorization: c.KeyAuthorization})
	l.published = false
	return nil
}

// Wait implements acmez.Waiter. It returns once all reachable nodes answer the pending challenges.
func (l *lease) Wait(ctx context.Context, _ acmeapi.Challenge) error {
	if l.published {
		return nil
	}
	nodes := l.nodes()
	for i, err := range l.broadcast(ctx, nodes, leaseRequest{Node: l.m.deps.Node, TTL: time.Until(l.expires), Challenges: l.pending}) {
		if err != nil {
			l.m.deps.Log.Warn("cannot send an ACME challenge to a node; the order fails if the CA connects to it", "peer", nodes[i], "error", err)
		}
	}
	l.published = true
	return ctx.Err()
}

// CleanUp implements acmez.Solver. The nodes drop the challenge with the next request.
func (l *lease) CleanUp(_ context.Context, c acmeapi.Challenge) error {
	l.pending = slices.DeleteFunc(l.pending, func(p challenge) bool { return p.Token == c.Token })
	return nil
}

// nodes returns the sorted names of all nodes, including this one.
func (l *lease) nodes() []string {
	_, peers := l.m.deps.Peers()
	return slices.Sorted(slices.Values(append([]string{l.m.deps.Node}, peers...)))
}

// broadcast sends a request to the nodes in parallel, and returns the errors by index.
func (l *lease) broadcast(ctx context.Context, nodes []string, r leaseRequest) []error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { _, errs[i] = l.send(ctx, node, r) })
	}
	wg.Wait()
	return errs
}

// errLeased reports that a node has granted its lease to another node.
var errLeased = mail.Fail(mail.Conflict, "another node is ordering a certificate")

// send sends a request to one node, which may be this one. The error has the kind mail.Conflict if another node holds
// the lease.
func (l *lease) send(ctx context.Context, node string, r leaseRequest) (response leaseResponse, err error) {
	client, _ := l.m.deps.Peers()
	if node == r.Node || client == nil {
		return l.m.grantLease(r)
	}
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	body, err := rpc.Open(ctx, client, http.MethodPost, node, leasePath, r)
	if err != nil {
		return response, err
	}
	defer body.Close()
	if rpc.Decode(body, &response, maxLeaseBytes) != nil { // during an upgrade from 1.0.0, a member sends no body, and may have any listener
		response.Listening = []string{http01, tlsALPN01}
	}
	return response, nil
}
