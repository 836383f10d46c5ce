package cluster

import (
	"fmt"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/bodies/reclaim"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
)

// fsm applies Raft log entries to the state machine. Raft calls its methods from one goroutine; only
// flushSnapshot.Persist runs in another.
type fsm struct {
	node    *Node
	machine *machine.Machine

	bytesSinceSnapshot int64         // log bytes applied since the last snapshot request
	snapshotDue        chan struct{} // capacity 1; requests a snapshot from snapshotLoop
}

func newFSM(n *Node, m *machine.Machine) *fsm {
	n.publishState(m)
	return &fsm{node: n, machine: m, snapshotDue: make(chan struct{}, 1)}
}

var (
	_ raft.FSM         = (*fsm)(nil)
	_ raft.BatchingFSM = (*fsm)(nil)
)

// Apply implements raft.FSM.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. It applies the entries and stores the last index in one atomic
// transaction, except that a Compare command (compare.go) ends the transaction and starts another. After a failure
// it applies nothing more, so the state always reflects a prefix of the log.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	if f.node.Failed() != nil {
		return out
	}
	f.node.applying.Start()
	last := logs[len(logs)-1]
	f.node.logGuard.applied.advance(logPosition{last.Index, last.Term})
	results, effects, err := f.applyDroppingDamage(logs)
	f.node.applying.Stop()
	if err != nil {
		f.node.fail(fmt.Errorf("apply: %w", err))
		return out
	}
	f.node.publishState(f.machine)
	for i := range results { // the changes are readable, so the proposers can be woken
		f.node.outbox.onApplied(logs[i].Term, &results[i])
	}
	f.logDamage(effects)
	if len(effects) > 0 && f.node.opts.OnEffects != nil {
		f.node.opts.OnEffects(effects)
	}
	if f.bytesSinceSnapshot >= f.node.opts.SnapshotBytes {
		f.bytesSinceSnapshot = 0
		select {
		case f.snapshotDue <- struct{}{}:
		default:
		}
	}
	return out
}

// logDamage logs the effects that report undecodable records.
func (f *fsm) logDamage(effects []spool.Effect) {
	for _, e := range effects {
		if e.Kind == spool.EffectDamaged {
			f.node.metrics.damaged.Inc()
			f.node.log.Error("a damaged record was set aside or skipped; other records are unaffected; run \"bsmtpd spool verify\" for details", "queue", e.Queue, "error", e.Text)
		}
	}
}

func (f *fsm) apply(logs []*raft.Log) ([]machine.ApplyResult, []spool.Effect, error) {
	size, logBytes := 0, 0
	for _, l := range logs {
		logBytes += len(l.Data)
		size += min(len(l.Data), 4<<10) + len(l.Data)/8 // estimated size of the records; bodies stay in the log
	}
	f.node.stateLock <- struct{}{}
	defer func() { <-f.node.stateLock }()
	last := logs[len(logs)-1]
	if err := prefetch.BeforeApply(f.node.db, machine.Position{Index: last.Index, Term: last.Term}); err != nil {
		return nil, nil, err
	}
	tx := f.node.db.BeginSized(size)
	first, _ := f.node.logs.FirstIndex() // fails only when the node is closing
	observed := &reclaim.Tx{Tx: tx, FirstIndex: first}
	results := make([]machine.ApplyResult, len(logs))
	var effects []spool.Effect
	for i, l := range logs {
		f.bytesSinceSnapshot += int64(len(l.Data))
		if l.Type != raft.LogCommand {
			if err := f.machine.Skip(tx, l.Index); err != nil {
				return nil, nil, err
			}
			continue
		}
		if l.Index <= f.machine.Applied() && machine.FindDowngrade(l.Index, l.Data) != nil {
			f.bytesSinceSnapshot += f.node.opts.SnapshotBytes // followers need a snapshot instead; see replicatedLog
		}
		var err error
		if results[i], err = f.machine.Apply(observed, machine.Position{Index: l.Index, Term: l.Term}, l.Data); err != nil {
			return nil, nil, err
		}
		if err := f.node.requireProtocol(f.machine.Protocol()); err != nil {
			return nil, nil, err
		}
		if len(l.Data) > body.MinLogChunkBytes { // a smaller entry has no log-resident chunk
			f.node.chunks.Cache(l.Index, l.Data)
		}
		f.node.recalls.Add(l.Index, results[i].Recalled)
		effects = append(effects, results[i].Effects...)
		f.node.trafficCounter.Add(f.machine.Now(), results[i].Flow)
		if results[i].Compare && f.node.link != nil {
			if err := f.commit(tx); err != nil {
				return nil, nil, err
			}
			f.node.comparer.queueComparison(l.Index, f.node.db)
			tx = f.node.db.BeginSized(size)
			observed.Tx = tx
		}
	}
	if err := f.commit(tx); err != nil {
		return nil, nil, err
	}
	f.node.deletions.Add(observed.Work, int64(logBytes))
	f.node.published.directoryVersion.Store(f.machine.DirectoryVersion())
	if f.node.published.membersVersion.Swap(f.machine.MembersVersion()) != f.machine.MembersVersion() || f.node.view.Load().isSuperseded(f.machine.Applied()) {
		f.node.onMembersChanged(f.machine.Applied())
	}
	f.node.clock.AdvanceTo(f.machine.Now())
	f.node.metrics.applied.Set(float64(f.machine.Applied()))
	return results, effects, nil
}

// commit adds the traffic counts to a batch of applied entries, and commits it.
func (f *fsm) commit(tx *kv.Batch) error {
	if err := f.node.trafficCounter.Write(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.node.Failed(); err != nil {
		return nil, err
	}
	return flushSnapshot{f.node}, nil
}

// flushSnapshot is a Raft snapshot that flushes the state store in place instead of copying it.
type flushSnapshot struct{ node *Node }

// Persist implements raft.FSMSnapshot. The flush may include entries applied after Snapshot was called. They are
// skipped when the log is replayed.
func (s flushSnapshot) Persist(sink raft.SnapshotSink) error {
	if err := s.node.db.Flush(); err != nil {
		sink.Cancel()
		return fmt.Errorf("flush the state store: %w", err)
	}
	return sink.Close()
}

// Release implements raft.FSMSnapshot.
func (s flushSnapshot) Release() {}
