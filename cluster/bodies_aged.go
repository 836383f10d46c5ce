package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/snapshots"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// A customer with a mirror is promised that only he can read what was delivered. But the log has all mail in
// clear, for weeks where little comes. So while any domain has a mirror, no file of the log gets older than
// Options.LogTime, and none is kept on the shelf.
//
// A file is ended after one quarter of that time and cut after three. A node that is away for less than the half
// between finds what it has missed; the last quarter is for backups that hold the log, and for slow disks.

// agedLooks are taken in LogTime, at least.
const agedLooks = 16

// ageOf is how long ago a segment was begun. After a clock was set back, nobody knows: it counts as old.
func (n *bodies) ageOf(s types.SegmentInfo) time.Duration { return time.Since(s.CreateTime).Abs() }

// cutAged ends and cuts the segments whose time has come. What cannot be done now is at the next look.
func (n *Node) cutAged() {
	if !n.HasMirrors() {
		return
	}
	if tail, ok := n.logs.Tail(); ok && n.ageOf(tail) >= n.opts.LogTime/4 {
		n.logs.EndTail()
		n.writeNothing() // a segment ends with an entry,
		n.writeNothing() // and the log is never empty
	}
	epoch := n.streams.current()
	full, _ := n.logs.Full()
	old := len(full)
	for old > 0 && n.ageOf(full[old-1]) < n.opts.LogTime/4*3 {
		old--
	}
	if old == 0 || n.holds() {
		return
	}
	n.snapshot()
	metas, err := n.snaps.List()
	if err != nil {
		n.log.Error("the log is not cut though its time has come: the snapshots cannot be read", "error", err)
		return
	}
	first, ferr := n.logs.FirstIndex()
	last, lerr := n.logs.LastIndex()
	may := slices.DeleteFunc(full[:old], func(s types.SegmentInfo) bool {
		return s.MaxIndex < first || s.MaxIndex > snapshots.Covered(metas) || s.MaxIndex >= last // the snapshot may have cut some
	})
	if err = errors.Join(ferr, lerr); err == nil {
		err = n.cutParts(slices.Collect(slices.Chunk(may, 1)), false, epoch)
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		n.fail(fmt.Errorf("cut the log: %w", err))
	}
	n.Reclaim() // mail that had come home, and was delivered since
}

// writeNothing adds an entry to the log, if there is a leader.
func (n *Node) writeNothing() {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	if err := n.Barrier(ctx); err != nil {
		n.log.Debug("the newest file of the log is not ended yet", "error", err)
	}
}

// agedWarning tells of a promise that is not kept.
func (n *Node) agedWarning() string {
	oldest, ok := n.logs.Tail()
	if full, _ := n.logs.Full(); len(full) > 0 {
		oldest = full[0]
	}
	if !ok || n.ageOf(oldest) <= n.opts.LogTime || !n.HasMirrors() {
		return ""
	}
	return fmt.Sprintf("the log has mail in clear from %s ago, though domains have mirrors (node.raft.keep_time): that ends within minutes while the cluster has a leader; if not, this node's log tells why",
		n.ageOf(oldest).Round(time.Minute))
}
