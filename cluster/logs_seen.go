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
// starts asks them before it votes: see logs_forgotten.go.

// standing is the end of a log as raft compares it: the term counts first.
type standing struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

func (s standing) before(o standing) bool {
	return cmp.Or(cmp.Compare(s.Term, o.Term), cmp.Compare(s.Index, o.Index)) < 0
}

// latest returns the later of two positions.
func (s standing) latest(o standing) standing {
	if s.before(o) {
		return o
	}
	return s
}

// seen is what is known of a node's log.
type seen struct {
	Key  []byte   `json:"key"`  // the fingerprint of the node's key: one that joined anew is another
	In   uint64   `json:"in"`   // the latest term in which it took part
	Kept standing `json:"kept"` // an entry that it had, and that is agreed on: no log ever loses it
	Last standing `json:"last"` // the last that it had in that term; one that nobody agreed on may go
}

// owes is where the log of the node must end, at least. Its last entry counts while its
// term lasts, for the leader counts on it.
func (s seen) owes(term uint64) standing {
	if s.In >= term && s.Kept.before(s.Last) {
		return s.Last
	}
	return s.Kept
}

// keep notes what has been agreed on of Last.
func (s *seen) keep(commit uint64) {
	if s.Last.Index <= commit && s.Kept.before(s.Last) {
		s.Kept = s.Last
	}
}

// witness is what this node knows of the others' logs.
type witness struct {
	mu    sync.Mutex // guards the rest; held for a moment only
	nodes map[string]seen
	saved map[string]seen // as it stands in the file, but for In and Last
}

// testimony is what a node answers who asks for what it knows.
type testimony struct {
	Term  uint64          `json:"term"` // in which it takes part
	Nodes map[string]seen `json:"nodes"`

	End     standing `json:"end,omitzero"`      // of its own log, including what it has yet to get back; zero from older builds
	Unknown bool     `json:"unknown,omitempty"` // it has lost its log, so Term and End are only lower bounds
}

const (
	pathWitness = "/v1/witness"
	witnessName = "witness.json" // a file of the data directory: testimony

	maxTestimony = 256 << 10 // bytes

	witnessEvery = time.Minute // they tell each other, and write it down
)

// memory is what was seen of logs, so that one that has forgotten a part of its own is found
// out.
type memory struct {
	*members
	witness witness
	lapse   atomic.Pointer[lapse] // nil: nobody knows that this node's log was longer
	guard   electionGuard

	resync    atomic.Pointer[datadir.Resync] // nil if none is in progress
	soleVoter atomic.Pointer[soleVoter]      // nil except in a resync with two voters

	applied       appliedFile
	diverged      atomic.Bool
	divergedPeers divergedPeers
}

// note remembers that a node has an entry, as one knows who is with it in a term: the
// leader has agreed on all entries up to commit.
func (w *witness) note(node string, key []byte, term uint64, last standing, commit uint64) {
	if len(key) == 0 || last.Index == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.nodes[node]
	if !bytes.Equal(s.Key, key) {
		s = seen{Key: key}
	}
	if term < s.In {
		return
	}
	if term > s.In {
		s.In, s.Last = term, last
	}
	s.keep(commit)
	if s.Last.before(last) {
		s.Last = last
		s.keep(commit)
	}
	w.nodes[node] = s
}

// learn takes over what another knows, of nodes with these keys.
func (w *witness) learn(t testimony, keyOf func(node string) []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for node, theirs := range t.Nodes { //deterministic: each has its own row
		key := keyOf(node)
		if len(key) == 0 || !bytes.Equal(theirs.Key, key) {
			continue
		}
		ours := w.nodes[node]
		if !bytes.Equal(ours.Key, key) {
			ours = seen{Key: key}
		}
		if ours.Kept.before(theirs.Kept) {
			ours.Kept = theirs.Kept
		}
		if ours.In < theirs.In || ours.In == theirs.In && ours.Last.before(theirs.Last) {
			ours.In, ours.Last = theirs.In, theirs.Last
		}
		w.nodes[node] = ours
	}
}

// retain forgets nodes that are no members.
func (w *witness) retain(member func(node string) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.nodes, func(node string, _ seen) bool { return !member(node) })
}

func (w *witness) all() map[string]seen {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.nodes)
}

// loadWitness reads the file. Others know as well, so one that is damaged stops nobody.
func (n *memory) loadWitness() {
	n.witness.nodes = map[string]seen{}
	text, err := host.ReadFile(n.host.FS, path.Join(n.opts.Dir, witnessName), maxTestimony)
	var t testimony
	if err == nil {
		err = json.Unmarshal(text, &t)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("cannot read the saved log positions of the other nodes; collecting them again", "file", witnessName, "error", err)
	}
	if t.Nodes != nil {
		n.witness.nodes = t.Nodes
	}
	n.witness.saved = n.witness.all()
}

// saveWitness writes the file anew where something new is agreed on.
func (n *memory) saveWitness() error {
	now := n.witness.all()
	same := func(a, b seen) bool { return bytes.Equal(a.Key, b.Key) && a.Kept == b.Kept }
	if maps.EqualFunc(now, n.witness.saved, same) {
		return nil
	}
	text, err := json.MarshalIndent(testimony{Nodes: now}, "", "  ")
	if err == nil {
		err = host.WriteFile(n.host.FS, path.Join(n.opts.Dir, witnessName), text)
	}
	if err == nil {
		n.witness.saved = now
	}
	return err
}

// serveWitness answers also while this node starts: those that start with it wait for
// that.
func (n *memory) serveWitness(w http.ResponseWriter, _ *http.Request) {
	term, err := n.logs.GetUint64([]byte(raftlog.CurrentTermKey))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	t := testimony{Term: term, Nodes: n.witness.all()}
	t.End, err = n.stands()
	t.Unknown = err != nil
	if r := n.resync.Load(); r != nil {
		t.Term, t.End, t.Unknown = max(t.Term, r.Term), t.End.latest(standing{r.LastIndex, r.LastTerm}), t.Unknown || r.Unknown
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(t)
}

func (n *memory) askWitness(ctx context.Context, node string) (t testimony, err error) {
	err = n.ask(ctx, node, pathWitness, nil, &t, maxTestimony)
	return t, err
}

// keyOf is the key by which the rows know a node; nil: they do not, or not yet.
func (n *members) keyOf(node string) []byte { return n.book.Load().by[node].Key }

// sent notes what a follower has acknowledged. key is keyOf before it was asked: it may
// have been removed meanwhile, and another have taken its name.
func (n *memory) sent(to string, key []byte, args *raft.AppendEntriesRequest) {
	if bytes.Equal(key, n.keyOf(to)) {
		n.witness.note(to, key, args.Term, endOf(args), args.LeaderCommitIndex)
	}
}

// heard notes what a leader sends: raft has written that to its own log before.
func (n *memory) heard(args *raft.AppendEntriesRequest) {
	leader := string(args.ID)
	n.witness.note(leader, n.keyOf(leader), args.Term, endOf(args), args.LeaderCommitIndex)
}

// endOf is the last entry that both have after a call that went well.
func endOf(args *raft.AppendEntriesRequest) standing {
	if n := len(args.Entries); n > 0 {
		return standing{args.Entries[n-1].Index, args.Entries[n-1].Term}
	}
	return standing{args.PrevLogEntry, args.PrevLogTerm}
}
