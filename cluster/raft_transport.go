package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/consensus/rafttransport"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/machine"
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
// followers' responses, prepares followers for snapshots, delays snapshot retries and restricts this node's vote
// requests.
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
	onResponse, err := t.node.guardAppend(id, args)
	if err == nil {
		err = t.Transport.AppendEntries(id, target, args, resp)
		onResponse(resp, err)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport.
func (t *guardedTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.Pipeline(id, target, t.node.guardAppend)
}

// guardAppend is the rafttransport.Guard for all AppendEntries requests, whether pipelined or not.
func (n *Node) guardAppend(id raft.ServerID, args *raft.AppendEntriesRequest) (func(*raft.AppendEntriesResponse, error), error) {
	if n.isDiskStalled() {
		return nil, errStalled
	}
	follower, key := string(id), n.memberKey(string(id))
	return func(resp *raft.AppendEntriesResponse, err error) {
		if err == nil {
			n.peerContacts.record(follower)
		}
		if err == nil && resp.Term > args.Term {
			n.elections.recordFollowerTerm(resp.Term)
		}
		n.recordPeerDivergence(follower, err == nil && resp.Success && len(args.Entries) > 0, err)
		if err != nil || !resp.Success {
			return
		}
		n.recordFollowerLog(follower, key, args)
		if end := lastPositionOf(args); end.Index > 0 { // not a heartbeat
			n.pins.Accepted(time.Now(), follower, end.Index, args.LeaderCommitIndex)
			if end.Index >= args.LeaderCommitIndex {
				n.catchingUp.CompareAndDelete(follower, args.Term)
			}
		}
	}, nil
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
	t.node.catchingUp.Store(string(id), args.Term)
	var err error
	if _, deferred := data.(deferredStream); deferred {
		err = t.catchUp(string(id), args, resp)
	} else {
		err = t.Transport.InstallSnapshot(id, target, args, resp, data)
	}
	switch {
	case errors.Is(err, errNewerSnapshot):
		// After a reported rejection, Raft would pause for up to ten seconds, and the mail of that time would be sent
		// twice. After a success it probes the follower's log, and then opens the newest snapshot. The report cannot
		// commit anything, because a snapshot holds only committed entries.
		*resp = raft.InstallSnapshotResponse{Term: args.Term, Success: true}
		return nil
	case errors.Is(err, errNotReplicating), t.node.ctx.Err() != nil:
		return err
	case err != nil && t.node.elections.followerTerm.Load() > args.Term && t.node.hasOtherVoters():
		// A follower with a higher term refuses to prepare for the snapshot. Raft ignores the term in its responses to
		// heartbeats, so only this response makes the leader step down. A sole voter would only elect itself again.
		*resp = raft.InstallSnapshotResponse{Term: t.node.elections.followerTerm.Load()}
		return nil
	}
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

// hasOtherVoters reports whether an election needs a vote from another node.
func (n *Node) hasOtherVoters() bool {
	return slices.ContainsFunc(n.raft.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && string(s.ID) != n.opts.Node
	})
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

// deferredSnapshots is the snapshot store that Raft uses with a guardedTransport. It does not create the stream for a
// follower, because its contents depend on the bodies that the follower is about to fetch.
type deferredSnapshots struct{ *snapshots.Store }

// deferredStream is the empty placeholder for that stream.
type deferredStream struct{ io.ReadCloser }

// Open implements raft.SnapshotStore.
func (s deferredSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	hasID := func(meta *raft.SnapshotMeta) bool { return meta.ID == id }
	received, err := s.PendingInstalls()
	if err != nil || slices.ContainsFunc(received, hasID) {
		return s.Store.Open(id)
	}
	metas, err := s.List()
	if i := slices.IndexFunc(metas, hasID); i >= 0 {
		return metas[i], deferredStream{http.NoBody}, nil
	}
	return nil, nil, errors.Join(fmt.Errorf("snapshot %s no longer exists", id), err)
}

var (
	errNewerSnapshot  = errors.New("there is a newer snapshot")
	errNotReplicating = errors.New("this node is no longer the leader, or the other node has been removed")
)

// catchUp brings a follower up to a snapshot; see package bodysync. Raft usually calls it twice. The first call waits
// while the follower fetches bodies, and returns errNewerSnapshot. The second sends that snapshot.
func (t *guardedTransport) catchUp(node string, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse) error {
	n := t.node
	ctx, cancel := context.WithCancelCause(n.ctx)
	defer cancel(nil)
	key := n.memberKey(node)
	go func() {
		for host.Sleep(ctx, snapshotRetryPoll) == nil {
			if _, member := n.address(node); !member || !n.leadsTerm(args.Term) || !bytes.Equal(key, n.memberKey(node)) {
				cancel(errNotReplicating)
			}
		}
	}()
	coverage, prepared := n.bodySync.attempts.Take(node, args.Term)
	if !prepared {
		n.pins.Release(node)
		var err error
		if coverage, err = n.prepareFollower(ctx, node, args.Term); err != nil {
			return err
		}
	}
	n.pins.Hold(node, args.LastLogIndex)
	defer func() { n.pins.Sent(time.Now(), node) }()
	if !prepared && n.refreshSnapshot() > args.LastLogIndex {
		n.bodySync.attempts.Put(node, args.Term, coverage)
		return errNewerSnapshot
	}
	return t.sendState(ctx, node, coverage, args, resp)
}

// prepareFollower waits until a follower has fetched the bodies that it lacks. It returns nil and no error if the
// follower needs a snapshot with all bodies, because its build is older or a fork could go unnoticed.
func (n *Node) prepareFollower(ctx context.Context, node string, term uint64) (*bodysync.Coverage, error) {
	if protocol, err := n.CommonProtocol(); err != nil || protocol < machine.TermRecordsProtocol {
		return nil, err
	}
	return n.bodySync.client.AwaitPrepared(ctx, node, n.bodySync.attempts.Next(n.opts.Node, term), func(err error) {
		n.log.Info("a node is too far behind for the Raft log; it gets a snapshot when it is reachable", "node", node, "error", err)
	})
}

// refreshSnapshot takes a snapshot, and returns the index of the newest one. The follower receives the entries after
// that index from the log, so with an older snapshot it would receive their bodies twice.
func (n *Node) refreshSnapshot() (index uint64) {
	if n.raftCalls.begin() {
		if n.raft.Snapshot().Error() == nil { // after a failure the previous snapshot will do
			n.metrics.snapshots.Inc()
		}
		n.raftCalls.active.Done()
	}
	metas, _ := n.snaps.List()
	return snapshots.LastIndex(metas)
}

// sendState sends the current state as a snapshot, without the bodies that coverage includes. It may be nil.
func (t *guardedTransport) sendState(ctx context.Context, node string, coverage *bodysync.Coverage, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse) error {
	n, id, target := t.node, raft.ServerID(node), raft.ServerAddress(node)
	stream, err := n.openCatchUpStream(coverage)
	if err != nil {
		return fmt.Errorf("create a snapshot for another node: %w", err)
	}
	defer stream.Close()
	if stream.Header.Applied < args.LastLogIndex {
		return fmt.Errorf("a snapshot covers entry %d, but the state store ends at %d", args.LastLogIndex, stream.Header.Applied)
	}
	if args.Size = stream.Size(); coverage == nil { // an older build does not report its progress
		return t.Transport.InstallSnapshot(id, target, args, resp, stream)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		cancel(bodysync.AwaitStall(ctx, func(ctx context.Context) (*bodysync.Progress, error) {
			status, err := n.fetchStatus(ctx, node)
			return status.CatchUp, err
		}))
	}()
	return rafttransport.SendSnapshot(ctx, n.link.Raft(), id, target, args, resp, stream)
}
