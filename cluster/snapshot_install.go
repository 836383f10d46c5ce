package cluster

import (
	"errors"
	"fmt"
	"io"
	"path"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/dump"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A snapshot stream is installed atomically: its records replace the whole state (kv.Store.Replace), together with
// a datadir.Origin record that names the snapshot. Raft then deletes the log, which ends before the new state, and
// the leader continues with the entry after the snapshot. After a crash at any point, the next start recovers as
// follows:
//
//	Found at startup                            Action
//	ID.rows without ID.install                  delete the incomplete stream
//	ID.install, state not yet replaced          install it; on failure keep the old state, and the leader resends
//	ID.install, state already replaced          write ID.json
//	log starts at or before the snapshot index  delete the log, which predates the snapshot
//	log is empty or ends before the state       keep it; Raft sends the rest, and applied entries are skipped

// installSnapshot replaces the whole state with the records of a stream. After an error the state is unchanged.
func (n *Node) installSnapshot(meta *raft.SnapshotMeta, r io.Reader) error {
	in, err := dump.Open(r)
	if err != nil {
		return err
	}
	if in.Header.Applied < meta.Index {
		return dump.DamageErrorf("it ends at entry %d, but should include entry %d", in.Header.Applied, meta.Index)
	}
	if err := n.requireProtocol(in.Header.Protocol()); err != nil {
		return err
	}
	o := datadir.Origin{ID: meta.ID, Index: meta.Index, Term: meta.Term, Applied: in.Header.Applied}
	err = n.db.Replace(n.snaps.TablesDir(), func(put func(key, value []byte) error) error {
		return in.Import(datadir.LocalRecords(o), n.checkHistory(meta, put))
	})
	if err != nil {
		return err
	}
	if in.LostChunks > 0 {
		n.log.Error("the snapshot lacks message bodies that the sending node could not read", "node", in.Header.Node, "chunks", in.LostChunks)
	}
	n.log.Info("installed a snapshot from another node", "node", in.Header.Node, "entry", in.Header.Applied, "rows", in.Records)
	return nil
}

// commitInstall saves the metadata of an installed snapshot and deletes its stream file.
func (n *Node) commitInstall(meta *raft.SnapshotMeta) error {
	err := n.diskRetrier.Retry("snapshot metadata", func() error { return n.snaps.SaveMeta(meta) })
	return errors.Join(err, n.snaps.DiscardStreams())
}

// Restore implements raft.FSM. It installs the most recently received snapshot. Raft closes r.
func (f *fsm) Restore(r io.ReadCloser) error {
	n := f.node
	if err := n.Failed(); err != nil {
		return err
	}
	metas, err := n.snaps.PendingInstalls()
	if err == nil && len(metas) != 1 {
		err = fmt.Errorf("found %d received snapshots in %s, expected one", len(metas), path.Join(n.opts.Dir, datadir.SnapshotDir))
	}
	if err != nil {
		return err
	}
	n.stateLock <- struct{}{}
	defer func() { <-n.stateLock }()
	defer n.streams.beginReplace()()
	if err := n.installSnapshot(metas[0], r); err != nil {
		n.log.Error("cannot install the snapshot; the leader will send it again", "error", err)
		return errors.Join(err, n.snaps.DiscardStreams())
	}
	if err := f.reload(metas[0]); err != nil {
		n.fail(fmt.Errorf("install snapshot: %w", err))
		return err
	}
	return nil
}

// reload refreshes all in-memory state after a snapshot has replaced the state store, and completes the
// installation.
func (f *fsm) reload(meta *raft.SnapshotMeta) error {
	n := f.node
	m := f.machine
	if err := m.Reload(n.db); err != nil {
		return err
	}
	n.publishState(m)
	if err := n.trafficCounter.Load(n.db, m.Now()); err != nil {
		return err
	}
	f.bytesSinceSnapshot = 0
	n.published.directoryVersion.Store(m.DirectoryVersion())
	n.published.membersVersion.Store(m.MembersVersion())
	n.onMembersChanged(m.Applied())
	n.outbox.failAll()
	n.clock.AdvanceTo(m.Now())
	n.metrics.applied.Set(float64(m.Applied()))
	if err := errors.Join(n.diskRetrier.Retry("cleanup of retained segments", n.retained.Clear), n.logs.MarkSuperseded(meta.Index, meta.Term)); err != nil {
		return err
	}
	n.updateRetainedMetric()
	return n.commitInstall(meta)
}

// finishInstall completes or discards a snapshot installation that a crash has interrupted.
func (n *Node) finishInstall() error {
	metas, err := n.snaps.PendingInstalls()
	if err != nil {
		return err
	}
	o, err := datadir.LoadOrigin(n.db)
	if err != nil {
		return err
	}
	if len(metas) == 0 {
		err = n.snaps.DiscardStreams()
	} else if meta := metas[0]; o.ID == meta.ID || n.resumeInstall(meta) {
		err = n.commitInstall(meta)
	} else if err = n.Failed(); err == nil {
		err = n.snaps.DiscardStreams()
	}
	if err == nil {
		err = n.snaps.RemoveTables()
	}
	if err != nil {
		return fmt.Errorf("finish installing snapshot: %w", err)
	}
	return n.dropOldLog()
}

// resumeInstall installs a snapshot that was received before a crash, and reports whether it succeeded. If not, the
// node continues with its old state and log.
func (n *Node) resumeInstall(meta *raft.SnapshotMeta) bool {
	f, err := n.snaps.OpenStream(meta.ID)
	if err == nil {
		err = errors.Join(n.installSnapshot(meta, f), f.Close())
	}
	if err != nil {
		n.log.Warn("cannot install a previously received snapshot; the leader will send it again", "error", err)
	}
	return err == nil
}

// dropOldLog deletes the log if it predates the snapshot from which the state was installed.
func (n *Node) dropOldLog() error {
	o, err := datadir.LoadOrigin(n.db)
	if err != nil {
		return err
	}
	ends, err := n.logs.Bounds()
	if err != nil || !o.SupersedesLog(ends.First) {
		return err
	}
	return n.logs.DeleteRange(ends.First, ends.Last)
}

// acceptSnapshot returns an error if this node must not install a snapshot that ends at
// index. Snapshots that the node already has never get here; see catchUpTransport.
func (n *Node) acceptSnapshot(index uint64) error {
	if err := n.Failed(); err != nil {
		return err
	}
	metas, err := n.snaps.List()
	if newest := snapshots.LastIndex(metas); err == nil && index < newest {
		return mail.Fail(mail.Conflict, fmt.Sprintf("the leader's snapshot ends at entry %d, before this node's snapshot at entry %d, and does not match it", index, newest))
	}
	return err
}
