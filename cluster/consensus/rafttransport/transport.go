// Package rafttransport wraps Raft's network transport. [Transport] lets a node intercept incoming requests,
// lets a follower learn of a commit without waiting for the leader's next request, pipelines the requests to
// distant followers, and pauses replication while the cluster is idle.
package rafttransport

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"
)

// Transport is a Raft transport with a faster way for a follower to learn the commit index. The leader normally
// sends it with the next entries, or after CommitTimeout. But a follower that has received the leader's reply to a
// forwarded batch already has proof of the commit, and a caller is waiting for the batch to be applied.
//
// NotifyCommit therefore injects an AppendEntries request that the leader could have sent: no new entries, and
// everything committed up to the batch's entry. Raft validates it like any other request. It takes effect only in
// the leader's term, and only if the follower's log has an entry with that index and term, which implies that all
// earlier entries match the leader's.
type Transport struct {
	*raft.NetworkTransport
	intercept func(raft.RPC) (handled bool) // called for each incoming request before Raft receives it
	rpcs      chan raft.RPC
	closed    chan struct{}
	once      sync.Once
	loop      sync.WaitGroup // forwardLoop

	roundTrips roundTrips
	idle       idleFollowers
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

// New wraps a transport. intercept is called first for each incoming request, and returns true if it has answered
// it. lastIndex returns the end of the local log. stop must be closed before Raft shuts down, which otherwise waits
// for paused replication.
func New(inner *raft.NetworkTransport, intercept func(raft.RPC) bool, lastIndex func() (uint64, error), stop <-chan struct{}) *Transport {
	return &Transport{NetworkTransport: inner, intercept: intercept, rpcs: make(chan raft.RPC), closed: make(chan struct{}),
		idle: idleFollowers{lastIndex: lastIndex, stop: stop, resumed: map[raft.ServerID]chan struct{}{}}}
}

// Start begins to process requests from other nodes. The node's voting restrictions must be in place.
func (t *Transport) Start() { t.loop.Go(t.forwardLoop) }

// forwardLoop passes incoming requests to Raft, unless intercept handles them.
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

// NotifyCommit informs the local Raft instance that leader has committed the entry at index in its own term.
func (t *Transport) NotifyCommit(ctx context.Context, leader string, term, index uint64) {
	t.NotifyEarlierCommit(ctx, leader, term, index, term)
}

// NotifyEarlierCommit is like NotifyCommit, for a committed entry of any term up to the leader's.
func (t *Transport) NotifyEarlierCommit(ctx context.Context, leader string, term, index, entryTerm uint64) {
	name := []byte(leader)
	t.deliver(ctx, raft.RPC{
		Command: &raft.AppendEntriesRequest{
			ProtocolVersion: raft.ProtocolVersionMax, ID: name, Addr: name,
			Term: term, PrevLogEntry: index, PrevLogTerm: entryTerm, LeaderCommitIndex: index,
		},
		RespChan: make(chan raft.RPCResponse, 1), // the response is never read
	})
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// Close implements raft.WithClose. It waits for a running call of intercept, which may read the log.
func (t *Transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	defer t.loop.Wait()
	return t.NetworkTransport.Close()
}
