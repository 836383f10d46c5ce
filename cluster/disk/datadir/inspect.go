package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"path"
	"strings"
	"syscall"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/raft"
)

// Inspect checks the data directory before anything in it is modified, and returns an error if the node cannot
// safely start. Otherwise it repairs what a crash has left in the log, and returns the last log index.
//
// The check must precede opening the stores: raft-wal overwrites what it considers a torn write, and Pebble deletes
// files that are not in its manifest. A rejected directory must stay intact for investigation.
//
// ready is Identity.Ready. With hasPeers, missing retained segments are accepted, because the node can fetch their
// mail. stateLogger receives Pebble's log output.
func Inspect(fsys host.FS, dir string, keys *atrest.Keys, ready, hasPeers bool, logger *slog.Logger, stateLogger pebble.Logger) (uint64, error) {
	snaps := snapshots.NewOffline(fsys, path.Join(dir, SnapshotDir))
	metas, err := snaps.List()
	if err != nil {
		return 0, newDamagedError(errors.New(err.Error() + "; " + restoreAdvice))
	}
	log, err := raftlog.Check(fsys, keys, path.Join(dir, LogDir), snapshots.LastIndex(metas), false)
	if err != nil {
		return 0, newDamagedError(errors.New(err.Error() + "; " + salvageAdvice))
	}
	problems, harmless := log.Problems(snapshots.LastIndex(metas))
	if len(problems) > 0 {
		return 0, newDamagedError(errors.New(strings.Join(problems, "; ") + "; accepted mail would be missing: " + restoreAdvice))
	}
	for _, h := range harmless {
		logger.Warn("an already applied part of the Raft log is damaged; check the disk; "+
			"messages stored in that part cannot be delivered, and \"bsmtpd spool verify\" lists them", "what", h)
	}
	if ready {
		if log.MarkerProblem != "" {
			logger.Warn("the Raft log appears intact, but its end cannot be verified", "but", log.MarkerProblem)
		}
		applied, origin, err := peekState(fsys, dir, keys, hasPeers, stateLogger)
		if errors.Is(err, syscall.EAGAIN) { // locked by another process, not damaged
			return 0, err
		}
		if _, undecodable := errors.AsType[recordError](err); undecodable || fulldisk.IsTransient(err) { // a resync would not help
			return 0, mail.Failf(mail.Broken, "%w; %s", err, restoreAdvice)
		}
		if err != nil {
			return 0, newDamagedError(fmt.Errorf("%w; %s", err, restoreAdvice))
		}
		if err := CheckContinuity(dir, true, log.Bounds(), applied, origin, metas); err != nil {
			return 0, err
		}
	}
	repairs, err := log.Repair()
	for _, d := range repairs {
		logger.Info("repaired the Raft log after a crash", "what", d)
	}
	return log.Last(), err
}

// ErrDamaged matches the errors of Inspect about files that are damaged or missing on this disk.
var ErrDamaged = errors.New("the data directory is damaged")

// damagedError makes the error that it wraps match ErrDamaged.
type damagedError struct{ error }

func (e damagedError) Is(target error) bool { return target == ErrDamaged }
func (e damagedError) Unwrap() error        { return e.error }

func newDamagedError(err error) error { return &mail.Error{Kind: mail.Broken, Err: damagedError{err}} }

// recordError reports a record that is readable but cannot be decoded, as it would be on every replica.
type recordError struct{ error }

func (e recordError) Unwrap() error { return e.error }

const salvageAdvice = `"bsmtpd spool salvage" recovers every readable message`

// restoreAdvice is the advice for a data directory that is partly lost.
const restoreAdvice = salvageAdvice + `; or, on a node without peers, restore the whole data directory from one backup. "bsmtpd spool verify" lists all problems`

// peekState opens the state store read-only and returns its applied index and origin. It also checks that the
// retained segments exist, unless the node has peers.
func peekState(fsys host.FS, dir string, keys *atrest.Keys, hasPeers bool, log pebble.Logger) (applied uint64, origin Origin, err error) {
	db, err := OpenState(fsys, dir, log, kv.Options{FS: keys.WrapFS(fsys), ReadOnly: true, MustExist: true, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		return 0, origin, err
	}
	m, err := machine.Load(db)
	if err != nil && !kv.IsDamage(err) {
		err = recordError{err}
	}
	if err == nil {
		origin, err = LoadOrigin(db)
	}
	if err == nil {
		_, err = bodystore.OpenRetained(fsys, keys, path.Join(dir, RetainedDir), db)
		if _, missing := errors.AsType[*bodystore.MissingError](err); missing && hasPeers {
			err = nil
		}
	}
	if err = errors.Join(err, db.Close()); err != nil {
		return 0, origin, err
	}
	return m.Applied(), origin, nil
}

// CheckContinuity returns an error if the log and the state store do not match, because part of the directory was
// lost or restored from a different time. Starting anyway would silently drop acknowledged mail. The state may be
// ahead of the log only if it was installed from a snapshot or backup, and no entry has been applied since.
func CheckContinuity(dir string, ready bool, log raftlog.Bounds, applied uint64, origin Origin, metas []*raft.SnapshotMeta) error {
	broken := func(format string, args ...any) error {
		return mail.Fail(mail.Broken, fmt.Sprintf("data directory %s: ", dir)+fmt.Sprintf(format, args...)+
			"; part of the directory was lost or restored from a different backup; "+
			"restore all of it from one backup, or recover readable mail with \"bsmtpd spool salvage\"")
	}
	explained := origin.explainsShortLog(log, applied)
	switch {
	case log.First > applied+1:
		return broken("the state store ends at entry %d, but the Raft log begins at %d", applied, log.First)
	case log.Last < applied && !explained:
		return broken("the Raft log ends at entry %d, but the state store includes entry %d", log.Last, applied)
	case ready && log.Last == 0 && !explained:
		return broken("the Raft log is empty")
	case log.First > 1 && snapshots.LastIndex(metas) < log.First-1:
		return broken("the Raft log begins at entry %d, and no snapshot covers the earlier entries", log.First)
	case snapshots.LastIndex(metas) > applied:
		return broken("a snapshot covers entry %d, but the state store ends at %d", metas[0].Index, applied)
	}
	return nil
}
