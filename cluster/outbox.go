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

// parcel is a batch of commands on their way into the log in one entry.
type parcel struct {
	proposals []*proposal
	entry     []byte // with room for the header in front
	ends      []int  // where each proposal's command ends in entry

	seq, term uint64
	ended     chan ending // 1 deep
}

// ending is what became of a batch.
type ending struct {
	replies []machine.Reply
	dead    bool  // it never counted, and can be sent again
	err     error // it may have counted or not
}

// newParcel makes a batch. The memory of the commands is their proposers' again.
func newParcel(all []*proposal) *parcel {
	commands := make([]*machine.Command, len(all))
	for i, pr := range all {
		commands[i] = &pr.Command
	}
	b := &parcel{proposals: all}
	b.entry, b.ends = machine.EncodeEntry(commands)
	return b
}

// again makes the batch ready to be sent once more, without those for whom nobody
// waits any more; false: nobody does.
func (b *parcel) again() bool {
	from, next := machine.HeaderBytes, &parcel{}
	next.entry = make([]byte, machine.HeaderBytes, len(b.entry))
	for i, pr := range b.proposals {
		if !pr.gone.Load() {
			next.proposals = append(next.proposals, pr)
			next.entry = append(next.entry, b.entry[from:b.ends[i]]...)
			next.ends = append(next.ends, len(next.entry))
		}
		from = b.ends[i]
	}
	*b = *next
	return len(b.proposals) > 0
}

// tell answers all who wait.
func (b *parcel) tell(e ending) {
	switch {
	case e.err != nil:
	case e.dead:
		e.err = errors.New("leadership was lost before the commit")
	case len(e.replies) != b.commands():
		e.err = errors.New("the entry was not applied")
	}
	if e.err != nil {
		if mail.KindOf(e.err) == mail.Other {
			e.err = &mail.Error{Kind: mail.Unavailable, Err: fmt.Errorf("not committed: %w", e.err)}
		}
		for _, pr := range b.proposals {
			pr.done <- machine.Reply{Err: e.err}
		}
		return
	}
	for _, pr := range b.proposals {
		if pr.IsEmpty() {
			pr.done <- machine.Reply{}
			continue
		}
		pr.done <- e.replies[0]
		e.replies = e.replies[1:]
	}
}

// commands counts the proposals that are not barriers.
func (b *parcel) commands() (n int) {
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

	mu   sync.Mutex // guards the rest
	seq  uint64
	sent map[uint64]*parcel
	term uint64 // the latest of which an entry was applied here
}

func newOutbox(origin uint64) *outbox {
	return &outbox{origin: max(1, origin), sent: map[uint64]*parcel{}}
}

// send notes that a batch goes to the leader of a term; false: the term is over.
func (o *outbox) send(b *parcel, term uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if term < o.term {
		return false
	}
	o.seq++
	b.seq, b.term, b.ended = o.seq, term, make(chan ending, 1)
	o.sent[b.seq] = b
	return true
}

// drop forgets a batch: it did not reach raft, or nobody waits for it.
func (o *outbox) drop(b *parcel) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.sent, b.seq)
}

// applied hears of an entry of a term that was applied here.
func (o *outbox) applied(term uint64, a *machine.ApplyResult) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if term > o.term {
		o.term = term
		for seq, b := range o.sent { //deterministic: each hears the same
			if b.term < term && (a == nil || a.Origin != o.origin || a.Seq != seq) {
				delete(o.sent, seq)
				b.ended <- ending{dead: true}
			}
		}
	}
	if a == nil || a.Origin != o.origin {
		return
	}
	if b := o.sent[a.Seq]; b != nil {
		delete(o.sent, a.Seq)
		b.ended <- ending{replies: a.Replies, dead: a.Stale}
	}
}

// lost hears that entries were passed over: rows came from another node.
func (o *outbox) lost() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for seq, b := range o.sent { //deterministic: each hears the same
		delete(o.sent, seq)
		b.ended <- ending{err: mail.Fail(mail.Unavailable, "the result is unknown because this node fell behind; the change may have been committed")}
	}
}

// Pauses between two tries.
const (
	leaderPause = 5 * time.Millisecond // while nobody leads
	repeatPause = 50 * time.Millisecond
)

// carry brings a batch into the log, whoever leads, or tells that it could not be
// done in time.
func (n *proposer) carry(b *parcel) {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	for {
		leader, term := n.leader()
		if leader == "" || !n.outbox.send(b, term) {
			if host.Sleep(ctx, leaderPause) != nil {
				b.tell(ending{err: errors.New("the cluster has no leader" + n.whyNot())})
				return
			}
			continue
		}
		e := n.deliver(ctx, leader, b)
		n.outbox.drop(b)
		if !e.dead || ctx.Err() != nil {
			b.tell(e)
			return
		}
		if !b.again() {
			return
		}
	}
}

// deliver gives a batch to the leader of its term and waits for its end.
func (n *proposer) deliver(ctx context.Context, leader string, b *parcel) ending {
	var err error
	if leader == n.opts.Node {
		err = n.order(b)
	} else {
		err = n.forward(ctx, leader, b)
	}
	if notProposed(err) {
		host.Sleep(ctx, leaderPause)
		return ending{dead: true}
	}
	if mail.KindOf(err) == mail.Invalid || mail.KindOf(err) == mail.Conflict {
		return ending{err: err}
	}
	select {
	case e := <-b.ended:
		return e
	default:
	}
	if err == nil && leader == n.opts.Node { // raft has applied it, so the rows have failed
		return ending{err: errors.New("the entry was not applied")}
	}
	select {
	case e := <-b.ended:
		return e
	case <-n.failing:
		return ending{err: n.Failed()}
	case <-ctx.Done():
		if err == nil { // it is committed, and has not come here
			n.lag()
			err = ctx.Err()
		}
		return ending{err: err}
	}
}

// order makes an entry of a batch; this node leads.
func (n *proposer) order(b *parcel) error {
	if !n.timed.Load() {
		return raft.ErrNotLeader // not quite yet
	}
	machine.Header{At: n.Now(), Term: b.term, Origin: n.outbox.origin, Seq: b.seq, Protocol: n.protocol()}.AppendTo(b.entry[:0])
	return n.raft.Apply(b.entry, n.opts.ApplyTimeout).Error()
}

// notProposed reports an error of raft after which a batch surely stands in no log.
func notProposed(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout)
}
