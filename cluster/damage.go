package cluster

import (
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/hashicorp/raft"
)

// This file drops damaged records that mail does not depend on (machine.Expendable), when
// a command, a backup, a reader or a compaction finds them.

const (
	maxDamageReports = 16                 // that wait for damageLoop; further ones are found again
	maxDamagedFiles  = 1000               // whose outcome is remembered
	maxDropRetries   = 100                // of one operation
	dropWarningLife  = 7 * 24 * time.Hour // of the warning in the status
	logCheckLife     = time.Minute        // of a result of oldEntriesDamaged
)

// dropper is a node's state for dropping damaged records.
type dropper struct {
	reports  chan *kv.Damage
	logCheck atomic.Pointer[logCheck]

	mu      sync.Mutex // guards the rest
	dropped datadir.Dropped
	files   map[string]bool // damaged files that were examined; true if all their damage was dropped
}

// stateDamaged receives the read errors of the state store. It does not block.
func (n *Node) stateDamaged(d *kv.Damage) {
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
				n.damaged(d)
			}
		}
	}
}

// dropDamage drops the expendable records that caused a read error. It reports whether that was all
// the damage, so that the read is worth repeating. The caller must not hold the n.turn lock.
func (n *Node) dropDamage(readErr error) bool {
	d, ok := errors.AsType[*kv.Damage](readErr)
	if !ok || d.Part != "" {
		return false
	}
	if d.Key != nil && !machine.IsExpendable(d.Key) {
		return false
	}
	select {
	case n.turn <- struct{}{}:
		defer func() { <-n.turn }()
	case <-n.failing:
		return false
	}
	gaps, err := n.db.Locate(d)
	all := true
	for i := 0; err == nil && i < len(gaps); i++ {
		if e, ok := machine.ExpendableIn(gaps[i].Range); ok && (e.Isolated || !n.hasPeers()) {
			err = n.dropRecords(e, d)
		} else {
			all = false
		}
	}
	if err != nil {
		n.log.Warn("damaged records could not be dropped", "damage", d, "error", err)
		return false
	}
	n.dropper.mu.Lock()
	defer n.dropper.mu.Unlock()
	if d.Key != nil { // without gaps, another reader's report came first
		return all
	}
	if len(gaps) == 0 {
		all = n.dropper.files[d.File]
	}
	if len(n.dropper.files) >= maxDamagedFiles {
		clear(n.dropper.files)
	}
	n.dropper.files[d.File] = all
	return all
}

// hasPeers reports whether other nodes may hold a copy of the state.
func (n *Node) hasPeers() bool { return n.link != nil && len(n.book.Load().members) != 1 }

// dropRecords drops a range of records. It records that first, so that a crash cannot hide it.
func (n *Node) dropRecords(e machine.Expendable, cause *kv.Damage) error {
	dropped := n.droppedSoFar()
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
		case n.fsm.due <- struct{}{}: // see replicatedLog
		default:
		}
	}
	return nil
}

func (n *Node) droppedSoFar() datadir.Dropped {
	n.dropper.mu.Lock()
	defer n.dropper.mu.Unlock()
	return n.dropper.dropped
}

// dropWarning is the status warning about recently dropped records, or empty.
func (n *Node) dropWarning() string {
	d := n.droppedSoFar()
	if d.Count == 0 || mail.At(n.opts.Wall()).Sub(d.Last) > dropWarningLife {
		return ""
	}
	return d.String() + "; no mail is affected, but check the disk and its kernel log"
}

// applyDroppingDamage applies entries, and starts over if they have met damage that could be dropped.
func (f *fsm) applyDroppingDamage(logs []*raft.Log) ([]machine.Applied, []spool.Effect, error) {
	n, before := f.node, f.machine.Applied()
	for retries := 0; ; retries++ {
		done, effects, err := f.apply(logs)
		if err == nil || retries == maxDropRetries || !n.dropDamage(err) {
			return done, effects, err
		}
		if err := errors.Join(f.machine.Reload(n.db), n.flow.load(n.db, f.machine.Now())); err != nil {
			return nil, nil, err
		}
		if f.machine.Applied() != before { // a Compare committed the first entries, and their replies are lost
			return nil, nil, errors.New("damaged records were dropped in the middle of a batch; nothing is lost: start the node again")
		}
	}
}

// replicatedLog is the log as Raft reads it. It hides the first entry if a replay of the log would not
// lead to this node's state, so that an empty follower receives a snapshot instead. That is so after
// the node has dropped records that commands read, and if an old entry is damaged: single entries are
// read without a checksum, so the follower would store the damage as valid data.
type replicatedLog struct {
	*raftlog.Log
	node *Node
}

// GetLog implements raft.LogStore.
func (l replicatedLog) GetLog(index uint64, into *raft.Log) error {
	if err := l.Log.GetLog(index, into); err != nil || index != 1 {
		return err
	}
	n := l.node
	if metas, err := n.snaps.List(); err == nil && len(metas) > 0 && (n.droppedSoFar().ReplayDiffers || n.oldEntriesDamaged(metas[0].Index)) {
		return raft.ErrLogNotFound
	}
	return nil
}

// logCheck is a result of oldEntriesDamaged.
type logCheck struct {
	at      time.Time
	damaged bool
}

// oldEntriesDamaged reads the whole log, and reports whether an entry up to covered has a wrong checksum.
// A start does not check these entries.
func (n *Node) oldEntriesDamaged(covered uint64) bool {
	if last := n.dropper.logCheck.Load(); last != nil && time.Since(last.at) < logCheckLife {
		return last.damaged
	}
	log, err := raftlog.Check(n.host.FS, n.dataKeys, path.Join(n.opts.Dir, datadir.LogDir), 0, false)
	if err != nil {
		return false
	}
	_, damage := log.Problems(covered) // the other problems may be writes in progress
	if len(damage) > 0 {
		n.log.Error("old log entries are damaged, so new followers receive a snapshot; check the disk", "error", damage[0])
	}
	n.dropper.logCheck.Store(&logCheck{time.Now(), len(damage) > 0})
	return len(damage) > 0
}
