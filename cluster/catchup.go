package cluster

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// catchUpTransport makes a follower acknowledge what it already has, whether in its log
// or in its snapshot (Raft paper, section 7).
//
// hashicorp/raft compares a leader's entries only with the log, so it rejects every request
// that refers to a compacted entry. It also installs every snapshot, which would delete
// acknowledged entries that follow it.
//
// A compacted entry cannot be compared with the leader's. Acknowledging it is still safe: only an entry of an earlier
// term can differ, and Raft never commits one by counting acknowledgments. Demanding a newer snapshot would not work,
// because the leader may be unable to commit without this follower. Placeholders for the compacted entries would lack
// their terms, and pass for real entries if this node became leader.
//
// Requests are passed to Raft one at a time, so Raft cannot append entries or install a
// snapshot between a check here and its handling of the request.
type catchUpTransport struct {
	fullTransport
	node *Node

	requests chan raft.RPC
	closed   chan struct{}
	once     sync.Once
	running  sync.WaitGroup
}

// fullTransport is a Raft transport with the optional interfaces that must survive wrapping.
type fullTransport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

func newCatchUpTransport(n *Node, inner raft.Transport) *catchUpTransport {
	return &catchUpTransport{fullTransport: inner.(fullTransport), node: n, requests: make(chan raft.RPC), closed: make(chan struct{})}
}

// start begins passing requests to Raft, which must be running.
func (t *catchUpTransport) start() { t.running.Go(t.serve) }

// Consumer implements raft.Transport.
func (t *catchUpTransport) Consumer() <-chan raft.RPC { return t.requests }

// Close implements raft.WithClose. The log is not read after it returns.
func (t *catchUpTransport) Close() error {
	t.once.Do(func() { close(t.closed) })
	err := t.fullTransport.Close()
	t.running.Wait()
	return err
}

func (t *catchUpTransport) serve() {
	for {
		select {
		case rpc := <-t.fullTransport.Consumer():
			t.handle(rpc)
		case <-t.closed:
			return
		}
	}
}

func (t *catchUpTransport) handle(rpc raft.RPC) {
	follower, onResponse := t.node.bodySync.follower, func(raft.RPCResponse) {}
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		rpc.Command = t.trim(*req)
		onResponse = func(r raft.RPCResponse) {
			if resp, ok := r.Response.(*raft.AppendEntriesResponse); ok && resp.Success && len(req.Entries) > 0 {
				follower.EntriesAccepted()
			}
		}
	case *raft.InstallSnapshotRequest:
		var finish func(error)
		rpc.Reader, finish = follower.ReceiveSnapshot(string(req.ID), req.Size, rpc.Reader)
		onResponse = func(r raft.RPCResponse) { finish(r.Error) }
		if t.hasSnapshot(req) {
			_, err := io.Copy(io.Discard, rpc.Reader)
			finish(err)
			rpc.Respond(&raft.InstallSnapshotResponse{Term: req.Term, Success: err == nil}, err)
			return
		}
	}
	if t.node.respondIfDiverged(rpc) {
		return
	}
	done := make(chan raft.RPCResponse, 1)
	select {
	case t.requests <- raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: done}:
	case <-t.closed:
		return
	}
	select {
	case resp := <-done:
		onResponse(resp)
		rpc.Respond(resp.Response, resp.Error)
	case <-t.closed:
	}
}

// trim removes the part of a request that this node has compacted. If that part conflicts
// with this node's history or cannot be checked, it stays, and the request is rejected.
func (t *catchUpTransport) trim(req raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	prev, end := req.PrevLogEntry, lastPositionOf(&req)
	// Raft would commit up to the end of its own log, which may be longer than the part
	// that this request has compared (Raft paper, figure 2).
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, end.Index)

	first, err := t.node.logs.FirstIndex()
	if err != nil || end.Index == 0 || first > 0 && prev >= first {
		return &req
	}
	anchor, ok := t.anchor(prev)
	if !ok {
		return &req
	}
	covered := min(anchor.Index-prev, uint64(len(req.Entries))) // number of entries up to the anchor
	last := logPosition{prev, req.PrevLogTerm}
	if covered > 0 {
		last = logPosition{req.Entries[covered-1].Index, req.Entries[covered-1].Term}
	}
	if t.matches(req.Term, last, anchor) {
		// With index 0 Raft skips its own check of the previous entry.
		req.PrevLogEntry, req.PrevLogTerm, req.Entries = 0, 0, req.Entries[covered:]
	}
	return &req
}

// hasSnapshot reports whether this node already has all entries that a snapshot covers.
func (t *catchUpTransport) hasSnapshot(req *raft.InstallSnapshotRequest) bool {
	last := logPosition{req.LastLogIndex, req.LastLogTerm}
	if local, ok := t.entry(last.Index); ok && (local == last || local.Index <= t.node.logGuard.applied.load().Index) {
		return t.matches(req.Term, last, local)
	}
	anchor, ok := t.anchor(last.Index)
	return ok && t.matches(req.Term, last, anchor)
}

// anchor returns the first entry at or after index whose term this node still knows. It
// returns false if the node's snapshot does not cover index.
func (t *catchUpTransport) anchor(index uint64) (logPosition, bool) {
	metas, err := t.node.snaps.List()
	if err != nil || len(metas) == 0 || index > snapshots.LastIndex(metas) {
		return logPosition{}, false
	}
	if first, err := t.node.logs.FirstIndex(); err == nil && first > 0 && first <= metas[0].Index {
		if local, ok := t.entry(max(index, first)); ok {
			return local, true
		}
	}
	return logPosition{metas[0].Index, metas[0].Term}, true
}

// entry returns the index and term of an entry in the log on disk.
func (t *catchUpTransport) entry(index uint64) (logPosition, bool) {
	var l raft.Log
	err := t.node.logs.WAL.GetLog(index, &l)
	return logPosition{index, l.Term}, err == nil
}

// matches reports whether a leader's entry, at or before the anchor, is consistent with this
// node's history. Terms never decrease along a log, so an earlier entry cannot have a later
// term. The anchor has been applied unless it equals the entry, so a conflict stops the node.
func (t *catchUpTransport) matches(leaderTerm uint64, entry, anchor logPosition) bool {
	if !t.node.acceptsLeader(leaderTerm) {
		return false
	}
	if entry == anchor || entry.Index < anchor.Index && entry.Term <= anchor.Term {
		return true
	}
	t.node.markDiverged(entry.Index, leaderTerm, entry)
	return false
}

// acceptsLeader reports whether this node may acknowledge a request of the given term.
func (n *store) acceptsLeader(term uint64) bool {
	current, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
	return err == nil && term >= current && n.Failed() == nil
}

// bodySync connects a Node to package bodysync.
type bodySync struct {
	client   bodysync.Client
	server   bodysync.Server
	follower *bodysync.Follower
	attempts bodysync.Attempts // used while this node is the leader
	calls    callGate          // the RPC handlers that use the stores
}

func (n *Node) openBodySync() {
	n.bodySync.client = bodysync.Client{HTTP: n.Client()}
	n.bodySync.server = bodysync.Server{State: n.db, Recalls: &n.recalls, IsLeader: n.leadsTerm,
		NewLog: func() body.Log { return bodystore.NewScanner(n.logs.WAL, n.retained, n.reportDamage) }}
	n.bodySync.follower = bodysync.NewFollower(replica{n}, &n.bodySync.server, n.bodySync.client, n.log)
}

// CatchUpProgress returns this node's progress while it is catching up from a snapshot, and otherwise nil.
func (n *Node) CatchUpProgress() *bodysync.Progress {
	if n.IsLeader() {
		return nil
	}
	return n.bodySync.follower.Progress()
}

// servePrepare serves bodysync.PathPrepare. A diverged node responds as it does to a Raft RPC.
func (n *Node) servePrepare(w http.ResponseWriter, r *http.Request) {
	if n.diverged.Load() {
		http.Error(w, errDiverged.Error(), http.StatusConflict)
		return
	}
	n.bodySync.follower.ServePrepare(w, r)
}

// guard wraps an RPC handler, so that the stores are not closed while it runs.
func (s *bodySync) guard(handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !s.calls.begin() {
			http.Error(w, "the node is stopping", http.StatusServiceUnavailable)
			return
		}
		defer s.calls.active.Done()
		handler(w, r)
	}
}

// leadsTerm reports whether this node is the leader of a term.
func (n *leaderState) leadsTerm(term uint64) bool {
	leader, current := n.leaderAndTerm()
	return leader == n.opts.Node && current == term
}

// replica adapts a Node to bodysync.Replica.
type replica struct{ *Node }

// AcceptsLeader implements bodysync.Replica.
func (n replica) AcceptsLeader(term uint64) bool { return n.acceptsLeader(term) }

// Write implements bodysync.Replica.
func (n replica) Write(change func(kv.Tx) error) error { return n.writeLocal(change) }

// DiscardPrefetched implements bodysync.Replica.
func (n replica) DiscardPrefetched() error { return n.discardPrefetched() }

// DiskUsage implements bodysync.Replica.
func (n replica) DiskUsage() (vfs.DiskUsage, error) { return n.host.FS.GetDiskUsage(n.opts.Dir) }

// ReclaimSpace implements bodysync.Replica.
func (n replica) ReclaimSpace() {
	n.RequestTruncation()
	n.Node.ReclaimSpace()
}

// HasEntry implements bodysync.Replica.
func (n replica) HasEntry(index uint64) bool {
	first, ferr := n.logs.FirstIndex()
	last, lerr := n.logs.LastIndex()
	return ferr == nil && lerr == nil && first <= index && index <= last || n.retained.Has(index)
}

// Diverge implements bodysync.Replica.
func (n replica) Diverge(index uint64, a bodysync.Attempt, leaderEntry bodysync.Position) error {
	if n.markDiverged(index, a.Term, logPosition(leaderEntry)); !n.diverged.Load() {
		return errors.New("the node has a newer leader")
	}
	return errDiverged
}

// Replay implements bodysync.Replica. After a crash, Raft replays the log only when a leader's entries continue it.
// The node would otherwise fetch up to Options.SnapshotBytes of mail that is already in its log.
func (n replica) Replay(ctx context.Context, a bodysync.Attempt) bodysync.Position {
	last := n.logGuard.applied.load()
	var entry raft.Log
	if n.progress().applied >= last.Index || n.logs.WAL.GetLog(last.Index, &entry) != nil || entry.Term != last.Term {
		return bodysync.Position(last)
	}
	n.trans.NotifyEarlierCommit(ctx, a.Leader, a.Term, last.Index, last.Term)
	for applied, since := uint64(0), time.Now(); applied < last.Index && time.Since(since) < raftTimeout && host.Sleep(ctx, leaderPollInterval) == nil; {
		if now := n.progress().applied; now != applied {
			applied, since = now, time.Now()
		}
	}
	return bodysync.Position(last)
}
