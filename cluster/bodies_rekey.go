package cluster

import (
	"errors"
	"path"
	"slices"
	"time"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"

	"github.com/hashicorp/raft-wal/types"
)

// Log segments are never rewritten. After a data key rotation, segments with an older key are removed in the usual
// way: they are truncated from the log and released from retention, and their queued mail is copied out to the
// state store.

// rekeyGrace is how long a sealed segment with an old key stays in the log of a cluster node. After that, a
// follower that lacks one of its entries needs a snapshot.
const rekeyGrace = time.Minute

// logBytesByKey returns the size of the log and the retained segments, by data key number.
func (n *bodies) logBytesByKey() map[uint32]int64 {
	bytes := n.logs.BytesByKey() // read first, because a segment is retained before it leaves the log
	for _, f := range n.retained.All() {
		bytes[f.DataKey] += f.Bytes
	}
	return bytes
}

// rekeyLog runs one step of removing the log segments and retained segments that have an old data key, and waits
// for it. The step may do nothing if there is no leader or a backup is running. It returns an error if disk space
// is low.
func (n *bodies) rekeyLog() error {
	done := make(chan error, 1)
	select {
	case n.rekeyRequests <- done:
		return errors.Join(<-done, n.Failed())
	case <-n.stop:
		return errStopping
	}
}

// rekeyStep performs the step that rekeyLog requests. It runs in snapshotLoop, which drives log truncation.
func (n *Node) rekeyStep() (spaceErr error) {
	if spaceErr = n.ResourceShortage(); spaceErr != nil || n.streams.pinsLog() {
		return spaceErr
	}
	current := n.dataKeys.Current()
	hasOldKey := func(s types.SegmentInfo) bool {
		key, ok := n.logs.SegmentKey(s)
		return ok && key != current
	}
	if tail, ok := n.logs.Tail(); ok && hasOldKey(tail) {
		n.appendNoop() // this entry seals the segment
	}
	epoch := n.streams.currentEpoch()
	sealed, _ := n.logs.SealedSegments()
	for len(sealed) > 0 && (!hasOldKey(sealed[len(sealed)-1]) || n.link != nil && age(sealed[len(sealed)-1].SealTime) < rekeyGrace) {
		sealed = sealed[:len(sealed)-1]
	}
	if len(sealed) > 0 {
		mustWait := func(next types.SegmentInfo) bool {
			spaceErr = n.checkFreeSpace("a Raft log segment", int64(next.IndexStart))
			first, pinned := n.followerPin()
			return spaceErr != nil || n.streams.pinsLog() || pinned && next.MaxIndex >= first
		}
		if mustWait(sealed[0]) {
			return spaceErr
		}
		if last, err := n.logs.LastIndex(); err == nil && last <= sealed[len(sealed)-1].MaxIndex {
			n.appendNoop() // the log must not be empty after truncation
		}
		n.truncateEarly(sealed, epoch, mustWait)
		return spaceErr
	}
	retained := n.retained.All()
	retained = slices.DeleteFunc(retained, func(f bodystore.Segment) bool { return f.DataKey == current })
	for _, f := range retained { // release one segment; an unreadable one does not block the others
		if err := n.checkFreeSpace(f.Name(), f.Bytes); err != nil {
			spaceErr = err
		} else if !n.handlePruneResult(f, epoch, n.releaseSegment(f)) || !n.retained.Has(f.MinIndex) {
			return nil
		}
	}
	return spaceErr
}

// checkFreeSpace returns an error if the state store lacks the space for the mail in a segment. Without this check
// the copy would wait for free space, and so block the log truncation that frees it.
func (n *bodies) checkFreeSpace(name string, bytes int64) error {
	if err := n.ResourceShortage(); err != nil {
		return err
	}
	return atrest.CheckFreeSpace(n.host.FS, path.Join(n.opts.Dir, datadir.StateDir), name, bytes)
}
