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

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/host"

	"github.com/hashicorp/raft"
)

// A node that comes back with old data has forgotten what it had acknowledged, and does
// not know it: its disk was restored from an earlier time, or lied about fsync. But the
// others know. Whoever sends entries, or gets them, sees which the other one has; all
// keep that in mind, tell each other now and then, and keep it in a file. A node that
// starts asks them before it votes: see rollback.go.

// logPosition is the end of a log as raft compares it: the term counts first.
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

// peerLog is what is known of a node's log.
type peerLog struct {
	Key       []byte      `json:"key"`  // the fingerprint of the node's key: one that joined anew is another
	Term      uint64      `json:"in"`   // the latest term in which it took part
	Committed logPosition `json:"kept"` // an entry that it had, and that is agreed on: no log ever loses it
	Last      logPosition `json:"last"` // the last that it had in that term; one that nobody agreed on may go
}

// requiredEnd is where the log of the node must end, at least. Its last entry counts while its
// term lasts, for the leader counts on it.
func (p peerLog) requiredEnd(term uint64) logPosition {
	if p.Term >= term && p.Committed.before(p.Last) {
		return p.Last
	}
	return p.Committed
}

// commit notes what has been agreed on of Last.
func (p *peerLog) commit(commit uint64) {
	if p.Last.Index <= commit && p.Committed.before(p.Last) {
		p.Committed = p.Last
	}
}

// peerLogTable is what this node knows of the others' logs.
type peerLogTable struct {
	mu    sync.Mutex // guards the rest; held for a moment only
	nodes map[string]peerLog
	saved map[string]peerLog // as it stands in the file, but for In and Last
}

// peerLogReport is what a node answers who asks for what it knows.
type peerLogReport struct {
	Term  uint64             `json:"term"` // in which it takes part
	Nodes map[string]peerLog `json:"nodes"`

	End     logPosition `json:"end,omitzero"`      // of its own log, including what it has yet to get back; zero from older builds
	Unknown bool        `json:"unknown,omitempty"` // it has lost its log, so Term and End are only lower bounds
}

const (
	pathPeerLogs = "/v1/witness"
	peerLogsFile = "witness.json" // a file of the data directory: testimony

	maxPeerLogReportBytes = 256 << 10 // bytes

	peerLogSyncInterval = time.Minute // they tell each other, and write it down
)

// logGuard is what was seen of logs, so that one that has forgotten a part of its own is found
// out.
type logGuard struct {
	*members
	peerLogs  peerLogTable
	rollback  atomic.Pointer[logRollback] // nil: nobody knows that this node's log was longer
	elections electionGuard

	resync    atomic.Pointer[datadir.Resync] // nil if none is in progress
	soleVoter atomic.Pointer[soleVoter]      // nil except in a resync with two voters

	applied       appliedFile
	diverged      atomic.Bool
	divergedPeers divergedPeers
}

// record remembers that a node has an entry, as one knows who is with it in a term: the
// leader has agreed on all entries up to commit.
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

// merge takes over what another knows, of nodes with these keys.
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

// retain forgets nodes that are no members.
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

// loadPeerLogs reads the file. Others know as well, so one that is damaged stops nobody.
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

// savePeerLogs writes the file anew where something new is agreed on.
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

// servePeerLogs answers also while this node starts: those that start with it wait for
// that.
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
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(report)
}

func (n *logGuard) fetchPeerLogs(ctx context.Context, node string) (report peerLogReport, err error) {
	err = n.callPeer(ctx, node, pathPeerLogs, nil, &report, maxPeerLogReportBytes)
	return report, err
}

// memberKey is the key by which the rows know a node; nil: they do not, or not yet.
func (n *members) memberKey(node string) []byte { return n.view.Load().byName[node].Key }

// recordFollowerLog notes what a follower has acknowledged. key is keyOf before it was asked: it may
// have been removed meanwhile, and another have taken its name.
func (n *logGuard) recordFollowerLog(to string, key []byte, args *raft.AppendEntriesRequest) {
	if bytes.Equal(key, n.memberKey(to)) {
		n.peerLogs.record(to, key, args.Term, lastPositionOf(args), args.LeaderCommitIndex)
	}
}

// recordLeaderLog notes what a leader sends: raft has written that to its own log before.
func (n *logGuard) recordLeaderLog(args *raft.AppendEntriesRequest) {
	leader := string(args.ID)
	n.peerLogs.record(leader, n.memberKey(leader), args.Term, lastPositionOf(args), args.LeaderCommitIndex)
}

// lastPositionOf is the last entry that both have after a call that went well.
func lastPositionOf(args *raft.AppendEntriesRequest) logPosition {
	if n := len(args.Entries); n > 0 {
		return logPosition{args.Entries[n-1].Index, args.Entries[n-1].Term}
	}
	return logPosition{args.PrevLogEntry, args.PrevLogTerm}
}
