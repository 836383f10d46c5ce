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

// logAgeChecks are taken in MaxLogAge, at least.
const logAgeChecks = 16

// age is how long ago a segment was begun or ended. After a clock was set back nobody knows, and it counts as old.
func age(t time.Time) time.Duration { return time.Since(t).Abs() }

// truncateExpired ends and cuts the segments whose time has come. What cannot be done now is at the next look.
func (n *Node) truncateExpired() {
	if !n.HasMirrors() {
		return
	}
	if tail, ok := n.logs.Tail(); ok && age(tail.CreateTime) >= n.opts.MaxLogAge/4 {
		n.logs.RequestSeal()
		n.appendNoop() // a segment ends with an entry,
		n.appendNoop() // and the log is never empty
	}
	epoch := n.streams.currentEpoch()
	sealed, _ := n.logs.SealedSegments()
	old := len(sealed)
	for old > 0 && age(sealed[old-1].SealTime) < n.opts.MaxLogAge/2 {
		old--
	}
	if old == 0 || n.isLogPinned() || n.streams.hasOpen() && age(sealed[0].SealTime) < n.opts.MaxLogAge/3*2 {
		return
	}
	n.truncateEarly(sealed[:old], epoch, func(types.SegmentInfo) bool { return false })
	n.ReclaimSpace() // mail that had come home, and was delivered since
}

// truncateEarly cuts the first segments of the log of an epoch, however short that is then, until enough says so.
func (n *Node) truncateEarly(old []types.SegmentInfo, epoch uint64, shouldStop func(next types.SegmentInfo) bool) {
	n.takeSnapshot()
	metas, err := n.snaps.List()
	if err != nil {
		n.log.Error("Raft log truncation is overdue: cannot read the snapshots", "error", err)
		return
	}
	first, ferr := n.logs.FirstIndex()
	last, lerr := n.logs.LastIndex()
	eligible := slices.DeleteFunc(old, func(s types.SegmentInfo) bool {
		return s.MaxIndex < first || s.MaxIndex > snapshots.LastIndex(metas) || s.MaxIndex >= last // the snapshot may have cut some
	})
	err = errors.Join(ferr, lerr)
	for _, s := range eligible {
		if err != nil || n.ctx.Err() != nil || shouldStop(s) || n.streams.checkEpoch(epoch) != nil {
			break
		}
		err = n.truncateSegments([][]types.SegmentInfo{{s}}, false, epoch)
		if first, _ := n.logs.FirstIndex(); first <= s.MaxIndex { // it cannot be read now; to cut the next would take it along
			break
		}
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		n.fail(fmt.Errorf("truncate the Raft log: %w", err))
	}
}

// appendNoop adds an entry to the log, if there is a leader.
func (n *Node) appendNoop() {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	if err := n.Barrier(ctx); err != nil {
		n.log.Debug("cannot seal the newest Raft log segment yet", "error", err)
	}
}

// logAgeWarning tells of a promise that is not kept.
func (n *Node) logAgeWarning() string {
	oldest, ok := n.logs.Tail()
	overdue := ok && age(oldest.CreateTime) > n.opts.MaxLogAge
	if sealed, _ := n.logs.SealedSegments(); len(sealed) > 0 && age(sealed[0].SealTime) > n.opts.MaxLogAge/4*3 {
		oldest, overdue = sealed[0], true
	}
	if !overdue || !n.HasMirrors() {
		return ""
	}
	return fmt.Sprintf("the Raft log still holds plaintext mail from %s ago, although domains use MailMirror (node.raft.keep_time); "+
		"truncation requires a leader; if this persists, check the node's log output",
		age(oldest.CreateTime).Round(time.Minute))
}
