package cluster

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/hashicorp/raft"
)

// This file drops damaged records that mail does not depend on (machine.Expendable), when
// a command, a backup, a reader or a compaction finds them.

const (
	maxDamageReports    = 16                 // queued for damageLoop; further damage is reported again by later reads
	maxDamagedFiles     = 1000               // entries in dropper.files
	maxDropRetries      = 100                // retries of one operation after dropping records
	dropWarningLifetime = 7 * 24 * time.Hour // how long the status shows the warning
)

// dropper is a node's state for dropping damaged records.
type dropper struct {
	reports chan *kv.DamageError

	badEntry    atomic.Uint64 // the highest log entry that was found damaged
	noSuccessor atomic.Bool   // this node is damaged and could not give up leadership

	mu      sync.Mutex // guards the fields below
	dropped datadir.DroppedRecords
	files   map[string]bool // damaged files that were examined; true if all their damage was dropped
}

// onStateDamage receives the read errors of the state store. It does not block.
func (n *Node) onStateDamage(d *kv.DamageError) {
	select {
	case n.dropper.reports <- d:
	default:
	}
}

// damageLoop examines the damage that readers and compactions find.
func (n *Node) damageLoop() {
	for {
		select {
		case <-n.stop:
			return
		case d := <-n.dropper.reports:
			n.dropper.mu.Lock()
			dropped, examined := n.dropper.files[d.File]
			n.dropper.mu.Unlock()
			// A compaction finds the same block many times a second.
			if d.Key == nil && examined && !dropped || !n.dropDamage(d) {
				n.reportDamage(d)
			}
		}
	}
}

// dropDamage drops the expendable records that caused a read error. It reports whether that was all the damage, so
// that the read is worth repeating. The caller must not hold stateLock.
func (n *Node) dropDamage(readErr error) bool {
	d, ok := errors.AsType[*kv.DamageError](readErr)
	if !ok || d.Part != "" {
		return false
	}
	if d.Key != nil && !machine.IsExpendable(d.Key) {
		return false
	}
	select {
	case n.stateLock <- struct{}{}:
		defer func() { <-n.stateLock }()
	case <-n.failing:
		return false
	}
	gaps, err := n.db.Locate(d)
	if err == nil && len(gaps) == 0 && n.db.HasDamagedFilter(d.File) {
		n.metrics.badReads.Inc()
		n.log.Error("a Bloom filter of the state store is damaged; no mail is affected, but check the disk", "error", d)
		return true
	}
	allDropped := true
	for i := 0; err == nil && i < len(gaps); i++ {
		if e, ok := machine.ExpendableIn(gaps[i].Range); ok && (e.Isolated || !n.hasPeers()) {
			err = n.dropRecords(e, d)
		} else {
			allDropped = false
		}
	}
	if err != nil {
		n.log.Warn("damaged records could not be dropped", "damage", d, "error", err)
		return false
	}
	n.dropper.mu.Lock()
	defer n.dropper.mu.Unlock()
	if d.Key != nil { // if there are no gaps, an earlier report has already dropped them
		return allDropped
	}
	if len(gaps) == 0 {
		allDropped = n.dropper.files[d.File]
	}
	if len(n.dropper.files) >= maxDamagedFiles {
		clear(n.dropper.files)
	}
	n.dropper.files[d.File] = allDropped
	return allDropped
}

// hasPeers reports whether other nodes may hold a copy of the state.
func (n *Node) hasPeers() bool { return n.link != nil && len(n.view.Load().members) != 1 }

// dropRecords drops a range of records. It records that first, so that a crash cannot hide it.
func (n *Node) dropRecords(e machine.Expendable, cause *kv.DamageError) error {
	dropped := n.droppedRecords()
	dropped.Add(e, mail.At(n.opts.Wall()))
	if err := dropped.Write(n.host, n.opts.Dir); err != nil {
		return err
	}
	n.dropper.mu.Lock()
	n.dropper.dropped = dropped
	n.dropper.mu.Unlock()
	if !e.Isolated { // entries that were applied with these records must not be replayed without them
		if err := n.db.Flush(); err != nil {
			return err
		}
	}
	if err := n.db.Drop(e.Keys); err != nil {
		return err
	}
	n.metrics.badReads.Inc()
	n.metrics.dropped.Inc()
	n.log.Error("damaged records were dropped; no mail is affected, but check the disk", "records", e.Name,
		"from", fmt.Sprintf("%q", e.Keys.From), "to", fmt.Sprintf("%q", e.Keys.To), "error", cause)
	if !e.Isolated {
		select {
		case n.fsm.snapshotDue <- struct{}{}: // see replicatedLog
		default:
		}
	}
	return nil
}

func (n *Node) droppedRecords() datadir.DroppedRecords {
	n.dropper.mu.Lock()
	defer n.dropper.mu.Unlock()
	return n.dropper.dropped
}

// dropWarning is the status warning about recently dropped records, or empty.
func (n *Node) dropWarning() string {
	d := n.droppedRecords()
	if d.Count == 0 || mail.At(n.opts.Wall()).Sub(d.Last) > dropWarningLifetime {
		return ""
	}
	return d.String() + "; no mail is affected, but check the disk and its kernel log"
}

// applyDroppingDamage applies entries. If that fails on damaged records that can be dropped, it drops them and
// retries.
func (f *fsm) applyDroppingDamage(logs []*raft.Log) ([]machine.ApplyResult, []spool.Effect, error) {
	n, before := f.node, f.machine.Applied()
	for retries := 0; ; retries++ {
		results, effects, err := f.apply(logs)
		if err == nil || retries == maxDropRetries || !n.dropDamage(err) {
			return results, effects, err
		}
		if err := errors.Join(f.machine.Reload(n.db), n.trafficCounter.Load(n.db, f.machine.Now())); err != nil {
			return nil, nil, err
		}
		if f.machine.Applied() != before { // a Compare committed the first entries, and their replies are lost
			return nil, nil, errors.New("damaged records were dropped in the middle of a batch; nothing is lost: start the node again")
		}
	}
}

// replicatedLog is the log as Raft reads it. It hides entries so that a follower receives a snapshot instead:
// the first one if the node has dropped records that commands read, because a replay would lead to another
// state, damaged ones if no other node can take over as leader, and a downgrade, which the follower could not apply.
type replicatedLog struct {
	*raftlog.Log
	node *Node
}

// GetLog implements raft.LogStore.
func (l replicatedLog) GetLog(index uint64, into *raft.Log) error {
	n := l.node
	isUnusable := index == 1 && n.droppedRecords().ReplayDiffers || index <= n.dropper.badEntry.Load() && n.dropper.noSuccessor.Load() && n.IsLeader()
	if isUnusable && l.isInSnapshot(index) {
		return raft.ErrLogNotFound
	}
	err := l.Log.GetLog(index, into)
	if err == nil && into.Index != index {
		err = fmt.Errorf("log entry %d has the index %d", index, into.Index)
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		n.verifyEntries(index, index) // reports an entry that does not decode
	}
	isDowngrade := err == nil && into.Type == raft.LogCommand && machine.FindDowngrade(index, into.Data) != nil
	// Raft reads the last entry while it is being created, when IsLeader cannot be called yet.
	if isDowngrade && l.isInSnapshot(index) && n.hasRaft.Load() && n.IsLeader() {
		return raft.ErrLogNotFound
	}
	return err
}

// isInSnapshot reports whether the newest snapshot covers an entry.
func (l replicatedLog) isInSnapshot(index uint64) bool {
	metas, err := l.node.snaps.List()
	return err == nil && index <= snapshots.LastIndex(metas)
}

// AppendEntries implements raft.Transport.
func (t *catchUpTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.node.verifyRequest(args); err != nil {
		return err
	}
	return t.fullTransport.AppendEntries(id, target, args, resp)
}

// AppendEntriesPipeline implements raft.Transport.
func (t *catchUpTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.fullTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return verifyingPipeline{p, t.node}, nil
}

// verifyingPipeline is a pipeline that sends only intact entries.
type verifyingPipeline struct {
	raft.AppendPipeline
	node *Node
}

// AppendEntries implements raft.AppendPipeline.
func (p verifyingPipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.node.verifyRequest(args); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// verifyRequest returns an error unless the entries of an outgoing request are intact. Entries are read from disk
// without a checksum, and the follower would store damage as valid data.
func (n *Node) verifyRequest(args *raft.AppendEntriesRequest) error {
	if err := n.verifyEntries(args.PrevLogEntry+1, args.PrevLogEntry+uint64(len(args.Entries))); err != nil {
		return err
	}
	// A damaged term of the previous entry would make a healthy follower consider itself diverged.
	// At the snapshot's index, Raft takes that term from the snapshot.
	if prev := args.PrevLogEntry; len(args.Entries) > 0 && args.Entries[0].Term != args.PrevLogTerm {
		if metas, _ := n.snaps.List(); prev != snapshots.LastIndex(metas) {
			if err := n.verifyEntries(prev, prev); kv.IsDamage(err) {
				return err
			}
		}
	}
	return nil
}

// verifyEntries returns an error unless the log entries from first to last are intact, and reports damage.
func (n *Node) verifyEntries(first, last uint64) error {
	bad, err := n.logs.Verify(first, last)
	d, ok := errors.AsType[*kv.DamageError](err)
	if !ok || !kv.IsDamage(d.Retry()) { // Raft repeats the request after a transient error
		return err
	}
	if bad > n.progress().applied { // it must not be applied either
		n.fail(d)
		return d
	}
	for old := n.dropper.badEntry.Load(); old < bad && !n.dropper.badEntry.CompareAndSwap(old, bad); {
		old = n.dropper.badEntry.Load()
	}
	if metas, err := n.snaps.List(); err == nil && bad > snapshots.LastIndex(metas) {
		select {
		case n.fsm.snapshotDue <- struct{}{}: // see replicatedLog
		default:
		}
	}
	n.reportDamage(d)
	return d
}
