package cluster

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/rafttransport"
	"bsmtpd/host"
)

// A leader with a full or stalled disk commits nothing. It does not step down either, because Raft waits for the
// disk in the goroutine that checks the leader lease and transfers leadership. Other goroutines keep sending
// heartbeats, so the whole cluster would stall with it. A leader whose disk is stalled therefore stops sending
// requests, and the followers elect a node that can write.

// A disk counts as stalled after minStallTimeout or stallElectionTimeouts times Options.ElectionTimeout, whichever
// is longer.
const (
	minStallTimeout       = 3 * time.Second
	stallElectionTimeouts = 4
)

// isDiskStalled reports whether a log write or an apply has been blocked for too long for this node to be the
// leader.
func (n *leaderState) isDiskStalled() bool {
	limit := max(minStallTimeout, stallElectionTimeouts*n.opts.ElectionTimeout)
	return n.logs.Writing.HasRunFor(limit) || n.applying.HasRunFor(limit)
}

var errStalled = errors.New("this node's disk is stalled")

// guardedTransport wraps the Raft transport. It suppresses the heartbeats of a stalled leader, records the
// followers' responses, delays snapshot retries and restricts this node's vote requests.
type guardedTransport struct {
	*rafttransport.Transport
	node *Node
}

var (
	_ raft.Transport   = (*guardedTransport)(nil)
	_ raft.WithPreVote = (*guardedTransport)(nil)
	_ raft.WithClose   = (*guardedTransport)(nil)
)

// AppendEntries implements raft.Transport; only a leader calls it.
func (t *guardedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.node.isDiskStalled() {
		return errStalled
	}
	key := t.node.memberKey(string(id))
	err := t.Transport.AppendEntries(id, target, args, resp)
	if err == nil {
		t.node.peerContacts.record(string(id))
	}
	t.node.recordPeerDivergence(string(id), err == nil && resp.Success && len(args.Entries) > 0, err)
	if err == nil && resp.Success {
		t.node.recordFollowerLog(string(id), key, args)
	}
	return err
}

// Raft would keep resending a snapshot to a follower that does not accept it, and each attempt scans the leader's
// whole state. After a failure, the goroutine that replicates to that follower therefore waits: until an
// unreachable follower responds, or with exponential backoff if the follower rejected the snapshot. Other followers
// are not affected. The follower misses nothing, because it cannot accept entries without the snapshot.
const (
	minSnapshotBackoff = 5 * time.Second
	maxSnapshotBackoff = 5 * time.Minute
	snapshotRetryPoll  = time.Second
)

// snapshotBackoff counts consecutive failed snapshot transfers per node.
type snapshotBackoff struct {
	mu       sync.Mutex // guards failures
	failures map[string]int
}

// next records the result of a transfer and returns the pause before the next attempt.
func (b *snapshotBackoff) next(node string, failed bool) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !failed {
		delete(b.failures, node)
		return 0
	}
	if b.failures == nil {
		b.failures = map[string]int{}
	}
	b.failures[node]++
	return min(minSnapshotBackoff<<min(b.failures[node]-1, 10), maxSnapshotBackoff)
}

// InstallSnapshot implements raft.Transport.
func (t *guardedTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	err := t.Transport.InstallSnapshot(id, target, args, resp, data)
	t.node.recordPeerDivergence(string(id), false, err)
	failed := err != nil || !resp.Success && resp.Term <= args.Term
	pause := t.node.snapshotBackoff.next(string(id), failed)
	if !failed {
		return nil
	}
	if closer, ok := data.(io.Closer); ok { // an open stream would keep obsolete data on disk during the pause
		closer.Close()
	}
	t.node.awaitSnapshotRetry(string(id), args.Term, pause, err)
	return err
}

// awaitSnapshotRetry waits until a snapshot transfer to a node should be retried. It returns early if this node is
// no longer the leader of the term, or the other node has been removed.
func (n *leaderState) awaitSnapshotRetry(node string, term uint64, pause time.Duration, cause error) {
	isReachable := func() bool {
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		defer cancel()
		_, err := n.fetchStatus(ctx, node)
		return err == nil
	}
	unreachable := !isReachable()
	if unreachable {
		n.log.Info("a node is too far behind for the Raft log; it gets a snapshot when it is reachable", "node", node)
	} else {
		logLevel := slog.LevelWarn // a single failure may be just a broken connection
		if pause > minSnapshotBackoff {
			logLevel = slog.LevelError
		}
		n.log.Log(n.ctx, logLevel, "a node needs a snapshot but does not accept it; check that node's log output", "node", node, "again_in", pause, "error", cause)
	}
	for start := time.Now(); host.Sleep(n.ctx, snapshotRetryPoll) == nil; {
		leader, currentTerm := n.leaderAndTerm()
		_, member := n.address(node)
		switch {
		case !member: // Raft cannot drop the peer until this call returns
			return
		case leader != n.opts.Node || currentTerm != term:
			return
		case unreachable && isReachable():
			return
		case !unreachable && time.Since(start) >= pause:
			return
		}
	}
}
