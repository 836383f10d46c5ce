package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
)

// A node has diverged if it has applied entries that the current leader does not have. Raft rules that
// out, unless a member has lost acknowledged entries. Raft does not check for it either: it would
// overwrite the log and leave the state as it is. So the node checks what the leader sends before Raft
// sees it. On a conflict it requests a resync and stops; diverged_requeue.go recovers its mail after
// the restart. See doc/design/cluster.md.

// errDiverged is the response of a diverged node to every Raft RPC. See isDivergedResponse.
var errDiverged = errors.New(divergedResponse)

// rejectDiverged answers an RPC with errDiverged if the node has diverged, and reports whether it did.
func (n *logGuard) rejectDiverged(rpc raft.RPC) bool {
	switch args := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if index, found := n.findConflict(args); found {
			n.markDiverged(index, args.Term, lastPositionOf(args))
		}
	case *raft.InstallSnapshotRequest:
		if last := (logPosition{args.LastLogIndex, args.LastLogTerm}); n.contradicts(last) {
			n.markDiverged(last.Index, args.Term, last)
		}
	}
	return n.respondIfDiverged(rpc)
}

// respondIfDiverged is rejectDiverged without a check of the request.
func (n *logGuard) respondIfDiverged(rpc raft.RPC) bool {
	if !n.diverged.Load() {
		return false
	}
	if rpc.Reader != nil {
		io.Copy(io.Discard, rpc.Reader)
	}
	rpc.Respond(&raft.AppendEntriesResponse{}, errDiverged)
	return true
}

// contradicts reports whether an entry of the leader cannot be in one log with this node's last applied
// entry, because terms never decrease along a log. It works even if the local log has been compacted.
func (n *logGuard) contradicts(entry logPosition) bool {
	applied := n.applied.load()
	return entry.Index <= applied.Index && entry.Term > applied.Term || entry.Index >= applied.Index && entry.Term < applied.Term
}

// findConflict returns the index of an entry that would replace an applied one, or that differs from a
// local entry with the same index and term.
func (n *logGuard) findConflict(args *raft.AppendEntriesRequest) (index uint64, found bool) {
	if args.PrevLogEntry > 0 && n.contradicts(logPosition{args.PrevLogEntry, args.PrevLogTerm}) {
		return args.PrevLogEntry, true
	}
	last, _ := n.logs.LastIndex()
	for _, e := range args.Entries {
		if n.contradicts(logPosition{e.Index, e.Term}) {
			return e.Index, true
		}
		var local raft.Log
		if e.Index > last || n.logs.WAL.GetLog(e.Index, &local) != nil {
			continue
		}
		if local.Term != e.Term { // Raft truncates the log from here on
			return e.Index, e.Index <= n.applied.load().Index
		}
		if local.Type != e.Type || !bytes.Equal(local.Data, e.Data) {
			return e.Index, true
		}
	}
	return 0, false
}

// checkHistory returns a function that checks each record of the leader's snapshot. It fails, before
// the local state is replaced, if the snapshot's history lacks the last entry that this node has applied.
func (n *logGuard) checkHistory(meta *raft.SnapshotMeta) func(key, value []byte) error {
	applied := n.applied.load()
	return func(key, value []byte) error {
		if t, ok := machine.DecodeTerm(key, value); ok && t.Excludes(applied.Index, applied.Term) {
			term, _ := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
			n.markDiverged(min(t.First-1, applied.Index), term, logPosition{meta.Index, meta.Term})
			return errDiverged
		}
		return nil
	}
}

// markDiverged requests a resync and stops the node, unless the sender's term is over: a former leader may lack
// committed entries. leaderPos is an entry of the leader's log at or after the conflict.
func (n *logGuard) markDiverged(index, leaderTerm uint64, leaderPos logPosition) {
	if term, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey)); err != nil || leaderTerm < term || n.diverged.Swap(true) {
		return
	}
	n.metrics.diverged.Set(1)
	r := datadir.Resync{Diverged: true, Reason: fmt.Sprintf("at %s the leader's log conflicted with this node's at entry %d; this node had applied %d entries",
		n.opts.Wall().UTC().Format("2006-01-02 15:04:05 UTC"), index, n.applied.load().Index)}
	r.RaisePromises(leaderTerm, leaderPos.Index, leaderPos.Term)
	err := r.Request(n.host, n.opts.Dir) // if this fails, the next start finds the same conflict
	n.fail(errors.Join(fmt.Errorf("%w: %s. Keep its data directory, which may hold the only copy of some messages, and start the node again: it then copies the leader's state and requeues them",
		errDiverged, r.Reason), err))
}

// divergedPeers are the followers that have answered this leader with errDiverged, and have not
// accepted entries since. They stop at once, so the leader raises the alarm until they are back.
type divergedPeers struct {
	mu    sync.Mutex
	nodes map[string]bool // at most membership.MaxMembers
}

// recordPeerDivergence updates divergedPeers with the result of a Raft RPC.
func (n *logGuard) recordPeerDivergence(node string, accepted bool, err error) {
	diverged := isDivergedResponse(err)
	if !diverged && !accepted {
		return
	}
	p := &n.divergedPeers
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.nodes[node] == diverged {
		return
	}
	if diverged {
		p.nodes[node] = true
		n.log.Error("a node has diverged from the cluster", "node", node, "do", divergedPeerAdvice)
	} else {
		delete(p.nodes, node)
	}
	n.metrics.divergedPeers.Set(float64(len(p.nodes)))
}

const divergedPeerAdvice = "start it again with its data directory, which may hold the only copy of some messages"

// pruneDivergedPeers deletes the diverged followers for which remove returns true, and returns the others.
func (n *logGuard) pruneDivergedPeers(remove func(node string) bool) []string {
	p := &n.divergedPeers
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.nodes) == 0 {
		return nil
	}
	maps.DeleteFunc(p.nodes, func(node string, _ bool) bool { return remove(node) })
	n.metrics.divergedPeers.Set(float64(len(p.nodes)))
	return slices.Sorted(maps.Keys(p.nodes))
}

// divergedPeersWarning returns the leader's warning about diverged followers, or "".
func (n *logGuard) divergedPeersWarning() string {
	nodes := n.pruneDivergedPeers(func(node string) bool { return !slices.Contains(n.PeerNames(), node) })
	if len(nodes) == 0 {
		return ""
	}
	return fmt.Sprintf("node %s has diverged from the cluster and stopped: %s", strings.Join(nodes, ", "), divergedPeerAdvice)
}

const (
	appliedBytes        = 8 + 8 + 4 // index, term and CRC-32, big-endian
	appliedSyncInterval = time.Second
)

// appliedFile keeps the position of the last applied entry across a crash. The state store is flushed
// rarely and Raft does not store its commit index, so without this file a restarted node would take
// committed entries for uncommitted ones, and let a diverged leader overwrite them.
//
// The file is only a lower bound, so failures to write it are ignored.
type appliedFile struct {
	position atomic.Pointer[logPosition]
	file     vfs.File      // nil if the node has no peers
	dirty    chan struct{} // capacity 1; wakes syncAppliedLoop
}

func encodeApplied(pos logPosition) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, appliedBytes), pos.Index)
	b = binary.BigEndian.AppendUint64(b, pos.Term)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
}

// decodeApplied returns the zero position for damaged data.
func decodeApplied(b []byte) logPosition {
	if len(b) != appliedBytes || binary.BigEndian.Uint32(b[16:]) != crc32.ChecksumIEEE(b[:16]) {
		return logPosition{}
	}
	return logPosition{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}

// openApplied reads the position from the file and the newest snapshot.
func (n *logGuard) openApplied() error {
	a := &n.applied
	a.dirty = make(chan struct{}, 1)
	metas, err := n.snaps.List()
	if err != nil || n.opts.Listen == "" || n.opts.offline {
		return err
	}
	if len(metas) > 0 {
		a.advance(logPosition{metas[0].Index, metas[0].Term})
	}
	name := path.Join(n.opts.Dir, datadir.AppliedName)
	data, err := host.ReadFile(n.host.FS, name, appliedBytes)
	a.advance(decodeApplied(data))
	missing := errors.Is(err, fs.ErrNotExist)
	if a.file, err = n.host.FS.OpenReadWrite(name, vfs.WriteCategoryUnspecified); err != nil {
		a.file = nil
	} else if missing {
		err = host.SyncDir(n.host.FS, n.opts.Dir)
	}
	if err != nil {
		n.log.Warn("divergence may go unnoticed after a crash of this node", "error", fmt.Errorf("open %s: %w", name, err))
	}
	return nil
}

func (a *appliedFile) load() logPosition {
	if pos := a.position.Load(); pos != nil {
		return *pos
	}
	return logPosition{}
}

// advance records a committed entry. Only one goroutine may call it.
func (a *appliedFile) advance(pos logPosition) {
	if pos.Index <= a.load().Index {
		return
	}
	a.position.Store(&pos)
	if a.file == nil {
		return
	}
	a.file.WriteAt(encodeApplied(pos), 0)
	select {
	case a.dirty <- struct{}{}:
	default:
	}
}

// syncAppliedLoop syncs the file at most appliedSyncInterval after each change.
func (n *logGuard) syncAppliedLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.applied.dirty:
		}
		if host.Sleep(n.ctx, appliedSyncInterval) == nil {
			n.applied.file.SyncData()
		}
	}
}

func (a *appliedFile) close() {
	if a.file != nil {
		a.file.Close()
	}
}
