package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/install"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A snapshot stream is installed atomically (package install): its records replace the state, together with a
// datadir.Origin record that names the snapshot. If the stream refers to bodies that this node holds, the same write
// makes them independent of the log: it adds the records of the segments that were linked into shelf/ just before,
// and copies out the other log-resident chunks. Raft then deletes the log, and the leader continues with the entry
// after the snapshot. After a crash at any point, the next start recovers as follows:
//
//	Found at startup                            Action
//	prefetched chunks                           keep them for the next attempt; see package prefetch
//	ID.rows without ID.install                  delete the incomplete stream
//	ID.install, state not yet replaced          install it; on failure keep the old state, and the leader resends
//	ID.install, state already replaced          write ID.json
//	file in shelf/ without a record             delete it; only the old state or the failed attempt needed it
//	log starts at or before the snapshot index  delete the log, which predates the snapshot
//	log is empty or ends before the state       keep it; Raft sends the rest, and applied entries are skipped

// installSnapshot replaces the state with the records of a stream. After an error the replicated state is unchanged.
// Either way, the caller must then call removeUnusedSegments. It must hold segmentLock and stateLock, unless the node
// is starting.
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
	target := install.Target{
		DB: n.db, ScratchDir: n.snaps.TablesDir(), Log: bodystore.New(n.logs.WAL, n.retained, n.reportDamage), Check: n.checkHistory(meta),
		Local: datadir.LocalRecords(datadir.Origin{ID: meta.ID, Index: meta.Index, Term: meta.Term, Applied: in.Header.Applied}),
	}
	if in.Header.Format == dump.FormatRefs {
		target.Segments, target.Retain = n.retainableSegments(meta.Index), n.retainForInstall
	}
	res, err := target.Install(in)
	if errors.Is(err, install.ErrForeignPrefetch) {
		return errors.Join(err, prefetch.Discard(n.db))
	} else if err != nil {
		return err
	}
	n.retained.Reset(res.Retained)
	n.logGuard.applied.advance(logPosition{meta.Index, meta.Term})
	n.metrics.copiedOutBytes.Add(float64(res.CopiedBytes))
	if res.LostChunks > 0 {
		n.log.Error("the installed snapshot lacks message bodies that could not be read", "node", in.Header.Node, "chunks", res.LostChunks)
	}
	n.log.Info("installed a snapshot from another node", "node", in.Header.Node, "entry", in.Header.Applied, "rows", in.Records, "bodies_kept", mail.Size(res.KeptBytes))
	return nil
}

// retainableSegments returns the segments that may be retained segments after the installation of a snapshot that
// ends at index, oldest first. Such a segment must not overlap the new log, and must hold only committed entries.
// Segments with little live mail are included, because copying it needs disk space; pruneRetained releases them later.
func (n *Node) retainableSegments(index uint64) []bodystore.Segment {
	segments := slices.DeleteFunc(n.retained.All(), func(f bodystore.Segment) bool { return f.MaxIndex > index })
	sealed, _ := n.logs.SealedSegments()
	for _, s := range sealed {
		if s.MaxIndex > min(index, n.logGuard.applied.load().Index) || n.retained.Has(s.MinIndex) {
			continue
		}
		if f, err := n.describeSegment(s); err == nil { // otherwise its mail is copied out
			segments = append(segments, f)
		}
	}
	slices.SortFunc(segments, func(a, b bodystore.Segment) int { return cmp.Compare(a.MinIndex, b.MinIndex) })
	return segments
}

// retainForInstall implements install.Target.Retain.
func (n *Node) retainForInstall(f bodystore.Segment) bool {
	if n.retained.Has(f.MinIndex) {
		return true
	}
	linked, _ := n.linkSegment(f) // after any error, the mail is copied out instead
	return linked
}

// installCopyBytes implements snapshots.Node.CopyBytes. It includes mail that the snapshot no longer has.
func (n *Node) installCopyBytes(index uint64) (int64, error) {
	first, err := n.logs.FirstIndex()
	if err != nil || first == 0 {
		return 0, err
	}
	after, applied := first-1, n.progress().applied
	for _, f := range n.retainableSegments(index) {
		after = max(after, f.MaxIndex)
	}
	if after >= applied {
		return 0, nil
	}
	return n.Spool().Bodies().BytesInLog(after, applied)
}

// removeUnusedSegments deletes the retained files that the state does not refer to. After a fatal error it deletes
// nothing, because it is then unknown which state is on disk.
func (n *Node) removeUnusedSegments() error {
	if err := n.Failed(); err != nil {
		return err
	}
	n.updateRetainedMetric()
	return n.diskRetrier.Retry("cleanup of retained segments", n.retained.RemoveOrphans)
}

// commitInstall saves the metadata of an installed snapshot and deletes its stream file.
func (n *Node) commitInstall(meta *raft.SnapshotMeta) error {
	if err := n.diskRetrier.Retry("snapshot metadata", func() error { return n.snaps.SaveMeta(meta) }); err != nil {
		return err // the install file has the only copy of the metadata, for finishInstall
	}
	return n.snaps.DiscardStreams()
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
	defer n.lockSegments()()
	n.stateLock <- struct{}{}
	defer func() { <-n.stateLock }()
	defer n.streams.beginReplace()()
	if err := n.installSnapshot(metas[0], r); err != nil {
		n.log.Error("cannot install the snapshot; the leader will send it again", "error", err)
		return errors.Join(err, n.snaps.DiscardStreams(), n.removeUnusedSegments())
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
	if err := errors.Join(n.removeUnusedSegments(), n.logs.MarkSuperseded(meta.Index, meta.Term)); err != nil {
		return err
	}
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
		err = errors.Join(n.snaps.RemoveTables(), n.removeUnusedSegments())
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
		defer f.Close() // the file is only read
		err = n.installSnapshot(meta, f)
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
		return mail.Failf(mail.Conflict, "the leader's snapshot ends at entry %d, before this node's snapshot at entry %d, and does not match it", index, newest)
	}
	return err
}
