package cluster

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"
)

// Deleting a message leaves its text in the Raft log and in the files of the state store. This file removes it from
// both within the age limit (bodies.ageLimit).
//
// A segment is sealed after a quarter of the limit, and removed after three quarters, together with the delivered
// mail in it. A node that is down for less than half of the limit can therefore still catch up from the log. The
// state store is erased at the same interval. The last quarter is a margin for backups, followers that pin the log,
// and slow disks.

const (
	// maxLogAge is the age limit without a mirror. The command line and the manual state it as two days.
	maxLogAge = 48 * time.Hour

	// logAgeChecks is the minimum number of age checks per age limit.
	logAgeChecks = 16

	// gracePeriods is the number of grace periods per age limit. A late seal is followed by one, so that followers
	// can catch up. So are a start, a snapshot installation and an attempt to erase the state store.
	gracePeriods = 96

	// eraseRestFactor is the ratio of the pause between two erasures of the state store to the duration of the first,
	// below which a mirror's limit gives way to maxLogAge.
	eraseRestFactor = 20

	// erasedKey holds the mail.Time of the last entry that the state store had applied before it was erased.
	erasedKey = spool.LocalPrefix + "erased"
)

// age returns the time since t. If the clock was set back, the true age is unknown, so a time in the future counts
// as equally far in the past.
func age(t time.Time) time.Duration { return time.Since(t).Abs() }

// ageLimit returns how long deleted mail may stay on disk. A mirror shortens it, because its customer is promised
// that no one else can read their delivered mail.
func (n *bodies) ageLimit() time.Duration {
	if n.HasMirrors() {
		return min(n.opts.MirrorLogAge, maxLogAge)
	}
	return maxLogAge
}

// isExpired reports whether data that was written from the given time on is due for removal.
func (n *bodies) isExpired(since time.Time) bool { return age(since) >= n.ageLimit()/4*3 }

// isRetainedExpired is isExpired for a retained segment, whose record has no time. Sealing was the last write to it.
func (n *bodies) isRetainedExpired(f bodystore.Segment) bool {
	info, err := n.host.FS.Stat(path.Join(n.retained.Dir, f.Name()))
	return err == nil && n.isExpired(info.ModTime().Add(-n.ageLimit()/4))
}

// canCopyOut reports whether the state store has enough space for the mail that is still queued in the given entries.
func (n *bodies) canCopyOut(first, last uint64) bool {
	live, err := n.Spool().Bodies().BytesInLog(first-1, last)
	return err != nil || live == 0 || n.checkFreeSpace("a Raft log segment", live) == nil // the copy reports a read error
}

// dueTimer measures how long a job has been due without being done.
type dueTimer struct{ since atomic.Pointer[time.Time] }

func (t *dueTimer) set(isDue bool) {
	if isDue {
		t.since.CompareAndSwap(nil, new(time.Now()))
	} else {
		t.since.Store(nil)
	}
}

func (t *dueTimer) exceeds(d time.Duration) bool {
	since := t.since.Load()
	return since != nil && time.Since(*since) > d
}

// hasExpiredSegment reports whether the oldest segment of the log, or the oldest retained one, is due for removal.
func (n *bodies) hasExpiredSegment() bool {
	if retained := n.retained.All(); len(retained) > 0 && n.isRetainedExpired(retained[0]) {
		return true
	}
	if sealed, _ := n.logs.SealedSegments(); len(sealed) > 0 {
		return n.isExpired(sealed[0].CreateTime)
	}
	tail, ok := n.logs.Tail()
	return ok && n.isExpired(tail.CreateTime)
}

// truncateExpired seals and truncates the segments that have reached their age limit. Work that cannot be done now
// is left for the next call.
func (n *Node) truncateExpired() {
	limit := n.ageLimit()
	if tail, ok := n.logs.Tail(); ok && age(tail.CreateTime) >= limit/4 {
		n.logs.RequestSeal()
		n.appendNoop() // sealing takes effect with the next entry
		n.appendNoop() // the log must not be empty after truncation
	}
	epoch := n.streams.currentEpoch()
	sealed, _ := n.logs.SealedSegments()
	count := 0
	for i, s := range sealed {
		if n.isExpired(s.CreateTime) && age(s.SealTime) >= limit/gracePeriods {
			count = i + 1
		}
	}
	if count == 0 || n.isLogPinned() {
		return
	}
	_, catchingUp := n.followerPin()
	isNeeded := catchingUp || n.streams.hasOpen()
	if isNeeded && !n.logDue.exceeds(limit/6) {
		return
	}
	n.truncateEarly(sealed[:count], epoch, func(s types.SegmentInfo) bool { return !n.canCopyOut(s.MinIndex, s.MaxIndex) })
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

// eraseExpired erases the deleted records from the state store if that is due, and reports whether it has tried. It
// runs in reclaimLoop. A large store takes hours, so a mirror's shorter limit applies only if isRested is set.
func (n *bodies) eraseExpired(now mail.Time, isRested bool) (tried bool) {
	var erased mail.Time // zero after a snapshot installation, which deletes mail without log entries
	if v, _ := n.db.Get([]byte(erasedKey)); v != nil {
		_ = kv.Decode(v, &erased) // without a readable record, erasing is due
	}
	elapsed := now.Sub(erased)
	isDue := elapsed >= maxLogAge/4*3
	n.eraseDue.set(isDue)
	if !isDue && isRested {
		isDue = elapsed >= n.ageLimit()/4*3
	}
	if !isDue || n.mustStopCompacting() {
		return false
	}
	applied := n.AppliedTime()
	complete, err := n.db.Erase(n.ctx, n.spareBytes(), n.mustStopCompacting)
	if complete {
		n.eraseDue.set(false)
		err = n.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte(erasedKey), kv.Encode(applied)) })
	}
	n.logReclaimError(err)
	return true
}

// ageLimitWarning returns a status warning if deleted mail has outlived the age limit, or "".
func (n *bodies) ageLimitWarning() string {
	limit := n.ageLimit()
	if !n.logDue.exceeds(limit/4) && !n.eraseDue.exceeds(maxLogAge/4) {
		return ""
	}
	return fmt.Sprintf("deleted mail is still on this node's disk after %s; erasing it requires a leader, free disk space, "+
		"undamaged files and a pause between backups; if this persists, check the node's log output", mail.FormatDuration(limit))
}
