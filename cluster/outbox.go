package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A node gets the results of its commands from its own replica, whichever node is the leader. Each batch has a
// sequence number, and the replies are produced when the entry with that number is applied locally. A node
// therefore always reads its own writes.
//
// After a leader change, Raft does not report whether a pending entry will still be committed. Each entry therefore
// names the only term in which it is valid (machine.Machine). Terms never decrease along the log, so a batch that
// is still pending when an entry of a later term is applied can never take effect. It is then resubmitted to the
// new leader without risk of a duplicate. Each leader starts its term with an entry (beginTerm), so pending batches
// are resolved quickly.

// batch is a group of proposals that share one log entry.
type batch struct {
	proposals []*proposal
	entry     []byte // encoded commands, preceded by space for the header
	ends      []int  // where each proposal's command ends in entry

	seq, term uint64
	result    chan batchResult // capacity 1
}

// batchResult is the outcome of a batch.
type batchResult struct {
	replies   []machine.Reply
	retryable bool  // the batch did not take effect and can be resubmitted
	err       error // the batch may or may not have taken effect
}

// newBatch copies the commands of proposals into a batch. Their buffers are not needed afterward.
func newBatch(proposals []*proposal) *batch {
	commands := make([]*machine.Command, len(proposals))
	for i, pr := range proposals {
		commands[i] = &pr.Command
	}
	b := &batch{proposals: proposals}
	b.entry, b.ends = machine.EncodeEntry(commands)
	return b
}

// prepareRetry resets the batch for resubmission and removes abandoned proposals. It reports whether any proposal
// is left.
func (b *batch) prepareRetry() bool {
	from, next := machine.HeaderBytes, &batch{}
	next.entry = make([]byte, machine.HeaderBytes, len(b.entry))
	for i, pr := range b.proposals {
		if !pr.abandoned.Load() {
			next.proposals = append(next.proposals, pr)
			next.entry = append(next.entry, b.entry[from:b.ends[i]]...)
			next.ends = append(next.ends, len(next.entry))
		}
		from = b.ends[i]
	}
	*b = *next
	return len(b.proposals) > 0
}

// complete sends each proposal its reply.
func (b *batch) complete(res batchResult) {
	switch {
	case res.err != nil:
	case res.retryable:
		res.err = errors.New("leadership was lost before the commit")
	case len(res.replies) != b.numCommands():
		res.err = errors.New("the entry was not applied")
	}
	if res.err != nil {
		if mail.KindOf(res.err) == mail.Other {
			res.err = mail.Failf(mail.Unavailable, "not committed: %w", res.err)
		}
		for _, pr := range b.proposals {
			pr.done <- machine.Reply{Err: res.err}
		}
		return
	}
	for _, pr := range b.proposals {
		if pr.IsEmpty() {
			pr.done <- machine.Reply{}
			continue
		}
		pr.done <- res.replies[0]
		res.replies = res.replies[1:]
	}
}

// numCommands counts the proposals that are not barriers.
func (b *batch) numCommands() (n int) {
	for _, pr := range b.proposals {
		if !pr.IsEmpty() {
			n++
		}
	}
	return n
}

// outbox tracks the batches that this process has submitted and not yet applied.
type outbox struct {
	origin uint64

	mu      sync.Mutex // guards the fields below
	seq     uint64
	pending map[uint64]*batch
	term    uint64 // highest term of a locally applied entry
}

func newOutbox(origin uint64) *outbox {
	return &outbox{origin: max(1, origin), pending: map[uint64]*batch{}}
}

// add registers a batch for the given term and assigns its sequence number. It returns false if that term has
// ended.
func (o *outbox) add(b *batch, term uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if term < o.term {
		return false
	}
	o.seq++
	b.seq, b.term, b.result = o.seq, term, make(chan batchResult, 1)
	o.pending[b.seq] = b
	return true
}

// remove unregisters a batch that did not reach Raft or is no longer awaited.
func (o *outbox) remove(b *batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.pending, b.seq)
}

// onApplied delivers the result of an applied entry to its batch. If the entry starts a new term, the batches of
// earlier terms become retryable.
func (o *outbox) onApplied(term uint64, a *machine.ApplyResult) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if term > o.term {
		o.term = term
		for seq, b := range o.pending { //deterministic: each hears the same
			if b.term < term && (a == nil || a.Origin != o.origin || a.Seq != seq) {
				delete(o.pending, seq)
				b.result <- batchResult{retryable: true}
			}
		}
	}
	if a == nil || a.Origin != o.origin {
		return
	}
	if b := o.pending[a.Seq]; b != nil {
		delete(o.pending, a.Seq)
		b.result <- batchResult{replies: a.Replies, retryable: a.Stale}
	}
}

// failAll fails all pending batches with an unknown outcome. It is called after installing a snapshot, which skips
// entries.
func (o *outbox) failAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for seq, b := range o.pending { //deterministic: each hears the same
		delete(o.pending, seq)
		b.result <- batchResult{err: mail.Fail(mail.Unavailable, "the result is unknown because this node fell behind; the change may have been committed")}
	}
}

// Pauses between retries.
const (
	leaderPollInterval = 5 * time.Millisecond // while there is no leader
	forwardRetry       = 50 * time.Millisecond
)

// commitBatch commits a batch, retrying across leader changes for up to ApplyTimeout, and replies to its proposals.
func (n *proposer) commitBatch(b *batch) {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	for {
		leader, term := n.leaderAndTerm()
		if leader == "" || !n.outbox.add(b, term) {
			if host.Sleep(ctx, leaderPollInterval) != nil {
				b.complete(batchResult{err: errors.New("the cluster has no leader" + n.leaderHint())})
				return
			}
			if slices.ContainsFunc(b.proposals, func(pr *proposal) bool { return pr.abandoned.Load() }) && !b.prepareRetry() {
				return
			}
			continue
		}
		res := n.submitBatch(ctx, leader, b)
		n.outbox.remove(b)
		if !res.retryable || ctx.Err() != nil {
			b.complete(res)
			return
		}
		if !b.prepareRetry() {
			return
		}
	}
}

// submitBatch submits a batch to the leader of its term and waits for the outcome.
func (n *proposer) submitBatch(ctx context.Context, leader string, b *batch) batchResult {
	var err error
	if leader == n.opts.Node {
		err = n.appendLocal(b)
	} else {
		err = n.forward(ctx, leader, b)
	}
	if isNotProposed(err) {
		host.Sleep(ctx, leaderPollInterval)
		return batchResult{retryable: true}
	}
	if mail.KindOf(err) == mail.Invalid || mail.KindOf(err) == mail.Conflict {
		return batchResult{err: err}
	}
	select {
	case res := <-b.result:
		return res
	default:
	}
	if err == nil && leader == n.opts.Node { // Raft applied the entry without a result, so the state store has failed
		return batchResult{err: errors.New("the entry was not applied")}
	}
	select {
	case res := <-b.result:
		return res
	case <-n.failing:
		return batchResult{err: n.Failed()}
	case <-ctx.Done():
		if err == nil { // committed, but not yet applied on this node
			n.markLagging()
			err = ctx.Err()
		}
		return batchResult{err: err}
	}
}

// appendLocal appends a batch to the log when this node is the leader.
func (n *proposer) appendLocal(b *batch) error {
	if !n.clockSynced.Load() {
		return raft.ErrNotLeader // makes the caller retry until the clock is synchronized
	}
	n.pacer.SetRoundTrip(n.commitRoundTrip(n.opts.Node))
	machine.Header{At: n.Now(), Term: b.term, Origin: n.outbox.origin, Seq: b.seq, Protocol: n.entryProtocol()}.AppendTo(b.entry[:0])
	return n.raft.Apply(b.entry, n.opts.ApplyTimeout).Error()
}

// isNotProposed reports whether a Raft error guarantees that the batch was not appended to any log.
func isNotProposed(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout)
}
