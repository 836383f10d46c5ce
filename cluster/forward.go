package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

const forwardPollInterval = 25 * time.Millisecond

// maxForwardBytes limits the size of a forwarded batch. Only an entry with a single command can exceed
// machine.MaxEntryBytes; see fillBatch.
const maxForwardBytes = machine.HeaderBytes + machine.MaxCommandBytes + machine.MaxEntryBytes

// forward sends a batch to the leader. After an error the outcome is unknown, unless the error satisfies
// isNotProposed or has kind Invalid.
//
// A retry may deliver the batch twice, which the leader's batch cache detects. A leader that has lost its batch cache has
// restarted, so it can only be leader in a later term, in which the batch is not valid.
func (n *proposer) forward(ctx context.Context, leader string, b *batch) error {
	machine.Header{Term: b.term, Origin: n.outbox.origin, Seq: b.seq, Protocol: n.entryProtocol()}.AppendTo(b.entry[:0])
	n.metrics.forwarded.Add(float64(b.numCommands()))
	for attempts := 0; ; attempts++ {
		cctx, cancel := context.WithCancel(ctx)
		done := make(chan error, 1)
		start := time.Now()
		go func() { done <- n.postBatch(cctx, leader, b) }()
		err := n.awaitForward(done, b)
		cancel()
		n.health.RecordForward(leader, time.Since(start), err == nil)
		var rejected *rejectionError
		switch {
		case err == nil:
			return nil
		case isNotProposed(err), errors.As(err, &rejected):
			if attempts > 0 { // the leader may have accepted an earlier attempt and then restarted
				return fmt.Errorf("the retry was rejected: %v", err)
			}
			return err
		}
		select {
		case <-time.After(forwardRetry):
		case <-ctx.Done():
			return err
		}
		// Retry only while the leader is known. After a long partition it may not recognize a duplicate (maxCachedBatches).
		if current, term := n.leaderAndTerm(); current != leader || term != b.term || len(b.result) > 0 {
			return err
		}
	}
}

// awaitForward waits until a forwarded batch is answered or applied, or its term ends.
//
// A change of the known leader within the term does not end the wait. Raft clears the leader ID when
// heartbeats are late, and a late heartbeat can restore the previous term's ID. The outcome of a batch
// abandoned at that point would stay unknown until the term ends.
func (n *proposer) awaitForward(done <-chan error, b *batch) error {
	ticker := time.NewTicker(forwardPollInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-ticker.C:
			if len(b.result) > 0 {
				return nil
			}
			if n.raft.CurrentTerm() != b.term {
				return errLeaderChanged
			}
		}
	}
}

var errLeaderChanged = errors.New("the leader changed while a command was being forwarded")

// rejectionError is the leader's permanent rejection of a batch, with the leader's error text.
type rejectionError struct{ text string }

func (e *rejectionError) Error() string { return e.text }
func (e *rejectionError) Unwrap() error {
	return &mail.Error{Kind: mail.Invalid, Err: errors.New(e.text)}
}

func (n *proposer) postBatch(ctx context.Context, leader string, b *batch) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+leader+pathPropose, bytes.NewReader(b.entry))
	if err != nil {
		return err
	}
	req.GetBody = nil // disables automatic retries; forward decides on them
	resp, err := n.link.Client().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	switch resp.StatusCode {
	case http.StatusNoContent:
		micros, _ := strconv.ParseInt(resp.Header.Get(headerRoundTrip), 10, 64)
		n.pacer.SetRoundTrip(time.Duration(micros) * time.Microsecond)
		if index, err := strconv.ParseUint(resp.Header.Get(headerEntry), 10, 64); err == nil && n.trans != nil {
			n.trans.NotifyCommit(ctx, leader, b.term, index)
		}
		return nil
	case http.StatusConflict:
		return raft.ErrNotLeader
	case http.StatusBadRequest:
		return &rejectionError{strings.TrimSpace(string(text))}
	}
	return fmt.Errorf("%s answered %s: %s", leader, resp.Status, strings.TrimSpace(string(text)))
}

// servePropose handles a batch that a follower has forwarded.
func (n *proposer) servePropose(w http.ResponseWriter, r *http.Request) {
	// ReadFrom needs MinRead spare bytes, or it copies the data into a buffer of twice the size.
	body := bytes.NewBuffer(make([]byte, 0, max(0, min(r.ContentLength, maxForwardBytes))+bytes.MinRead))
	if _, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, maxForwardBytes)); err != nil {
		http.Error(w, err.Error(), http.StatusRequestTimeout)
		return
	}
	h, messages, err := machine.ValidateEntry(body.Bytes(), n.opts.Node)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	defer n.intakeCounts.begin(messages)()
	peer, _ := link.PeerOf(r)
	switch index, err := n.seenBatches.doOnce(peer.Node, h, func() (uint64, error) { return n.appendForwarded(h, body.Bytes()) }); {
	case err == nil:
		w.Header().Set(headerEntry, strconv.FormatUint(index, 10))
		w.Header().Set(headerRoundTrip, strconv.FormatInt(n.commitRoundTrip(peer.Node).Microseconds(), 10))
		w.WriteHeader(http.StatusNoContent)
	case isNotProposed(err):
		http.Error(w, err.Error(), http.StatusConflict)
	default:
		http.Error(w, err.Error(), http.StatusBadGateway)
	}
}

// commitRoundTrip returns how long a batch from the given node spends on the network before this leader has committed
// it and replied.
func (n *proposer) commitRoundTrip(from string) time.Duration {
	if n.trans == nil {
		return 0
	}
	servers := n.raft.GetConfiguration().Configuration().Servers
	return n.trans.RoundTrip(raft.ServerID(from)) + n.trans.QuorumRoundTrip(servers, raft.ServerID(n.opts.Node))
}

// appendForwarded is like appendLocal, but for a forwarded batch. It returns the index of the new entry.
func (n *proposer) appendForwarded(h machine.Header, entry []byte) (uint64, error) {
	if err := n.Failed(); err != nil {
		return 0, err
	}
	if leader, term := n.leaderAndTerm(); leader != n.opts.Node || term != h.Term || !n.clockSynced.Load() {
		return 0, raft.ErrNotLeader
	}
	if !n.raftCalls.begin() {
		return 0, raft.ErrNotLeader
	}
	defer n.raftCalls.active.Done()
	machine.SetEntryTime(entry, n.Now())
	f := n.raft.Apply(entry, n.opts.ApplyTimeout)
	if err := f.Error(); err != nil {
		return 0, err
	}
	return f.Index(), nil
}

// batchCache deduplicates forwarded batches on the leader, so that a retry after a lost response does not create a
// second entry. A later leader does not need the batch cache, because a batch is valid only in its own term.
type batchCache struct {
	mu      sync.Mutex // guards the fields below
	entries map[machine.Header]*batchCacheEntry
	order   map[string][]machine.Header // for each sending node, oldest first
}

// batchCacheEntry is the result of appending a forwarded batch.
type batchCacheEntry struct {
	done  chan struct{}
	index uint64 // valid after done is closed
	err   error  // valid after done is closed
}

// maxCachedBatches is the number of batches in the batch cache for each node. It is large enough that a batch is never evicted
// before its retry. A node retries only a batch that it has not applied, so all batches that the leader has appended
// for it since are still in flight. Package pacing limits those to far fewer than maxCachedBatches.
const maxCachedBatches = 4096

// doOnce calls do to append a node's batch with header h, and returns the entry's index. For a duplicate it waits for
// the first call and returns the same result.
func (i *batchCache) doOnce(node string, h machine.Header, do func() (uint64, error)) (uint64, error) {
	h.At = 0
	i.mu.Lock()
	e := i.entries[h]
	if e != nil {
		i.mu.Unlock()
		<-e.done
		return e.index, e.err
	}
	e = &batchCacheEntry{done: make(chan struct{})}
	if i.entries == nil {
		i.entries, i.order = map[machine.Header]*batchCacheEntry{}, map[string][]machine.Header{}
	}
	i.entries[h] = e
	order := append(i.order[node], h)
	if len(order) > maxCachedBatches {
		delete(i.entries, order[0])
		order = order[1:]
	}
	i.order[node] = order
	i.mu.Unlock()
	e.index, e.err = do()
	close(e.done)
	return e.index, e.err
}
