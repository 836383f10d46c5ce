package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"bsmtpd/cluster/bodystore"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// What comes onto the shelf, and what leaves it; and how the room of mail that is gone is
// given back.

const (
	pruneInterval     = time.Minute // some files on the shelf are looked at
	pruneBatchDivisor = 16          // one in so many of them, and
	minPruneBatch     = 8           // these
)

// retainSegment keeps a segment that is about to be cut off the log, if that is worth it or must
// be. The row that says so is durable after the next flush.
func (n *bodies) retainSegment(s types.SegmentInfo, lowSpace, force bool) (retained bool, err error) {
	if n.retained.Has(s.MinIndex) { // a crash came before the log was cut
		return true, nil
	}
	if !force && n.HasMirrors() { // see bodies_expiry.go
		return false, nil
	}
	epoch := n.streams.currentEpoch()
	dir := path.Join(n.opts.Dir, datadir.LogDir)
	info, err := n.host.FS.Stat(path.Join(dir, segment.FileName(s)))
	if err != nil {
		return false, err
	}
	key, _ := n.logs.SegmentKey(s)
	f := bodystore.NewSegment(s, info.Size(), key)
	if liveBytes, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex); err != nil || liveBytes < f.MinLiveBytes(lowSpace) && !force {
		return false, err
	}
	if err := n.retained.Link(dir, f); err != nil { // no room for a name, or no links on this file system
		n.log.Warn("cannot retain a Raft log segment; copying its mail to the state store instead", "error", err)
		return false, nil
	}
	if err := n.diskRetrier.Retry("a retained segment", func() error { return host.SyncDir(n.host.FS, n.retained.Dir) }); err != nil {
		return false, err
	}
	err = n.writeLocal(func(tx kv.Tx) error {
		if err := n.streams.checkEpoch(epoch); err != nil { // its row would name a file that is gone, and the next start fail
			return errors.Join(err, n.retained.Remove(f))
		}
		n.retained.Add(f)
		return tx.Set(f.Key(), kv.Encode(f))
	})
	n.updateRetainedMetric()
	return err == nil, err
}

func (n *bodies) updateRetainedMetric() {
	_, bytes := n.retained.Size()
	n.metrics.retainedBytes.Set(float64(bytes))
}

// pruneRetained looks at some files on the shelf, or at all where room is short, and removes those
// that are not worth their room any more. While rows are copied they stay, as the log does:
// a backup has the texts of mail that leaves while it is made.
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
	var deferred []bodystore.Segment // to bring mail home takes room, and the others give some
	for _, f := range n.retained.NextBatch(count) {
		liveBytes, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex)
		switch {
		case err != nil:
		case liveBytes >= f.MinLiveBytes(lowSpace) && (lowSpace || !n.HasMirrors()):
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

// handlePruneResult tells what became of a file, and whether to go on with others. One whose mail or
// rows cannot be read stays as it is.
func (n *bodies) handlePruneResult(f bodystore.Segment, epoch uint64, err error) (proceed bool) {
	readErr := (*logReadError)(nil)
	switch {
	case n.streams.checkEpoch(epoch) != nil: // all rows were exchanged, and none names a file any more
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

// releaseSegment brings home what still waits in a file, and removes it.
func (n *bodies) releaseSegment(f bodystore.Segment) error {
	if err := n.copyOut(f.MinIndex-1, f.MaxIndex, false); err != nil {
		return err
	}
	if err := n.writeLocal(func(tx kv.Tx) error { return tx.Delete(f.Key()) }); err != nil {
		return err
	}
	if err := n.db.Flush(); err != nil { // what was brought home goes with it, for it came before
		return err
	}
	err := n.retained.Remove(f)
	n.updateRetainedMetric()
	return err
}

// reclaimInterval is the time between two calls of reclaim, as long as room is short.
const reclaimInterval = time.Minute

// ReclaimSpace asks for the room of mail that is gone and whose text had been brought home. The
// database writes its files anew when much has changed in it; on a node that takes no mail
// in for want of room, nothing would. It does not wait for that.
func (n *bodies) ReclaimSpace() {
	select {
	case n.reclaimWake <- struct{}{}:
	default:
	}
}

func (n *bodies) reclaimLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.reclaimWake:
		}
		// The texts themselves stand beside the tables and are not copied.
		from, to := body.ChunkKeyRange()
		if err := n.db.Compact(n.ctx, from, to); err != nil && n.ctx.Err() == nil {
			n.log.Warn("cannot reclaim the disk space of deleted mail; retrying later", "error", err)
		}
		wait, cancel := context.WithTimeout(n.ctx, reclaimInterval)
		<-wait.Done()
		cancel()
	}
}
