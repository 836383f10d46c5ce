package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/bodies/reclaim"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// Message bodies are stored in the Raft log, and records in the state store point to them (spool/body/chunk.go).
// The node therefore keeps more log than a restart needs, namely Options.LogBytes. A message that is delivered
// before that much log follows it is never written a second time. If most of the mail in a segment is still queued
// at truncation, the file is retained (cluster/bodies/bodystore). Otherwise the live chunks are first copied out to the
// state store and flushed.
//
// A segment is truncated when it is sealed, a snapshot covers it, and the other segments add up to LogBytes. When
// disk space is low, the log keeps only the newest segment and the segments that no snapshot covers. Segments also
// expire (bodies_expiry.go). See doc/design/storage.md.

// bodies is the component of a Node that reads message bodies from the Raft log and preserves them when the log is
// truncated.
type bodies struct {
	*store
	chunks          *bodystore.Log      // reads body chunks from the log
	objects         *objcache.Cache     // reads body chunks from the object store
	retained        *bodystore.Retained // segments retained after truncation
	streams         streamTracker       // open state streams, which pin the log
	pins            bodysync.Pins       // followers that are catching up from a snapshot
	recalls         bodysync.Recalls    // chunks that such followers may lack
	truncateEagerly atomic.Bool         // the next truncation keeps as little as possible
	readFailures    failureCounter      // used only by the goroutine that truncates the log
	reclaimWake     chan struct{}       // capacity 1; signaled by ReclaimSpace
	offloadWake     chan struct{}       // capacity 1; signaled by ReclaimOffloaded
	deletions       reclaim.Tracker     // decides when an idle node reclaims space
	trimRequests    chan trimRequest    // see reclaimIdle
	rekeyRequests   chan chan error     // see rekeyLog
	unusedThrough   uint64              // see checkLogUnused; used only by snapshotLoop or offline
	logDue          dueTimer            // runs while a segment is expired
	eraseDue        dueTimer            // runs while erasing the state store is due

	// segmentLock, with capacity 1, is held while segments are retained, released or removed from the front of the
	// log, and during a snapshot installation. It is acquired before stateLock.
	segmentLock chan struct{}
}

// lockSegments acquires segmentLock.
func (n *bodies) lockSegments() (unlock func()) {
	n.segmentLock <- struct{}{}
	return func() { <-n.segmentLock }
}

// Spool returns a reader for this node's replica of the spool.
func (n *bodies) Spool() spool.Reader {
	return spool.Reader{R: n.db, Log: n.chunks, Remote: n.objects, HostedName: n.hostedName}
}

// ObjectCache returns the cache through which Spool reads the bodies in the object store.
func (n *bodies) ObjectCache() *objcache.Cache { return n.objects }

// hostedName implements spool.HostedName. It ignores read errors, because commands repeat the lookup.
func (n *bodies) hostedName(name mail.Domain) mail.Domain {
	hosted, _ := directory.Reader{R: n.db}.HostedName(name)
	return hosted
}

const (
	copyOutBatchBytes = 1 << 20 // bytes copied to the state store per transaction
	maxReadFailures   = 10      // truncation attempts that an unreadable segment may block
	logDiskDivisor    = 8       // LogBytes is at most the disk size divided by this
)

// truncateToSnapshot truncates the log as Raft would after a snapshot.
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

// truncateLog removes whole segments from the front of the log, but no entry after last. It works in steps, because
// a nearly full disk may have enough space to copy out a few segments, but not all of them before any is deleted.
func (n *bodies) truncateLog(last uint64) error {
	if n.isLogPinned() {
		return nil
	}
	if first, pinned := n.followerPin(); pinned {
		last = min(last, first-1)
	}
	lowSpace, epoch := n.truncateEagerly.Load() || n.ResourceShortage() != nil, n.streams.currentEpoch()
	return n.truncateSegments(n.truncatableSegments(last), lowSpace, epoch)
}

// truncateSegments preserves the bodies in each group of segments and then removes the group. The groups must be
// the front of the log as it was in the given streamTracker epoch.
func (n *bodies) truncateSegments(groups [][]types.SegmentInfo, lowSpace bool, epoch uint64) error {
	defer n.lockSegments()()
	if len(groups) == 0 || n.streams.checkEpoch(epoch) != nil {
		return nil
	}
	// Raft deletes a log that predates an installed snapshot, but only after the epoch has advanced.
	if o, err := datadir.LoadOrigin(n.db); err != nil || o.SupersedesLog(groups[0][0].MinIndex) {
		return err
	}
	// Each flush adds a table that must be compacted. Truncating a retained segment frees no space, so it waits
	// for the flush of a later group.
	var pending uint64 // the last entry that is preserved but not yet truncated
	for _, group := range groups {
		allRetained, err := n.preserveBodies(group, lowSpace)
		if readErr := (*logReadError)(nil); errors.As(err, &readErr) {
			n.log.Error("cannot truncate the Raft log because it holds unreadable mail; retrying several times before the segment is set aside", "error", err)
			break
		}
		if err != nil {
			return fmt.Errorf("preserve queued mail before truncating the Raft log: %w", err)
		}
		if pending = group[len(group)-1].MaxIndex; !allRetained {
			if err := n.flushAndTruncate(pending); err != nil {
				return err
			}
			pending = 0
		}
	}
	if pending == 0 {
		return nil
	}
	return n.flushAndTruncate(pending)
}

// flushAndTruncate makes the work of preserveBodies durable, and then removes the entries up to last from the log.
func (n *bodies) flushAndTruncate(last uint64) error {
	if err := n.db.Flush(); err != nil {
		return fmt.Errorf("preserve queued mail before truncating the Raft log: %w", err)
	}
	return n.logs.TruncateFront(last)
}

// keptSegments returns the number of segments that add up to Options.LogBytes.
func (n *bodies) keptSegments() int { return max(1, int(n.opts.LogBytes/int64(n.opts.SegmentBytes))) }

// truncatableSegments returns the removable segments up to entry last, in one group per truncation step.
func (n *bodies) truncatableSegments(last uint64) (groups [][]types.SegmentInfo) {
	sealed, total := n.logs.SealedSegments()
	keep := n.keptSegments()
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

// preserveBodies retains each segment or copies out its live chunks. The result is durable after the next flush.
func (n *bodies) preserveBodies(group []types.SegmentInfo, lowSpace bool) (allRetained bool, _ error) {
	allRetained = true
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
			return false, err
		}
		allRetained = allRetained && retained
	}
	return allRetained, nil
}

// logReadError is a failure to read part of the log. It may be temporary, as with network storage, or permanent, as
// with a bad sector.
type logReadError struct{ err error }

func (e *logReadError) Error() string { return e.err.Error() }
func (e *logReadError) Unwrap() error { return e.err }

// failureCounter counts the truncations that one unreadable segment has blocked. After maxReadFailures the segment
// is retained regardless of its contents. The log then does not grow forever, and the data is still there if it
// becomes readable. Unreadable chunks are abandoned only if the file cannot be retained.
type failureCounter struct {
	segment uint64 // first index of the segment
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

// copyOut copies the live chunks of the log entries in (after, through] to the state store. They are durable after
// the next flush. It works in batches, between which commands are applied.
//
// A corrupt chunk is skipped. Its record keeps its length and checksum, and reads of it fail until package bodyrepair
// has fetched it from a peer. An I/O error ends the copy with a logReadError, unless skipUnreadable is set, in which
// case the chunk is also treated as lost.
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

// verifyCopiedOut checks that no live chunks, apart from the lost bytes, remain in entries that are about to be
// deleted. A chunk that the copy had missed would be lost.
func (n *bodies) verifyCopiedOut(after, through uint64, lost int64) error {
	remaining, err := n.Spool().Bodies().BytesInLog(after, through)
	if err == nil && remaining > lost {
		err = &logReadError{fmt.Errorf("%d bytes of mail in entries %d to %d were not copied to the state store; please report this", remaining-lost, after+1, through)}
	}
	return err
}

// readChunks reads the data of chunks from the log. A corrupt chunk is skipped, because a retry cannot help;
// n.chunks reports the damage. An I/O error is returned unless skipUnreadable is set, because the read cannot be
// retried once the segment is deleted.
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
		case err != nil && !lost && !skipUnreadable: // includes "not found": the file may have been closed concurrently
			return &logReadError{err}
		}
		n.metrics.copiedOutBytes.Add(float64(len(c.Bytes)))
	}
	return nil
}
