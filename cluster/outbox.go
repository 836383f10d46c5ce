package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A node learns what became of its commands from its own rows' progress, whoever
// leads: each batch has a number, and when the entry with it is applied here the
// replies are those of this replica. So what a node has proposed it also reads.
//
// Where the lead changes, raft does not say whether an entry will still be committed.
// The entry says in which term it counts (machine.Machine), and no entry of an earlier
// term can come after one of a later: a batch that has not been applied here when an
// entry of a later term is, never will be. It is sent again, to whoever leads now,
// and nothing is stored twice. Each leader begins with an entry (lead), so this is
// found out soon.

// batch is a batch of commands on their way into the log in one entry.
type batch struct {
	proposals []*proposal
	entry     []byte // with room for the header in front
	ends      []int  // where each proposal's command ends in entry

	seq, term uint64
	result    chan batchResult // 1 deep
}

// batchResult is what became of a batch.
type batchResult struct {
	replies   []machine.Reply
	retryable bool  // it never counted, and can be sent again
	err       error // it may have counted or not
}

// newBatch makes a batch. The memory of the commands is their proposers' again.
func newBatch(proposals []*proposal) *batch {
	commands := make([]*machine.Command, len(proposals))
	for i, pr := range proposals {
		commands[i] = &pr.Command
	}
	b := &batch{proposals: proposals}
	b.entry, b.ends = machine.EncodeEntry(commands)
	return b
}

// prepareRetry makes the batch ready to be sent once more, without those for whom nobody
// waits any more; false: nobody does.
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

// complete answers all who wait.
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
			res.err = &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("not committed: %w", res.err)}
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

// outbox knows the batches of this process that are on their way.
type outbox struct {
	origin uint64

	mu      sync.Mutex // guards the rest
	seq     uint64
	pending map[uint64]*batch
	term    uint64 // the latest of which an entry was applied here
}

func newOutbox(origin uint64) *outbox {
	return &outbox{origin: max(1, origin), pending: map[uint64]*batch{}}
}

// add notes that a batch goes to the leader of a term; false: the term is over.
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

// remove forgets a batch: it did not reach raft, or nobody waits for it.
func (o *outbox) remove(b *batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.pending, b.seq)
}

// onApplied hears of an entry of a term that was applied here.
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

// failAll hears that entries were passed over: rows came from another node.
func (o *outbox) failAll() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for seq, b := range o.pending { //deterministic: each hears the same
		delete(o.pending, seq)
		b.result <- batchResult{err: mail.Fail(mail.Unavailable, "the result is unknown because this node fell behind; the change may have been committed")}
	}
}

// Pauses between two tries.
const (
	leaderPollInterval = 5 * time.Millisecond // while nobody leads
	forwardRetry       = 50 * time.Millisecond
)

// commitBatch brings a batch into the log, whoever leads, or tells that it could not be
// done in time.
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

// submitBatch gives a batch to the leader of its term and waits for its end.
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
	if err == nil && leader == n.opts.Node { // raft has applied it, so the rows have failed
		return batchResult{err: errors.New("the entry was not applied")}
	}
	select {
	case res := <-b.result:
		return res
	case <-n.failing:
		return batchResult{err: n.Failed()}
	case <-ctx.Done():
		if err == nil { // it is committed, and has not come here
			n.markLagging()
			err = ctx.Err()
		}
		return batchResult{err: err}
	}
}

// appendLocal makes an entry of a batch; this node leads.
func (n *proposer) appendLocal(b *batch) error {
	if !n.clockSynced.Load() {
		return raft.ErrNotLeader // not quite yet
	}
	machine.Header{At: n.Now(), Term: b.term, Origin: n.outbox.origin, Seq: b.seq, Protocol: n.entryProtocol()}.AppendTo(b.entry[:0])
	return n.raft.Apply(b.entry, n.opts.ApplyTimeout).Error()
}

// isNotProposed reports an error of raft after which a batch surely stands in no log.
func isNotProposed(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout)
}
