// Package rafttransport wraps Raft's network transport. [Transport] lets a node intercept incoming requests, and
// lets a follower learn of a commit without waiting for the leader's next request.
package rafttransport

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"
)

// Transport is raft's transport, and a second way by which a follower hears what is
// committed. The leader tells that with its next entries, or CommitTimeout later; but a
// follower whose batch it has answered knows it already, and somebody waits for it.
//
// So the follower hands raft the call that its leader could have made: nothing after
// the batch's entry, up to which all is committed. Raft checks it as any other: it
// counts in the leader's term only, and only if the follower's log has that very entry,
// by index and term, and so all that the leader's log has before it.
type Transport struct {
	*raft.NetworkTransport
	intercept func(raft.RPC) (handled bool) // sees what comes from other nodes before raft does
	rpcs      chan raft.RPC
	closed    chan struct{}
	once      sync.Once
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

// New wraps a transport. meets sees each incoming request first, and returns true if it has answered it.
func New(inner *raft.NetworkTransport, intercept func(raft.RPC) bool) *Transport {
	return &Transport{NetworkTransport: inner, intercept: intercept, rpcs: make(chan raft.RPC), closed: make(chan struct{})}
}

// Start begins to process requests from other nodes. The node's voting restrictions must be in place.
func (t *Transport) Start() { go t.forwardLoop() }

// forwardLoop gives raft what comes from other nodes.
func (t *Transport) forwardLoop() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if !t.intercept(rpc) {
				t.deliver(context.Background(), rpc)
			}
		case <-t.closed:
			return
		}
	}
}

func (t *Transport) deliver(ctx context.Context, rpc raft.RPC) {
	select {
	case t.rpcs <- rpc:
	case <-t.closed:
	case <-ctx.Done():
	}
}

// NotifyCommit lets raft know of an entry that a leader has committed in its term.
func (t *Transport) NotifyCommit(ctx context.Context, leader string, term, index uint64) {
	name := []byte(leader)
	t.deliver(ctx, raft.RPC{
		Command: &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: name, Addr: name},
			Term:      term, PrevLogEntry: index, PrevLogTerm: term, LeaderCommitIndex: index,
		},
		RespChan: make(chan raft.RPCResponse, 1), // nobody asks for it
	})
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// Close implements raft.WithClose.
func (t *Transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	return t.NetworkTransport.Close()
}
