package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// transport is raft's transport, and a second way by which a follower hears what is
// committed. The leader tells that with its next entries, or commitTime later; but a
// follower whose batch it has answered knows it already, and somebody waits for it.
//
// So the follower hands raft the call that its leader could have made: nothing after
// the batch's entry, up to which all is committed. Raft checks it as any other: it
// counts in the leader's term only, and only if the follower's log has that very entry,
// by index and term, and so all that the leader's log has before it.
type transport struct {
	*raft.NetworkTransport
	meets  func(raft.RPC) (answered bool) // sees what comes from other nodes before raft does
	calls  chan raft.RPC
	closed chan struct{}
	once   sync.Once
}

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
)

func newTransport(other *raft.NetworkTransport, meets func(raft.RPC) bool) *transport {
	return &transport{NetworkTransport: other, meets: meets, calls: make(chan raft.RPC), closed: make(chan struct{})}
}

// start begins to process requests from other nodes. The node's voting restrictions must be in place.
func (t *transport) start() { go t.pass() }

// pass gives raft what comes from other nodes.
func (t *transport) pass() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if !t.meets(rpc) {
				t.give(context.Background(), rpc)
			}
		case <-t.closed:
			return
		}
	}
}

func (t *transport) give(ctx context.Context, rpc raft.RPC) {
	select {
	case t.calls <- rpc:
	case <-t.closed:
	case <-ctx.Done():
	}
}

// tell lets raft know of an entry that a leader has committed in its term.
func (t *transport) tell(ctx context.Context, leader string, term, index uint64) {
	name := []byte(leader)
	t.give(ctx, raft.RPC{
		Command: &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: name, Addr: name},
			Term:      term, PrevLogEntry: index, PrevLogTerm: term, LeaderCommitIndex: index,
		},
		RespChan: make(chan raft.RPCResponse, 1), // nobody asks for it
	})
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.calls }

// Close implements raft.WithClose.
func (t *transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	return t.NetworkTransport.Close()
}

// A leader whose disk is full, or stands still, orders nothing: raft waits for the disk,
// and it looks at its lease and gives the lead away in the same goroutine. Its signs of
// life come from others, so all nodes would wait with it, for as long as that lasts. So
// a leader that has waited stallTime says nothing to the others any more, and they elect
// one of those that can write.

// stallTime is how long a leader may wait for its disk, at least; and stallTerms times
// Options.Election.
const (
	stallTime  = 3 * time.Second
	stallTerms = 4
)

// stalled reports whether this node waits for its disk for too long to lead.
func (n *lead) stalled() bool {
	most := max(stallTime, stallTerms*n.opts.Election)
	return n.logs.Writing.Lasts(most) || n.applying.Lasts(most)
}

var errStalled = errors.New("this node's disk is stalled")

// raftPort is raft's way to other nodes: the transport without the signs of life of a leader
// that stands still.
type raftPort struct {
	*transport
	node *Node
}

var (
	_ raft.Transport   = (*raftPort)(nil)
	_ raft.WithPreVote = (*raftPort)(nil)
	_ raft.WithClose   = (*raftPort)(nil)
)

// AppendEntries implements raft.Transport; only a leader calls it.
func (c *raftPort) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if c.node.stalled() {
		return errStalled
	}
	key := c.node.keyOf(string(id))
	err := c.transport.AppendEntries(id, target, args, resp)
	if err == nil {
		c.node.answers.note(string(id))
	}
	c.node.notePeer(string(id), err == nil && resp.Success && len(args.Entries) > 0, err)
	if err == nil && resp.Success {
		c.node.sent(string(id), key, args)
	}
	return err
}
