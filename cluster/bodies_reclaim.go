package cluster

import (
	"errors"
	"fmt"
	"math"
	"time"

	"bsmtpd/cluster/reclaim"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
)

// This file frees the disk space of deleted mail: on request, and on an idle node (package reclaim).

// reclaimInterval is the minimum time between two compactions for ReclaimSpace.
const reclaimInterval = time.Minute

// ReclaimSpace requests a compaction that frees the space of all deleted bodies in the state store, however few. It
// does not block. The database normally compacts only after many writes, which never come on a node that defers
// mail for lack of space.
func (n *bodies) ReclaimSpace() {
	select {
	case n.reclaimWake <- struct{}{}:
	default:
	}
}

func (n *bodies) reclaimLoop() {
	ticker := time.NewTicker(reclaim.Interval)
	defer ticker.Stop()
	n.deletions.Add(reclaim.Everything, 0)
	for epoch := n.streams.currentEpoch(); ; {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
			if now := n.streams.currentEpoch(); now != epoch { // a snapshot deletes mail without log entries
				epoch = now
				n.deletions.Add(reclaim.Everything, 0)
			}
			if work, due := n.deletions.Due(time.Now()); due {
				complete := n.reclaimIdle(work)
				n.deletions.Done(time.Now(), work, complete)
			}
		case <-n.reclaimWake:
			// The bodies are stored in blob files outside the tables, so the compaction does not copy them.
			from, to := body.ChunkKeyRange()
			n.logReclaimError(n.db.Compact(n.ctx, from, to))
			if host.Sleep(n.ctx, reclaimInterval) != nil {
				return
			}
		}
	}
}

func (n *bodies) logReclaimError(err error) {
	if err != nil && n.ctx.Err() == nil {
		n.log.Warn("cannot reclaim the disk space of deleted mail; retrying later", "error", err)
	}
}

// mustPauseReclaim reports whether an idle node's reclaiming has to wait. An open stream still needs the deleted
// bodies.
func (n *bodies) mustPauseReclaim() bool {
	return n.ctx.Err() != nil || n.Failed() != nil || n.ResourceShortage() != nil ||
		n.deletions.IsBusy(time.Now()) || n.streams.hasOpen()
}

// trimRequest asks snapshotLoop to run trimLog.
type trimRequest struct {
	work     reclaim.Work
	complete chan bool // capacity 1
}

// reclaimIdle frees the space of deleted mail in the log, the retained segments and the state store, wherever that
// is worth the writing. It reports whether it has finished.
//
// The state store is not compacted in snapshotLoop, because a compaction may wait for the space that only a
// truncation frees.
func (n *bodies) reclaimIdle(work reclaim.Work) (complete bool) {
	if n.mustPauseReclaim() {
		return false
	}
	req := trimRequest{work, make(chan bool, 1)}
	select {
	case n.trimRequests <- req:
		complete = <-req.complete
	case <-n.stop:
		return false
	}
	if _, ok := work.OldestEntry(); !ok {
		return complete
	}
	if n.mustPauseReclaim() {
		return false
	}
	from, to := body.ChunkKeyRange()
	var compacted, rewritten bool
	err := n.db.Flush()
	if err == nil {
		compacted, err = n.db.CompactDeleted(n.ctx, kv.Range{From: from, To: to}, n.spareBytes(), n.mustPauseReclaim)
	}
	if err == nil {
		rewritten, err = n.db.RewriteBlobs(n.ctx, n.spareBytes(), n.mustPauseReclaim)
	}
	n.logReclaimError(err)
	return complete && compacted && rewritten
}

// spareBytes returns how much disk space reclaiming may use temporarily: half of what is free.
func (n *bodies) spareBytes() int64 {
	if u, err := n.host.FS.GetDiskUsage(n.opts.Dir); err == nil && u.TotalBytes > 0 {
		return int64(u.AvailBytes / 2)
	}
	return math.MaxInt64
}

// trimLog truncates a log that exceeds Options.LogBytes, and releases the retained segments that hold enough deleted
// mail. It runs in snapshotLoop, and reports whether it has finished.
func (n *Node) trimLog(work reclaim.Work) (complete bool) {
	if n.streams.pinsLog() {
		return false
	}
	epoch := n.streams.currentEpoch()
	sealed, total := n.logs.SealedSegments()
	if last, err := n.logs.LastIndex(); err == nil && total > n.keptSegments() && len(sealed) > 0 && sealed[0].MaxIndex+trailingLogs <= last {
		n.takeSnapshot()
		// Raft does not truncate if there was nothing new to snapshot.
		if err := n.truncateToSnapshot(); err != nil && !errors.Is(err, wal.ErrClosed) {
			n.fail(fmt.Errorf("truncate the Raft log: %w", err))
		}
	}
	oldest, ok := work.OldestEntry()
	if !ok {
		return true
	}
	complete = true
	for _, f := range n.retained.All() {
		if f.MaxIndex < oldest {
			continue
		}
		if n.mustPauseReclaim() || n.streams.pinsLog() {
			return false
		}
		live, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex)
		switch {
		case err != nil:
		case (f.Bytes-live)*kv.ReclaimDivisor < f.Bytes:
			continue
		case live > n.spareBytes():
			complete = false
			continue
		default:
			err = n.releaseSegment(f)
		}
		if !n.handlePruneResult(f, epoch, err) {
			return false
		}
	}
	return complete
}
