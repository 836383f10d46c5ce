package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"

	"github.com/hashicorp/raft"
)

// A node can restart without entries that it had acknowledged, because its disk was restored from an old image or
// ignored fsync. The node cannot detect this alone, but its peers can: replication shows both leader and follower
// which entries the other has. All nodes record these positions, exchange them periodically and save them to a
// file. A starting node queries its peers before it votes; see rollback.go.

// logPosition identifies a log entry. Positions are ordered as in Raft elections: by term, then by index.
type logPosition struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

func (p logPosition) before(o logPosition) bool {
	return cmp.Or(cmp.Compare(p.Term, o.Term), cmp.Compare(p.Index, o.Index)) < 0
}

// latest returns the later of two positions.
func (p logPosition) latest(o logPosition) logPosition {
	if p.before(o) {
		return o
	}
	return p
}

// peerLog records how far a node's log is known to reach.
type peerLog struct {
	Key       []byte      `json:"key"`  // key fingerprint; a node that rejoined under its old name has a new one
	Term      uint64      `json:"in"`   // latest term in which the node was seen
	Committed logPosition `json:"kept"` // a committed entry that it had, which its log must never lose
	Last      logPosition `json:"last"` // its last entry in Term; may be overwritten if uncommitted
}

// requiredEnd returns the position that the node's log must reach in the given term. The last entry is required as
// long as its term lasts, even if uncommitted, because the leader relies on the acknowledgment.
func (p peerLog) requiredEnd(term uint64) logPosition {
	if p.Term >= term && p.Committed.before(p.Last) {
		return p.Last
	}
	return p.Committed
}

// commit advances Committed to Last if the commit index covers it.
func (p *peerLog) commit(commit uint64) {
	if p.Last.Index <= commit && p.Committed.before(p.Last) {
		p.Committed = p.Last
	}
}

// peerLogTable holds the known log positions of the members.
type peerLogTable struct {
	mu    sync.Mutex // guards the fields below; held only briefly
	nodes map[string]peerLog
	saved map[string]peerLog // as last written to the file; changes to Term and Last alone are not saved
}

// peerLogReport is the response to the pathPeerLogs RPC.
type peerLogReport struct {
	Term  uint64             `json:"term"` // the responder's current term
	Nodes map[string]peerLog `json:"nodes"`

	End     logPosition `json:"end,omitzero"`      // end of its own log, including entries yet to be recovered
	Unknown bool        `json:"unknown,omitempty"` // it has lost its log, so Term and End are only lower bounds
}

const (
	pathPeerLogs = "/v1/witness"
	peerLogsFile = datadir.PeerLogsName // in the data directory; holds a peerLogReport

	maxPeerLogReportBytes = 256 << 10

	peerLogSyncInterval = time.Minute // how often the positions are exchanged and saved
)

// logGuard is the component of a Node that detects rolled-back and diverged logs, and restricts voting accordingly.
type logGuard struct {
	*members
	peerLogs  peerLogTable
	rollback  atomic.Pointer[logRollback] // nil if no rollback was detected
	elections electionGuard

	resync    atomic.Pointer[datadir.Resync] // nil if none is in progress
	soleVoter atomic.Pointer[soleVoter]      // nil except in a resync with two voters

	applied       appliedFile
	diverged      atomic.Bool
	divergedPeers divergedPeers
}

// record notes that a node had the entry last in the given term. commit is the leader's commit index.
func (t *peerLogTable) record(node string, key []byte, term uint64, last logPosition, commit uint64) {
	if len(key) == 0 || last.Index == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.nodes[node]
	if !bytes.Equal(p.Key, key) {
		p = peerLog{Key: key}
	}
	if term < p.Term {
		return
	}
	if term > p.Term {
		p.Term, p.Last = term, last
	}
	p.commit(commit)
	if p.Last.before(last) {
		p.Last = last
		p.commit(commit)
	}
	t.nodes[node] = p
}

// merge adds a peer's report to the table. It skips nodes whose reported key differs from the one returned by
// keyOf.
func (t *peerLogTable) merge(report peerLogReport, keyOf func(node string) []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for node, remote := range report.Nodes { //deterministic: each has its own row
		key := keyOf(node)
		if len(key) == 0 || !bytes.Equal(remote.Key, key) {
			continue
		}
		local := t.nodes[node]
		if !bytes.Equal(local.Key, key) {
			local = peerLog{Key: key}
		}
		if local.Committed.before(remote.Committed) {
			local.Committed = remote.Committed
		}
		if local.Term < remote.Term || local.Term == remote.Term && local.Last.before(remote.Last) {
			local.Term, local.Last = remote.Term, remote.Last
		}
		t.nodes[node] = local
	}
}

// retain deletes the nodes that are not members.
func (t *peerLogTable) retain(isMember func(node string) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.nodes, func(node string, _ peerLog) bool { return !isMember(node) })
}

func (t *peerLogTable) all() map[string]peerLog {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.nodes)
}

// loadPeerLogs reads peerLogsFile. A damaged file is not fatal, because the peers have the same information.
func (n *logGuard) loadPeerLogs() {
	n.peerLogs.nodes = map[string]peerLog{}
	data, err := host.ReadFile(n.host.FS, path.Join(n.opts.Dir, peerLogsFile), maxPeerLogReportBytes)
	var report peerLogReport
	if err == nil {
		err = json.Unmarshal(data, &report)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("cannot read the saved log positions of the other nodes; collecting them again", "file", peerLogsFile, "error", err)
	}
	if report.Nodes != nil {
		n.peerLogs.nodes = report.Nodes
	}
	n.peerLogs.saved = n.peerLogs.all()
}

// savePeerLogs rewrites peerLogsFile if a key or a committed position has changed.
func (n *logGuard) savePeerLogs() error {
	current := n.peerLogs.all()
	same := func(a, b peerLog) bool { return bytes.Equal(a.Key, b.Key) && a.Committed == b.Committed }
	if maps.EqualFunc(current, n.peerLogs.saved, same) {
		return nil
	}
	data, err := json.MarshalIndent(peerLogReport{Nodes: current}, "", "  ")
	if err == nil {
		err = host.WriteFile(n.host.FS, path.Join(n.opts.Dir, peerLogsFile), data)
	}
	if err == nil {
		n.peerLogs.saved = current
	}
	return err
}

// servePeerLogs returns this node's peerLogReport. It is served even during startup, because peers that start at
// the same time wait for it.
func (n *logGuard) servePeerLogs(w http.ResponseWriter, _ *http.Request) {
	term, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	report := peerLogReport{Term: term, Nodes: n.peerLogs.all()}
	report.End, err = n.lastLogPosition()
	report.Unknown = err != nil
	if r := n.resync.Load(); r != nil {
		report.Term, report.End, report.Unknown = max(report.Term, r.Term), report.End.latest(logPosition{r.LastIndex, r.LastTerm}), report.Unknown || r.Unknown
	}
	rpc.Respond(w, report)
}

func (n *logGuard) fetchPeerLogs(ctx context.Context, node string) (report peerLogReport, err error) {
	err = rpc.Call(ctx, n.Client(), http.MethodGet, node, pathPeerLogs, nil, &report, maxPeerLogReportBytes)
	return report, err
}

// memberKey returns the key fingerprint of a member, or nil if the node is not in the view.
func (n *members) memberKey(node string) []byte { return n.view.Load().byName[node].Key }

// recordFollowerLog records what a follower has acknowledged. key is its memberKey from before the request, because
// the follower may since have been replaced by a new node with the same name.
func (n *logGuard) recordFollowerLog(to string, key []byte, args *raft.AppendEntriesRequest) {
	if bytes.Equal(key, n.memberKey(to)) {
		n.peerLogs.record(to, key, args.Term, lastPositionOf(args), args.LeaderCommitIndex)
	}
}

// recordLeaderLog records the leader's position from its request. A leader writes entries to its own log before it
// sends them.
func (n *logGuard) recordLeaderLog(args *raft.AppendEntriesRequest) {
	leader := string(args.ID)
	n.peerLogs.record(leader, n.memberKey(leader), args.Term, lastPositionOf(args), args.LeaderCommitIndex)
}

// lastPositionOf returns the last entry that leader and follower share if the request succeeds.
func lastPositionOf(args *raft.AppendEntriesRequest) logPosition {
	if n := len(args.Entries); n > 0 {
		return logPosition{args.Entries[n-1].Index, args.Entries[n-1].Term}
	}
	return logPosition{args.PrevLogEntry, args.PrevLogTerm}
}
