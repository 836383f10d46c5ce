package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/cluster/consensus/snapshots"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// A customer with a mirror is promised that no one else can read their delivered mail. However, the Raft log holds
// all mail in plaintext, for weeks on a quiet server. While any domain has a mirror, no log segment therefore gets
// older than Options.MaxLogAge, and segments are not retained.
//
// A segment is sealed after a quarter of MaxLogAge, and truncated half of MaxLogAge later. A node that is down for
// less than that half can still catch up from the log. The last quarter is a margin for backups and followers that
// pin the log, and for slow disks.

// logAgeChecks is the minimum number of age checks per Options.MaxLogAge.
const logAgeChecks = 16

// age returns the time since a segment was created or sealed. If the clock was set back, the true age is unknown,
// so a time in the future counts as equally far in the past.
func age(t time.Time) time.Duration { return time.Since(t).Abs() }

// truncateExpired seals and truncates the segments that have reached their age limit. Work that cannot be done now
// is left for the next call.
func (n *Node) truncateExpired() {
	if !n.HasMirrors() {
		return
	}
	if tail, ok := n.logs.Tail(); ok && age(tail.CreateTime) >= n.opts.MaxLogAge/4 {
		n.logs.RequestSeal()
		n.appendNoop() // sealing takes effect with the next entry
		n.appendNoop() // the log must not be empty after truncation
	}
	epoch := n.streams.currentEpoch()
	sealed, _ := n.logs.SealedSegments()
	old := len(sealed)
	for old > 0 && age(sealed[old-1].SealTime) < n.opts.MaxLogAge/2 {
		old--
	}
	_, catchingUp := n.followerPin()
	if old == 0 || n.isLogPinned() || (catchingUp || n.streams.hasOpen()) && age(sealed[0].SealTime) < n.opts.MaxLogAge/3*2 {
		return
	}
	n.truncateEarly(sealed[:old], epoch, func(types.SegmentInfo) bool { return false })
	n.ReclaimSpace() // erases mail that was copied out and has since been delivered
}

// truncateEarly removes the given segments one at a time, regardless of Options.LogBytes, until shouldStop returns
// true. They must be the front of the log as it was in the given streamTracker epoch.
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
		return s.MaxIndex < first || s.MaxIndex > snapshots.LastIndex(metas) || s.MaxIndex >= last // takeSnapshot may have removed some
	})
	err = errors.Join(ferr, lerr)
	for _, s := range eligible {
		if err != nil || n.ctx.Err() != nil || shouldStop(s) || n.streams.checkEpoch(epoch) != nil {
			break
		}
		err = n.truncateSegments([][]types.SegmentInfo{{s}}, false, epoch)
		if first, _ := n.logs.FirstIndex(); first <= s.MaxIndex { // unreadable for now; truncating the next segment would delete it too
			break
		}
	}
	if err != nil && !errors.Is(err, wal.ErrClosed) {
		n.fail(fmt.Errorf("truncate the Raft log: %w", err))
	}
}

// appendNoop appends an empty entry to the log, if there is a leader.
func (n *Node) appendNoop() {
	ctx, cancel := context.WithTimeout(n.ctx, n.opts.ApplyTimeout)
	defer cancel()
	if err := n.Barrier(ctx); err != nil {
		n.log.Debug("cannot seal the newest Raft log segment yet", "error", err)
	}
}

// logAgeWarning returns a status warning if a domain has a mirror and truncation by age is overdue, or "".
func (n *Node) logAgeWarning() string {
	oldest, ok := n.logs.Tail()
	overdue := ok && age(oldest.CreateTime) > n.opts.MaxLogAge
	if sealed, _ := n.logs.SealedSegments(); len(sealed) > 0 && age(sealed[0].SealTime) > n.opts.MaxLogAge/4*3 {
		oldest, overdue = sealed[0], true
	}
	if !overdue || !n.HasMirrors() {
		return ""
	}
	return fmt.Sprintf("the Raft log still holds plaintext mail from %s ago, although domains use MailMirror (node.raft.retention_time); "+
		"truncation requires a leader; if this persists, check the node's log output",
		age(oldest.CreateTime).Round(time.Minute))
}
