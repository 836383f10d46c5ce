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

// pushingPath is the call that asks a node which of some queues it pushes no more, or to
// ask another node that: the way from here to there may be the only one that is cut.
const pushingPath = "/v1/pushing"

const (
	maxPushing  = 1 << 20         // bytes of a question or an answer
	pushingTime = 2 * time.Second // for a node's answer; whoever asks it for others waits twice as long
)

type pushingQuestion struct {
	Node   string            `json:"node"`
	Queues []spool.QueueName `json:"queues"`
}

type pushingAnswer struct {
	Known   bool              `json:"known"`             // the node has answered
	Idle    []spool.QueueName `json:"idle,omitempty"`    // then: what it does not push
	Refused bool              `json:"refused,omitempty"` // nobody listens at its port
}

// servePushing answers also while this node starts: then it pushes nothing, and what it
// had claimed before is nobody's.
func (d Desk) servePushing(w http.ResponseWriter, r *http.Request) {
	var q pushingQuestion
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxPushing)).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a := pushingAnswer{Known: true, Idle: q.Queues}
	pusher := d.Pusher()
	switch {
	case q.Node != d.Node:
		if a = (pushingAnswer{}); pusher != nil && d.Lines() != nil {
			a = d.Lines().askPushing(r.Context(), q.Node, q, d.Lines().pushing)
		}
	case pusher != nil:
		var err error
		if a.Idle, err = pusher.IdleQueues(r.Context(), q.Queues); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(a)
}

// askPushing asks a node, about itself or another one.
func (ls *Lines) askPushing(ctx context.Context, node string, q pushingQuestion, within time.Duration) (a pushingAnswer) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	text, err := json.Marshal(q)
	if err != nil {
		return a
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, ls.url(node, pushingPath), bytes.NewReader(text))
	if err != nil {
		return a
	}
	resp, err := ls.Client.Do(req)
	if err != nil {
		return pushingAnswer{Refused: errors.Is(err, syscall.ECONNREFUSED)}
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || json.NewDecoder(io.LimitReader(resp.Body, maxPushing)).Decode(&a) != nil {
		return pushingAnswer{}
	}
	return a
}

// FindOrphans implements delivery.Remote.
//
// A port that refuses is proof only if nobody else gets an answer either, and if the node
// is silent on the connections that it had. Should all of that be so, and the node live
// behind a firewall that refuses in its name, it hears of no leader, and begins no message
// after beginsFor.
func (ls *Lines) FindOrphans(ctx context.Context, node string, queues []spool.QueueName) ([]spool.QueueName, string, error) {
	q := pushingQuestion{node, queues}
	a := ls.askPushing(ctx, node, q, ls.pushing)
	if !a.Known {
		a = ls.askOthers(ctx, q, a)
	}
	silent := ls.Silent(node)
	switch {
	case a.Known:
		return a.Idle, "the node is no longer delivering this queue", nil
	case a.Refused && silent >= ls.Patience.with(deadFor):
		return queues, "the node is down", nil
	case silent >= ls.Patience.with(claimsFor) && ls.GivesUp(node):
		return queues, fmt.Sprintf("no contact with the node for %s", silent.Round(time.Second)), nil
	}
	return nil, "", mail.Fail(mail.Unavailable, "node "+node+" is not responding")
}

// askOthers asks all others about a node that has not answered this one.
func (ls *Lines) askOthers(ctx context.Context, q pushingQuestion, own pushingAnswer) pushingAnswer {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, o := range ls.Members() {
		if o == q.Node {
			continue
		}
		wg.Go(func() {
			a := ls.askPushing(ctx, o, q, 2*ls.pushing)
			mu.Lock()
			defer mu.Unlock()
			if a.Known {
				own = a
			}
		})
	}
	wg.Wait()
	return own
}
