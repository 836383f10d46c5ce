package dispatch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"syscall"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// idleQueryPath is the call that asks a node which of some queues it pushes no more, or to
// ask another node that: the way from here to there may be the only one that is cut.
const idleQueryPath = "/v1/pushing"

const (
	maxIdleQueryBytes = 1 << 20         // bytes of a question or an answer
	idleQueryTimeout  = 2 * time.Second // for a node's answer; whoever asks it for others waits twice as long
)

type idleQuery struct {
	Node   string            `json:"node"`
	Queues []spool.QueueName `json:"queues"`
}

type idleResponse struct {
	Responded   bool              `json:"known"`             // the node has answered
	Idle        []spool.QueueName `json:"idle,omitempty"`    // then: what it does not push
	ConnRefused bool              `json:"refused,omitempty"` // nobody listens at its port
}

// serveIdleQuery answers also while this node starts: then it pushes nothing, and what it
// had claimed before is nobody's.
func (s Server) serveIdleQuery(w http.ResponseWriter, r *http.Request) {
	var q idleQuery
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxIdleQueryBytes)).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	res := idleResponse{Responded: true, Idle: q.Queues}
	pusher := s.Pusher()
	switch {
	case q.Node != s.Node:
		if res = (idleResponse{}); pusher != nil && s.Dispatcher() != nil {
			res = s.Dispatcher().queryIdle(r.Context(), q.Node, q, s.Dispatcher().queryTimeout)
		}
	case pusher != nil:
		var err error
		if res.Idle, err = pusher.IdleQueues(r.Context(), q.Queues); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(res)
}

// queryIdle asks a node, about itself or another one.
func (d *Dispatcher) queryIdle(ctx context.Context, node string, q idleQuery, timeout time.Duration) (res idleResponse) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	data, err := json.Marshal(q)
	if err != nil {
		return res
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, d.url(node, idleQueryPath), bytes.NewReader(data))
	if err != nil {
		return res
	}
	resp, err := d.Client.Do(req)
	if err != nil {
		return idleResponse{ConnRefused: errors.Is(err, syscall.ECONNREFUSED)}
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || json.NewDecoder(io.LimitReader(resp.Body, maxIdleQueryBytes)).Decode(&res) != nil {
		return idleResponse{}
	}
	return res
}

// FindOrphans implements delivery.Remote.
//
// A port that refuses is proof only if nobody else gets an answer either, and if the node
// is silent on the connections that it had. Should all of that be so, and the node live
// behind a firewall that refuses in its name, it hears of no leader, and begins no message
// after contactStaleAfter.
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
	case sinceContact >= d.ElectionTimeout.scale(orphanedAfter) && d.SelfFences(node):
		return queues, fmt.Sprintf("no contact with the node for %s", sinceContact.Round(time.Second)), nil
	}
	return nil, "", mail.Fail(mail.Unavailable, "node "+node+" is not responding")
}

// queryViaPeers asks all others about a node that has not answered this one.
func (d *Dispatcher) queryViaPeers(ctx context.Context, q idleQuery, best idleResponse) idleResponse {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, peer := range d.Peers() {
		if peer == q.Node {
			continue
		}
		wg.Go(func() {
			res := d.queryIdle(ctx, peer, q, 2*d.queryTimeout)
			mu.Lock()
			defer mu.Unlock()
			if res.Responded {
				best = res
			}
		})
	}
	wg.Wait()
	return best
}
