package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// snapshotLoop takes a snapshot whenever enough log has accumulated, which allows truncation and bounds the replay
// at the next start. Between snapshots it expires, prunes and rekeys segments.
func (n *Node) snapshotLoop() {
	defer n.wg.Done()
	ticker := time.NewTicker(min(pruneInterval, n.opts.MirrorLogAge/logAgeChecks))
	defer ticker.Stop()
	if n.opts.manualCleanup {
		ticker.Stop()
	}
	for {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
			if n.checkLogUnused(n.progress().applied) == nil { // it has nothing to erase, and needs its whole log to join a cluster
				continue
			}
			n.truncateExpired()
			n.pruneRetained(false)
			n.logDue.set(n.hasExpiredSegment())
		case done := <-n.rekeyRequests:
			done <- n.rekeyStep()
		case req := <-n.trimRequests:
			if req.offloaded {
				n.releaseOffloaded()
			}
			req.complete <- req.offloaded || n.trimLog(req.work)
		case <-n.fsm.snapshotDue:
			if n.truncateEagerly.Load() {
				n.pruneRetained(true) // prune first, because it may free more space than it needs
			}
			n.takeSnapshot()
		}
	}
}

// RequestTruncation requests an immediate snapshot, after which the log is truncated as far as possible and live
// bodies are copied out. It does not block.
func (n *Node) RequestTruncation() {
	n.truncateEagerly.Store(true)
	select {
	case n.fsm.snapshotDue <- struct{}{}:
	default:
	}
}

func (n *Node) takeSnapshot() {
	start := time.Now()
	err := n.raft.Snapshot().Error()
	switch {
	case err == nil:
		n.metrics.snapshots.Inc()
		n.log.Debug("snapshot taken", "took", time.Since(start))
	case errors.Is(err, raft.ErrRaftShutdown): // Raft may still be taking the snapshot and truncating the log
		return
	case errors.Is(err, raft.ErrNothingNewToSnapshot):
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		n.log.Info("snapshot skipped during a leadership transfer", "error", err)
	default:
		n.metrics.snapshotErrors.Inc()
		n.log.Error("snapshot failed: the Raft log keeps growing until one succeeds", "error", err)
	}
	if n.truncateEagerly.Load() { // Raft does not truncate if there was nothing new to snapshot
		if err := n.truncateToSnapshot(); err != nil && !errors.Is(err, wal.ErrClosed) {
			n.fail(fmt.Errorf("truncate the Raft log: %w", err))
		}
	}
}
