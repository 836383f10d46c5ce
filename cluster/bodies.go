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
	chunks  *bodystore.Log      // as they stand in the log
	shelf   *bodystore.Retained // files that were kept of it
	streams streams             // copies that are being made, and keep the log as it is
	tight   atomic.Bool         // the next cut of the log is to keep as little as it can
	unread  misses              // of whoever cuts the log
	waste   chan struct{}       // 1 deep: Reclaim was called
	rekey   chan chan error     // see rekeyLog
}

// Spool reads the spool as applied here.
func (n *bodies) Spool() spool.Reader { return spool.Reader{R: n.db, Log: n.chunks} }

const (
	homeBytes = 1 << 20 // are brought home in one step
	maxUnread = 10      // tries to read a file of the log from a disk that fails, in as many cuts
	logPart   = 8       // LogBytes are at most one part of so many of the disk
)

// cutCovered cuts what raft would after a snapshot.
func (n *bodies) cutCovered() error {
	metas, err := n.snaps.List()
	if err != nil {
		return err
	}
	last, err := n.logs.LastIndex()
	if err != nil || last <= trailingLogs {
		return err
	}
	return n.cutLog(min(snapshots.LastIndex(metas), last-trailingLogs))
}

// cutLog cuts whole segments off the front of the log, none of it behind an entry.
// It goes in steps: on a disk that is nearly full there may be room to bring one
// part of the log home, but not all of it, before any of it has gone.
func (n *bodies) cutLog(last uint64) error {
	if n.holds() {
		return nil
	}
	tight, epoch := n.tight.Load() || n.Short() != nil, n.streams.current()
	return n.cutParts(n.cuttable(last), tight, epoch)
}

// cutParts cuts segments, which are the first of the log of an epoch.
func (n *bodies) cutParts(parts [][]types.SegmentInfo, tight bool, epoch uint64) error {
	for _, part := range parts {
		err := n.clear(part, tight)
		if n.streams.lasts(epoch) != nil { // all rows were exchanged meanwhile: raft removes this log
			return nil
		}
		if unread := (*unreadError)(nil); errors.As(err, &unread) {
			n.log.Error("cannot truncate the Raft log because it holds unreadable mail; retrying several times before the segment is set aside", "error", err)
			return nil
		}
		if err != nil {
			return fmt.Errorf("preserve queued mail before truncating the Raft log: %w", err)
		}
		if err := n.logs.TruncateFront(part[len(part)-1].MaxIndex); err != nil {
			return err
		}
	}
	return nil
}

// cuttable gives the segments that may go, in the parts in which they do.
func (n *bodies) cuttable(last uint64) (parts [][]types.SegmentInfo) {
	full, all := n.logs.SealedSegments()
	keep := max(1, int(n.opts.LogBytes/int64(n.opts.SegmentBytes)))
	if n.tight.Swap(false) || n.Short() != nil {
		keep = 1
	}
	most := min(len(full), max(0, all-keep))
	may := slices.IndexFunc(full[:most], func(s types.SegmentInfo) bool { return s.MaxIndex > last })
	if may < 0 {
		may = most
	}
	step := max(1, int(min(n.opts.SnapshotBytes/4, raftlog.MaxSegmentBytes)/int64(n.opts.SegmentBytes)))
	return slices.Collect(slices.Chunk(full[:may], step))
}

// clear sees to it, durably, that nobody needs segments in the log any more.
func (n *bodies) clear(part []types.SegmentInfo, tight bool) error {
	for _, s := range part {
		spent := n.unread.spent(s.MinIndex)
		kept, err := n.shelve(s, tight, spent)
		if err == nil && !kept {
			err = n.bringHome(s.MinIndex-1, s.MaxIndex, spent)
		}
		if unread := (*unreadError)(nil); errors.As(err, &unread) {
			n.unread.again(s.MinIndex)
		}
		if err != nil {
			return err
		}
	}
	return n.db.Flush()
}

// unreadError says that the disk did not give a part of the log. It may later, or
// once more it may not: a disk that is far away comes back, a bad sector does not.
type unreadError struct{ err error }

func (e *unreadError) Error() string { return e.err.Error() }
func (e *unreadError) Unwrap() error { return e.err }

// misses counts the cuts that did not happen for one file of the log. When they were
// enough the file goes onto the shelf, whatever is in it: the log does not grow for ever,
// and what can be read one day is still there. Only where files cannot be kept, what
// cannot be read then is given up.
type misses struct {
	first uint64 // entry of the file
	tries int
}

func (u *misses) again(first uint64) {
	if u.first != first {
		*u = misses{first: first}
	}
	u.tries++
}

func (u *misses) spent(first uint64) bool { return u.first == first && u.tries >= maxUnread }

// bringHome writes what is needed of the entries behind one and up to another into the
// rows; it is durable after the next flush. What is lost stays as it is: whoever wants it
// hears so, and the rest comes home all the same. What the disk does not give now ends it
// with an unreadError, or is given up as lost, too. Commands are applied between two steps.
func (n *bodies) bringHome(behind, through uint64, giveUp bool) error {
	return n.bringParts(behind, through, giveUp, homeBytes)
}

func (n *bodies) bringParts(behind, through uint64, giveUp bool, bytes int) error {
	lost := int64(0)
	for done := uint64(0); ; {
		s, err := n.Spool().Bodies().LogChunks(behind, through, done, bytes)
		if err != nil {
			return err
		}
		if err := n.fetch(s.Chunks, giveUp); err != nil {
			return err
		}
		for _, c := range s.Chunks {
			if !c.Stale && c.Bytes == nil {
				lost += int64(c.Pos.Len)
			}
		}
		if err := n.writeOwn(func(tx kv.Tx) error { return body.CopyOut(tx, s) }); err != nil {
			return err
		}
		if !s.More {
			return n.allHome(behind, through, lost)
		}
		done = s.LastIndex
	}
}

// allHome looks again before those entries are thrown away: what was missed would be lost.
func (n *bodies) allHome(behind, through uint64, lost int64) error {
	left, err := n.Spool().Bodies().BytesInLog(behind, through)
	if err == nil && left > lost {
		err = &unreadError{fmt.Errorf("%d bytes of mail in entries %d to %d were not copied to the state store; please report this", left-lost, behind+1, through)}
	}
	return err
}

// fetch reads chunks from the log. What is not what was written never will be, and
// is given up (damage is told by chunks). What the disk did not give is not, unless
// giveUp says so: once its file is gone nobody can ask again.
func (n *bodies) fetch(chunks []body.LogChunk, giveUp bool) error {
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
		case err != nil && !lost && !giveUp: // also "not there": its file may have been closed under us
			return &unreadError{err}
		}
		n.metrics.broughtHome.Add(float64(len(c.Bytes)))
	}
	return nil
}
