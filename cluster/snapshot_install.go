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

// A stream is taken in as a whole: its rows take the place of all that are here, at
// once (kv.Store.Replace), and among them is one that says so. After that raft removes
// the log, which ends before what the rows hold, and the leader goes on with the entry
// behind the snapshot. A crash may come anywhere; the next start goes on there:
//
//	found at a start                            done
//	ID.rows without ID.install                  it is a part: removed
//	ID.install, the rows are others             they are taken in; if that fails, all is as before: the leader sends it again
//	ID.install, the rows are those              ID.json is written
//	a log that begins at or before the index    it is of before the stream: removed
//	no log, or one that ends before the rows    it is what came since: raft brings the rest, and the rows skip what they hold

// installSnapshot exchanges all rows for those of a stream. After an error they are as before.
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

// commitInstall makes the promise of a stream that was taken in, and removes the stream.
func (n *Node) commitInstall(meta *raft.SnapshotMeta) error {
	err := n.diskRetrier.Retry("snapshot metadata", func() error { return n.snaps.SaveMeta(meta) })
	return errors.Join(err, n.snaps.DiscardStreams())
}

// Restore implements raft.FSM: the rows of the stream that was received last. raft closes
// it.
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

// reload makes all that is known of the rows in memory what it is after an exchange.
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

// finishInstall goes on where a crash has ended the taking in of a stream.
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

// resumeInstall takes in a stream that was received before the crash. Where that is not
// possible the node goes on with the rows and the log that it had.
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

// dropOldLog removes a log of before the stream that the rows were taken from.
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
