package cluster

import (
	"errors"
	"fmt"
	"path"
	"time"

	"bsmtpd/cluster/bodies/bodyrepair"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// This file retains and releases log segments.

const (
	pruneInterval     = time.Minute      // between checks of a batch of retained segments
	pruneBatchDivisor = 16               // a batch is the number of retained segments divided by this
	minPruneBatch     = 8                // segments added to every batch
	maxPruneTime      = 20 * time.Second // after which a batch ends, so that snapshots and backups do not wait
)

// openBodies opens the retained segments and the reader of log-resident chunks. A node with peers starts even if
// segments are missing, and fetches their mail.
func (n *bodies) openBodies() (err error) {
	n.retained, err = bodystore.OpenRetained(n.host.FS, n.dataKeys, path.Join(n.opts.Dir, datadir.RetainedDir), n.db)
	if missing, ok := errors.AsType[*bodystore.MissingError](err); ok && n.canRepair() {
		for _, f := range missing.Segments {
			n.reportDamage(&kv.DamageError{Part: "retained segment " + f.Name(), Entry: f.MinIndex, Err: errors.New("the file is missing or truncated")})
		}
	} else if err != nil {
		return err
	}
	n.chunks = bodystore.New(n.logs.WAL, n.retained, n.reportDamage)
	n.chunks.ReadPart = n.logs.ReadPart
	n.chunks.OnLost = func(index uint64) { n.bodyRepair.Report(bodyrepair.Report{Entry: index}) }
	return nil
}

// segmentOf returns the first and last entry of the segment that holds an entry, in the log or retained.
func (n *bodies) segmentOf(index uint64) (first, last uint64, ok bool) {
	tail, hasTail := n.logs.Tail() // a segment moves from the tail to the sealed ones, and from there to the retained
	if end, err := n.logs.LastIndex(); err == nil && hasTail && tail.MinIndex <= index && index <= end {
		return tail.MinIndex, end, true
	}
	sealed, _ := n.logs.SealedSegments()
	for _, s := range sealed {
		if s.MinIndex <= index && index <= s.MaxIndex {
			return s.MinIndex, s.MaxIndex, true
		}
	}
	f, ok := n.retained.Find(index)
	return f.MinIndex, f.MaxIndex, ok
}

// retainSegment retains a segment that is about to be truncated, if enough of it is live or force is set. The
// record of the retained segment is durable after the next flush.
func (n *bodies) retainSegment(s types.SegmentInfo, lowSpace, force bool) (retained bool, err error) {
	if n.retained.Has(s.MinIndex) { // the node crashed between retention and truncation
		return true, nil
	}
	if !force && n.isExpired(s.CreateTime) {
		return false, nil
	}
	f, err := n.describeSegment(s)
	if err != nil {
		return false, err
	}
	if liveBytes, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex); err != nil || liveBytes < f.MinLiveBytes(lowSpace) && !force {
		return false, err
	}
	if linked, err := n.linkSegment(f); !linked {
		return false, err
	}
	err = n.writeLocal(func(tx kv.Tx) error {
		n.retained.Add(f)
		return tx.Set(f.Key(), kv.Encode(f))
	})
	n.updateRetainedMetric()
	return err == nil, err
}

// describeSegment returns the record that a sealed log segment would have as a retained segment.
func (n *bodies) describeSegment(s types.SegmentInfo) (bodystore.Segment, error) {
	info, err := n.host.FS.Stat(path.Join(n.opts.Dir, datadir.LogDir, segment.FileName(s)))
	if err != nil {
		return bodystore.Segment{}, err
	}
	key, _ := n.logs.SegmentKey(s)
	return bodystore.NewSegment(s, info.Size(), key), nil
}

// linkSegment durably links a log segment into the directory of the retained segments. If it returns false without
// an error, the caller must copy out the segment's mail.
func (n *bodies) linkSegment(f bodystore.Segment) (linked bool, err error) {
	if err := n.retained.Link(path.Join(n.opts.Dir, datadir.LogDir), f); err != nil { // no space for the directory entry, or no support for hard links
		n.log.Warn("cannot retain a Raft log segment; copying its mail to the state store instead", "error", err)
		return false, nil
	}
	err = n.diskRetrier.Retry("a retained segment", func() error { return host.SyncDir(n.host.FS, n.retained.Dir) })
	return err == nil, err
}

func (n *bodies) updateRetainedMetric() {
	_, bytes := n.retained.Size()
	n.metrics.retainedBytes.Set(float64(bytes))
}

// pruneRetained checks a batch of retained segments, or all of them if lowSpace is set, and releases the ones that
// are expired or have too little live data. Unless lowSpace is set, it does nothing while a stream pins the log,
// because a backup includes the bodies of messages that are delivered while it runs.
func (n *bodies) pruneRetained(lowSpace bool) {
	if !lowSpace && n.streams.pinsLog() {
		return
	}
	epoch := n.streams.currentEpoch()
	files, _ := n.retained.Size()
	count := files/pruneBatchDivisor + minPruneBatch
	if lowSpace {
		count = files
	}
	var deferred []bodystore.Segment // released last: copying out needs the space that empty segments free
	start := time.Now()
	for _, f := range n.retained.NextBatch(count) {
		if !lowSpace && time.Since(start) > maxPruneTime {
			return
		}
		liveBytes, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex)
		isExpired := n.isRetainedExpired(f) && n.canCopyOut(f.MinIndex, f.MaxIndex)
		switch {
		case err != nil:
		case liveBytes >= f.MinLiveBytes(lowSpace) && !isExpired:
			continue
		case liveBytes > 0 && lowSpace:
			deferred = append(deferred, f)
			continue
		default:
			err = n.releaseSegment(f)
		}
		if !n.handlePruneResult(f, epoch, err) {
			return
		}
	}
	for _, f := range deferred {
		if !n.handlePruneResult(f, epoch, n.releaseSegment(f)) {
			return
		}
	}
}

// handlePruneResult handles the error from pruning a retained segment, and reports whether to continue with other
// segments. The segment is kept if its mail or the records that refer to it are unreadable.
func (n *bodies) handlePruneResult(f bodystore.Segment, epoch uint64, err error) (proceed bool) {
	readErr := (*logReadError)(nil)
	switch {
	case n.streams.checkEpoch(epoch) != nil: // a snapshot has replaced the state, and with it the list of segments
		return false
	case errors.As(err, &readErr), kv.IsDamage(err):
		n.log.Error("cannot read a retained segment; keeping it and retrying later", "file", f.Name(), "error", err)
	case errors.Is(err, wal.ErrClosed):
		return false
	case err != nil:
		n.fail(fmt.Errorf("copy the mail in %s to the state store: %w", path.Join(n.retained.Dir, f.Name()), err))
	}
	return n.Failed() == nil && n.ctx.Err() == nil
}

// releaseSegment copies out the live chunks of a retained segment and deletes the file.
func (n *bodies) releaseSegment(f bodystore.Segment) error {
	defer n.lockSegments()()
	if !n.retained.Has(f.MinIndex) { // a snapshot installation has dropped it
		return nil
	}
	if err := n.copyOut(f.MinIndex-1, f.MaxIndex, false); err != nil {
		return err
	}
	if err := n.writeLocal(func(tx kv.Tx) error { return tx.Delete(f.Key()) }); err != nil {
		return err
	}
	if err := n.db.Flush(); err != nil { // also flushes the chunks that were copied out above
		return err
	}
	err := n.retained.Remove(f)
	n.updateRetainedMetric()
	return err
}
