package cluster

import (
	"errors"
	"fmt"
	"math"
	"time"

	"bsmtpd/cluster/bodies/reclaim"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"

	wal "github.com/hashicorp/raft-wal"
)

// This file frees the disk space of deleted mail: on request, after uploads to the object store, and on an idle node
// (package reclaim).

const (
	// reclaimInterval is the minimum time between two compactions for ReclaimSpace.
	reclaimInterval = time.Minute

	// After a pass of ReclaimOffloaded, the next one waits this many times as long as the pass took.
	offloadPauseFactor = 2

	// offloadCompactInterval is the minimum time between its compactions, each of which flushes the state store.
	offloadCompactInterval = 10 * time.Second

	// ReclaimOffloaded releases a segment if at most one part in this many is live. The mail of a fuller segment is
	// probably uploaded next, so copying it out would be wasted.
	offloadLiveDivisor = 16
)

// ReclaimOffloaded requests that the space of bodies that have moved to the object store be freed, even if the node is
// busy. It does not block.
func (n *bodies) ReclaimOffloaded() {
	select {
	case n.offloadWake <- struct{}{}:
	default:
	}
}

// reclaimOffloaded releases the retained segments that are nearly empty and, if compact is set, compacts the state
// store.
func (n *bodies) reclaimOffloaded(compact bool) {
	req := trimRequest{offloaded: true, complete: make(chan bool, 1)}
	select {
	case n.trimRequests <- req:
		<-req.complete
	case <-n.stop:
	}
	if compact && !n.mustStopCompacting() {
		n.compactBodies(n.mustStopCompacting)
	}
}

// releaseOffloaded is the part of reclaimOffloaded that runs in snapshotLoop.
func (n *bodies) releaseOffloaded() {
	epoch := n.streams.currentEpoch()
	for _, f := range n.retained.All() {
		if n.streams.pinsLog() {
			return
		}
		live, err := n.Spool().Bodies().BytesInLog(f.MinIndex-1, f.MaxIndex)
		if err == nil && live*offloadLiveDivisor <= f.Bytes {
			err = n.releaseSegment(f)
		}
		if !n.handlePruneResult(f, epoch, err) {
			return
		}
	}
}

// IsCopyingState reports whether a backup or a snapshot for a follower is being read from this node. A backup may
// still need bodies that have since been deleted.
func (n *bodies) IsCopyingState() bool { return n.streams.hasOpen() }

// ReclaimSpace requests a compaction that frees the space of all deleted bodies in the state store, however few. It
// does not block. The database normally compacts only after many writes, which never come on a node that defers
// mail for lack of space.
func (n *bodies) ReclaimSpace() {
	select {
	case n.reclaimWake <- struct{}{}:
	default:
	}
}

func (n *Node) reclaimLoop() {
	ticker := time.NewTicker(reclaim.Interval)
	defer ticker.Stop()
	if n.opts.manualCleanup {
		ticker.Stop()
	}
	n.deletions.Add(reclaim.Everything, 0)
	var compacted time.Time
	graceStart, eraseTook := time.Now(), time.Duration(0) // see gracePeriods and eraseRestFactor
	// Each of these is nil during its pause, after which the other channel of the pair fires.
	offloadWake, offloadPause := n.offloadWake, (<-chan time.Time)(nil)
	reclaimWake, reclaimPause := n.reclaimWake, (<-chan time.Time)(nil)
	for epoch := n.streams.currentEpoch(); ; {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
			if now := n.streams.currentEpoch(); now != epoch { // a snapshot deletes mail without log entries
				epoch, graceStart = now, time.Now()
				n.deletions.Add(reclaim.Everything, 0)
			}
			if work, due := n.deletions.Due(time.Now()); due {
				complete := n.reclaimIdle(work)
				n.deletions.Done(time.Now(), work, complete)
			}
			start, pause := time.Now(), time.Since(graceStart)
			if pause >= n.ageLimit()/gracePeriods && n.eraseExpired(n.Now(), pause >= eraseRestFactor*eraseTook) {
				graceStart, eraseTook = time.Now(), time.Since(start)
			}
		case <-offloadWake:
			start := time.Now()
			compact := start.Sub(compacted) >= offloadCompactInterval
			if n.reclaimOffloaded(compact); compact {
				compacted = time.Now()
			}
			offloadWake, offloadPause = nil, time.After(offloadPauseFactor*time.Since(start))
		case <-offloadPause:
			offloadWake = n.offloadWake
		case <-reclaimWake:
			// The bodies are stored in blob files outside the tables, so the compaction does not copy them.
			from, to := body.ChunkKeyRange()
			n.logReclaimError(n.db.Compact(n.ctx, from, to))
			reclaimWake, reclaimPause = nil, time.After(reclaimInterval)
		case <-reclaimPause:
			reclaimWake = n.reclaimWake
		}
	}
}

func (n *bodies) logReclaimError(err error) {
	if err != nil && n.ctx.Err() == nil {
		n.log.Warn("cannot remove deleted mail from the state store; retrying later", "error", err)
	}
}

// mustStopCompacting reports whether compacting the state store has to wait. An open stream still needs the deleted
// bodies.
func (n *bodies) mustStopCompacting() bool {
	return n.ctx.Err() != nil || n.Failed() != nil || n.ResourceShortage() != nil || n.streams.hasOpen()
}

// mustPauseReclaim reports whether an idle node's reclaiming has to wait.
func (n *bodies) mustPauseReclaim() bool {
	return n.mustStopCompacting() || n.deletions.IsBusy(time.Now())
}

// trimRequest asks snapshotLoop to run trimLog, or releaseOffloaded if offloaded is set.
type trimRequest struct {
	offloaded bool
	work      reclaim.Work
	complete  chan bool // capacity 1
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
	req := trimRequest{work: work, complete: make(chan bool, 1)}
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
	return n.compactBodies(n.mustPauseReclaim) && complete
}

// compactBodies frees the space of deleted bodies in the state store, wherever that is worth the writing, until stop
// returns true. It reports whether it has finished.
func (n *bodies) compactBodies(stop func() bool) (complete bool) {
	from, to := body.ChunkKeyRange()
	var compacted, rewritten bool
	err := n.db.Flush()
	if err == nil {
		compacted, err = n.db.CompactDeleted(n.ctx, kv.Range{From: from, To: to}, n.spareBytes(), stop)
	}
	if err == nil {
		rewritten, err = n.db.RewriteBlobs(n.ctx, n.spareBytes(), stop)
	}
	n.logReclaimError(err)
	return compacted && rewritten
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
