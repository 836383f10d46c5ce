package dispatch

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"time"

	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// idleQueryPath is the RPC that asks a node which of the given queues it is not delivering. The query can be
// relayed through a third node, in case only the direct link is down.
const idleQueryPath = "/v1/pushing"

const (
	maxIdleQueryBytes = 1 << 20         // maximum size of a request or response
	idleQueryTimeout  = 2 * time.Second // for a direct query; a relayed query gets twice as long
)

// idleQuery asks which of Queues have no session on Node.
type idleQuery struct {
	Node   string            `json:"node"`
	Queues []spool.QueueName `json:"queues"`
}

// idleResponse is the result of an idleQuery.
type idleResponse struct {
	Responded   bool              `json:"known"`             // the queried node responded
	Idle        []spool.QueueName `json:"idle,omitempty"`    // if Responded, the queues without a session
	ConnRefused bool              `json:"refused,omitempty"` // the node refused the connection
}

// serveIdleQuery answers a query about this node, or relays a query about another node. It also works during
// startup, when it reports all queues as idle, because claims from before the restart have no session.
func (s Server) serveIdleQuery(w http.ResponseWriter, r *http.Request) {
	var q idleQuery
	if !rpc.ReadRequest(w, r, &q, maxIdleQueryBytes) {
		return
	}
	res := idleResponse{Responded: true, Idle: q.Queues}
	scheduler := s.Scheduler()
	switch {
	case q.Node != s.Node:
		if res = (idleResponse{}); scheduler != nil && s.Dispatcher() != nil {
			res = s.Dispatcher().queryIdle(r.Context(), q.Node, q, s.Dispatcher().queryTimeout)
		}
	case scheduler != nil:
		var err error
		if res.Idle, err = scheduler.IdleQueues(r.Context(), q.Queues); err != nil {
			rpc.RespondError(w, err)
			return
		}
	}
	rpc.Respond(w, res)
}

// queryIdle sends q to node, which relays it unless it is q.Node.
func (d *Dispatcher) queryIdle(ctx context.Context, node string, q idleQuery, timeout time.Duration) (res idleResponse) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := rpc.Call(ctx, d.Client, http.MethodPost, node, idleQueryPath, q, &res, maxIdleQueryBytes); err != nil {
		return idleResponse{ConnRefused: errors.Is(err, syscall.ECONNREFUSED)}
	}
	return res
}

// FindOrphans implements delivery.Remote.
//
// A refused connection shows that the node is down only if no peer gets a response either and its existing
// connections have been silent for deadAfter. The node could still be running behind a firewall that refuses
// connections. In that case it has no leader, so it starts no new message after contactStaleAfter.
func (d *Dispatcher) FindOrphans(ctx context.Context, node string, queues []spool.QueueName) ([]spool.QueueName, string, error) {
	q := idleQuery{node, queues}
	res := d.queryIdle(ctx, node, q, d.queryTimeout)
	if !res.Responded {
		res = d.queryViaPeers(ctx, q, res)
	}
	sinceContact := d.SinceContact(node)
	switch {
	case res.Responded:
		return res.Idle, "the node is no longer delivering this queue", nil
	case res.ConnRefused && sinceContact >= d.ElectionTimeout.scale(deadAfter):
		return queues, "the node is down", nil
	case sinceContact >= d.ElectionTimeout.scale(orphanedAfter):
		return queues, fmt.Sprintf("no contact with the node for %s", sinceContact.Round(time.Second)), nil
	}
	return nil, "", mail.Fail(mail.Unavailable, "node "+node+" is not responding")
}

// queryViaPeers relays q through all other peers. It returns direct if none of them gets a response.
func (d *Dispatcher) queryViaPeers(ctx context.Context, q idleQuery, direct idleResponse) idleResponse {
	peers := slices.DeleteFunc(slices.Clone(d.Peers()), func(peer string) bool { return peer == q.Node })
	query := func(i int) idleResponse { return d.queryIdle(ctx, peers[i], q, 2*d.queryTimeout) }
	for _, res := range concurrent.Map(len(peers), query) {
		if res.Responded {
			return res
		}
	}
	return direct
}
