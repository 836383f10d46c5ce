package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// snapshotLoop takes a snapshot whenever enough log has come together, which
// lets the log be cut and bounds the time of the next start. Between two it tidies what
// was kept of it.
func (n *Node) snapshotLoop() {
	defer n.wg.Done()
	ticker := time.NewTicker(min(pruneInterval, n.opts.MaxLogAge/logAgeChecks))
	defer ticker.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-ticker.C:
			n.truncateExpired()
			n.pruneRetained(false)
		case done := <-n.rekeyRequests:
			done <- n.rekeyStep()
		case <-n.fsm.snapshotDue:
			if n.truncateEagerly.Load() {
				n.pruneRetained(true) // first, for it may need less room than it gives
			}
			n.takeSnapshot()
		}
	}
}

// RequestTruncation asks for a snapshot now, and that no more of the log is kept than must be:
// bodies that are still needed are brought home. It does not wait for it.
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
	case errors.Is(err, raft.ErrRaftShutdown): // which may still be at it, and cutting the log
		return
	case errors.Is(err, raft.ErrNothingNewToSnapshot):
	case errors.Is(err, raft.ErrLeadershipTransferInProgress):
		n.log.Info("snapshot skipped during a leadership transfer", "error", err)
	default:
		n.metrics.snapshotErrors.Inc()
		n.log.Error("snapshot failed: the Raft log keeps growing until one succeeds", "error", err)
	}
	if n.truncateEagerly.Load() { // raft cuts nothing where there was nothing new to snapshot
		if err := n.truncateToSnapshot(); err != nil && !errors.Is(err, wal.ErrClosed) {
			n.fail(fmt.Errorf("truncate the Raft log: %w", err))
		}
	}
}
