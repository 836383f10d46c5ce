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

// A leader whose disk is full, or stands still, orders nothing: raft waits for the disk,
// and it looks at its lease and gives the lead away in the same goroutine. Its signs of
// life come from others, so all nodes would wait with it, for as long as that lasts. So
// a leader that has waited minStallTimeout says nothing to the others any more, and they elect
// one of those that can write.

// minStallTimeout is how long a leader may wait for its disk, at least; and stallElectionTimeouts times
// Options.Election.
const (
	minStallTimeout       = 3 * time.Second
	stallElectionTimeouts = 4
)

// isDiskStalled reports whether this node waits for its disk for too long to lead.
func (n *leaderState) isDiskStalled() bool {
	limit := max(minStallTimeout, stallElectionTimeouts*n.opts.ElectionTimeout)
	return n.logs.Writing.HasRunFor(limit) || n.applying.HasRunFor(limit)
}

var errStalled = errors.New("this node's disk is stalled")

// guardedTransport is raft's way to other nodes: the transport without the signs of life of a leader
// that stands still.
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

// A follower that needs all rows and does not take them would be sent them again and
// again, and for each try the leader looks at all of its rows. So after a failure the
// goroutine that sends to this follower waits, and no other: until one answers that was
// away, and longer each time where one refuses. The follower misses nothing meanwhile,
// for without the rows it can take no entries.
const (
	minSnapshotBackoff = 5 * time.Second
	maxSnapshotBackoff = 5 * time.Minute
	snapshotRetryPoll  = time.Second
)

// snapshotBackoff counts the tries to send all rows that failed, by node.
type snapshotBackoff struct {
	mu       sync.Mutex // guards times
	failures map[string]int
}

// next gives the pause after a try.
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
	if closer, ok := data.(io.Closer); ok { // or they would be kept on the disk meanwhile
		closer.Close()
	}
	t.node.awaitSnapshotRetry(string(id), args.Term, pause, err)
	return err
}

// awaitSnapshotRetry returns when it is worth to send all rows to a node again, or when this one
// does not lead in the term any more, or the other was removed.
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
		logLevel := slog.LevelWarn // a connection may break
		if pause > minSnapshotBackoff {
			logLevel = slog.LevelError
		}
		n.log.Log(n.ctx, logLevel, "a node needs a snapshot but does not accept it; check that node's log output", "node", node, "again_in", pause, "error", cause)
	}
	for start := time.Now(); host.Sleep(n.ctx, snapshotRetryPoll) == nil; {
		leader, currentTerm := n.leaderAndTerm()
		_, member := n.address(node)
		switch {
		case !member: // raft waits for this to end to forget it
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
