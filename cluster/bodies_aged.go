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
// A file is ended after a quarter of that time, and cut when half of it has passed since: a node that is away for
// less finds what it has missed. The last quarter is for backups that hold the log, and for slow disks.

// agedLooks are taken in LogTime, at least.
const agedLooks = 16

// ago is how long ago a segment was begun or ended. After a clock was set back nobody knows, and it counts as old.
func ago(t time.Time) time.Duration { return time.Since(t).Abs() }

// cutAged ends and cuts the segments whose time has come. What cannot be done now is at the next look.
func (n *Node) cutAged() {
	if !n.HasMirrors() {
		return
	}
	if tail, ok := n.logs.Tail(); ok && ago(tail.CreateTime) >= n.opts.LogTime/4 {
		n.logs.RequestSeal()
		n.writeNothing() // a segment ends with an entry,
		n.writeNothing() // and the log is never empty
	}
	epoch := n.streams.current()
	full, _ := n.logs.SealedSegments()
	old := len(full)
	for old > 0 && ago(full[old-1].SealTime) < n.opts.LogTime/2 {
		old--
	}
	if old == 0 || n.holds() || n.streams.some() && ago(full[0].SealTime) < n.opts.LogTime/3*2 {
		return
	}
	n.cutEarly(full[:old], epoch, func(types.SegmentInfo) bool { return false })
	n.Reclaim() // mail that had come home, and was delivered since
}

// cutEarly cuts the first segments of the log of an epoch, however short that is then, until enough says so.
func (n *Node) cutEarly(old []types.SegmentInfo, epoch uint64, enough func(next types.SegmentInfo) bool) {
	n.snapshot()
	metas, err := n.snaps.List()
	if err != nil {
		n.log.Error("Raft log truncation is overdue: cannot read the snapshots", "error", err)
		return
	}
	first, ferr := n.logs.FirstIndex()
	last, lerr := n.logs.LastIndex()
	may := slices.DeleteFunc(old, func(s types.SegmentInfo) bool {
		return s.MaxIndex < first || s.MaxIndex > snapshots.LastIndex(metas) || s.MaxIndex >= last // the snapshot may have cut some
	})
	err = errors.Join(ferr, lerr)
	for _, s := range may {
		if err != nil || n.ctx.Err() != nil || enough(s) || n.streams.lasts(epoch) != nil {
			break
		}
		err = n.cutParts([][]types.SegmentInfo{{s}}, false, epoch)
		if first, _ := n.logs.FirstIndex(); first <= s.MaxIndex { // it cannot be read now; to cut the next would take it along
			break
		}
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		n.fail(fmt.Errorf("truncate the Raft log: %w", err))
	}
}

// writeNothing adds an entry to the log, if there is a leader.
func (n *Node) writeNothing() {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	if err := n.Barrier(ctx); err != nil {
		n.log.Debug("cannot seal the newest Raft log segment yet", "error", err)
	}
}

// agedWarning tells of a promise that is not kept.
func (n *Node) agedWarning() string {
	oldest, ok := n.logs.Tail()
	late := ok && ago(oldest.CreateTime) > n.opts.LogTime
	if full, _ := n.logs.SealedSegments(); len(full) > 0 && ago(full[0].SealTime) > n.opts.LogTime/4*3 {
		oldest, late = full[0], true
	}
	if !late || !n.HasMirrors() {
		return ""
	}
	return fmt.Sprintf("the Raft log still holds plaintext mail from %s ago, although domains use MailMirror (node.raft.keep_time); "+
		"truncation requires a leader; if this persists, check the node's log output",
		ago(oldest.CreateTime).Round(time.Minute))
}
