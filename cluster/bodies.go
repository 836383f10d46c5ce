package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"

	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// Bodies stand in the log, and rows say where (spool/body/chunk.go). So more of the log is
// kept than a restart needs, Options.LogBytes of it: mail that leaves before so much
// came after it is never written a second time. When a segment of the log goes and most
// of the mail in it still waits, its file is kept (cluster/bodystore). Otherwise what is still
// needed is brought home into the rows first, and flushed.
//
// A segment is cut when it is full, a snapshot covers it, and the others alone are
// LogBytes. Where the disk is short of room, only the newest is kept, and what no
// snapshot covers. See doc/design/storage.md.

type bodies struct {
	*store
	chunks          *bodystore.Log      // as they stand in the log
	retained        *bodystore.Retained // files that were kept of it
	streams         streamTracker       // copies that are being made, and keep the log as it is
	truncateEagerly atomic.Bool         // the next cut of the log is to keep as little as it can
	readFailures    failureCounter      // of whoever cuts the log
	reclaimWake     chan struct{}       // 1 deep: Reclaim was called
	rekeyRequests   chan chan error     // see rekeyLog
}

// Spool reads the spool as applied here.
func (n *bodies) Spool() spool.Reader { return spool.Reader{R: n.db, Log: n.chunks} }

const (
	copyOutBatchBytes = 1 << 20 // are brought home in one step
	maxReadFailures   = 10      // tries to read a file of the log from a disk that fails, in as many cuts
	logDiskDivisor    = 8       // LogBytes are at most one part of so many of the disk
)

// truncateToSnapshot cuts what raft would after a snapshot.
func (n *bodies) truncateToSnapshot() error {
	metas, err := n.snaps.List()
	if err != nil {
		return err
	}
	last, err := n.logs.LastIndex()
	if err != nil || last <= trailingLogs {
		return err
	}
	return n.truncateLog(min(snapshots.LastIndex(metas), last-trailingLogs))
}

// truncateLog cuts whole segments off the front of the log, none of it behind an entry.
// It goes in steps: on a disk that is nearly full there may be room to bring one
// part of the log home, but not all of it, before any of it has gone.
func (n *bodies) truncateLog(last uint64) error {
	if n.isLogPinned() {
		return nil
	}
	lowSpace, epoch := n.truncateEagerly.Load() || n.ResourceShortage() != nil, n.streams.currentEpoch()
	return n.truncateSegments(n.truncatableSegments(last), lowSpace, epoch)
}

// truncateSegments cuts segments, which are the first of the log of an epoch.
func (n *bodies) truncateSegments(groups [][]types.SegmentInfo, lowSpace bool, epoch uint64) error {
	for _, group := range groups {
		err := n.preserveBodies(group, lowSpace)
		if n.streams.checkEpoch(epoch) != nil { // all rows were exchanged meanwhile: raft removes this log
			return nil
		}
		if readErr := (*logReadError)(nil); errors.As(err, &readErr) {
			n.log.Error("cannot truncate the Raft log because it holds unreadable mail; retrying several times before the segment is set aside", "error", err)
			return nil
		}
		if err != nil {
			return fmt.Errorf("preserve queued mail before truncating the Raft log: %w", err)
		}
		if err := n.logs.TruncateFront(group[len(group)-1].MaxIndex); err != nil {
			return err
		}
	}
	return nil
}

// truncatableSegments gives the segments that may go, in the parts in which they do.
func (n *bodies) truncatableSegments(last uint64) (groups [][]types.SegmentInfo) {
	sealed, total := n.logs.SealedSegments()
	keep := max(1, int(n.opts.LogBytes/int64(n.opts.SegmentBytes)))
	if n.truncateEagerly.Swap(false) || n.ResourceShortage() != nil {
		keep = 1
	}
	limit := min(len(sealed), max(0, total-keep))
	count := slices.IndexFunc(sealed[:limit], func(s types.SegmentInfo) bool { return s.MaxIndex > last })
	if count < 0 {
		count = limit
	}
	step := max(1, int(min(n.opts.SnapshotBytes/4, raftlog.MaxSegmentBytes)/int64(n.opts.SegmentBytes)))
	return slices.Collect(slices.Chunk(sealed[:count], step))
}

// preserveBodies sees to it, durably, that nobody needs segments in the log any more.
func (n *bodies) preserveBodies(group []types.SegmentInfo, lowSpace bool) error {
	for _, s := range group {
		exhausted := n.readFailures.isExhausted(s.MinIndex)
		retained, err := n.retainSegment(s, lowSpace, exhausted)
		if err == nil && !retained {
			err = n.copyOut(s.MinIndex-1, s.MaxIndex, exhausted)
		}
		if readErr := (*logReadError)(nil); errors.As(err, &readErr) {
			n.readFailures.add(s.MinIndex)
		}
		if err != nil {
			return err
		}
	}
	return n.db.Flush()
}

// logReadError says that the disk did not give a part of the log. It may later, or
// once more it may not: a disk that is far away comes back, a bad sector does not.
type logReadError struct{ err error }

func (e *logReadError) Error() string { return e.err.Error() }
func (e *logReadError) Unwrap() error { return e.err }

// failureCounter counts the cuts that did not happen for one file of the log. When they were
// enough the file goes onto the shelf, whatever is in it: the log does not grow for ever,
// and what can be read one day is still there. Only where files cannot be kept, what
// cannot be read then is given up.
type failureCounter struct {
	segment uint64 // entry of the file
	count   int
}

func (c *failureCounter) add(first uint64) {
	if c.segment != first {
		*c = failureCounter{segment: first}
	}
	c.count++
}

func (c *failureCounter) isExhausted(first uint64) bool {
	return c.segment == first && c.count >= maxReadFailures
}

// copyOut writes what is needed of the entries behind one and up to another into the
// rows; it is durable after the next flush. What is lost stays as it is: whoever wants it
// hears so, and the rest comes home all the same. What the disk does not give now ends it
// with an logReadError, or is given up as lost, too. Commands are applied between two steps.
func (n *bodies) copyOut(after, through uint64, skipUnreadable bool) error {
	return n.copyOutBatches(after, through, skipUnreadable, copyOutBatchBytes)
}

func (n *bodies) copyOutBatches(after, through uint64, skipUnreadable bool, batchBytes int) error {
	lost := int64(0)
	for cursor := uint64(0); ; {
		s, err := n.Spool().Bodies().LogChunks(after, through, cursor, batchBytes)
		if err != nil {
			return err
		}
		if err := n.readChunks(s.Chunks, skipUnreadable); err != nil {
			return err
		}
		for _, c := range s.Chunks {
			if !c.Stale && c.Bytes == nil {
				lost += int64(c.Pos.Len)
			}
		}
		if err := n.writeLocal(func(tx kv.Tx) error { return body.CopyOut(tx, s) }); err != nil {
			return err
		}
		if !s.More {
			return n.verifyCopiedOut(after, through, lost)
		}
		cursor = s.LastIndex
	}
}

// verifyCopiedOut looks again before those entries are thrown away: what was missed would be lost.
func (n *bodies) verifyCopiedOut(after, through uint64, lost int64) error {
	remaining, err := n.Spool().Bodies().BytesInLog(after, through)
	if err == nil && remaining > lost {
		err = &logReadError{fmt.Errorf("%d bytes of mail in entries %d to %d were not copied to the state store; please report this", remaining-lost, after+1, through)}
	}
	return err
}

// readChunks reads chunks from the log. What is not what was written never will be, and
// is given up (damage is told by chunks). What the disk did not give is not, unless
// giveUp says so: once its file is gone nobody can ask again.
func (n *bodies) readChunks(chunks []body.LogChunk, skipUnreadable bool) error {
	for i := range chunks {
		c := &chunks[i]
		if c.Stale {
			continue
		}
		var err error
		c.Bytes, err = n.chunks.Chunk(c.Pos)
		errno := syscall.Errno(0)
		lost := kv.IsDamage(err) && !errors.As(err, &errno) && !errors.Is(err, raftlog.ErrHeader)
		switch {
		case errors.Is(err, wal.ErrClosed):
			return err
		case err != nil && !lost && !skipUnreadable: // also "not there": its file may have been closed under us
			return &logReadError{err}
		}
		n.metrics.copiedOutBytes.Add(float64(len(c.Bytes)))
	}
	return nil
}
