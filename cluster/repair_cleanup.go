package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// A repair moves the damaged state into a subdirectory. This file removes that directory when the new
// state is known to replace it. Otherwise the directory may hold the only copy of some mail, and the
// node warns until an operator removes it.

// keepName is a file in a damaged state that says why the node must not remove it. The reason outlives
// its evidence: an unreadable message may bounce or be removed before the next start.
const (
	keepName      = "keep.txt"
	maxKeepReason = 64 << 10
)

// keptState is a damaged state that the node has not removed.
type keptState struct {
	dir string
	why error
}

func (k keptState) warning() string {
	return fmt.Sprintf(`this node was repaired from its peers, but %v. Keep %s: it may hold the only copy of some messages. Extract them with "bsmtpd spool salvage NEWDIR --data %[2]s" (see "Mail in a former state" in doc/howto/backup.md), then remove it`, k.why, k.dir)
}

// keptWarnings returns a warning for each kept state that still exists.
func (n *Node) keptWarnings() (out []string) {
	if kept := n.kept.Load(); kept != nil {
		for _, k := range *kept {
			if _, err := n.host.FS.Stat(k.dir); !errors.Is(err, fs.ErrNotExist) {
				out = append(out, k.warning())
			}
		}
	}
	return out
}

// removeDamagedStates waits until the node has caught up, and then removes or reports each damaged state.
func (n *Node) removeDamagedStates() {
	names, _ := datadir.OldDirs(n.host, n.opts.Dir, datadir.DamagedPrefix) // after an error, the next start tries again
	if len(names) == 0 {
		return
	}
	for n.resync.Load() != nil || n.Leader() == "" || n.Barrier(n.ctx) != nil {
		if host.Sleep(n.ctx, resyncRetry) != nil {
			return
		}
	}
	var kept []keptState
	unreadable := n.checkBodies()
	for _, name := range names {
		k := keptState{dir: path.Join(n.opts.Dir, name)}
		earlier := n.earlierReason(k.dir)
		k.why = cmp.Or(earlier, unreadable, n.checkSameHistory(k.dir))
		if n.ctx.Err() != nil || n.Failed() != nil {
			return
		}
		if k.why != nil {
			kept = append(kept, k)
			n.log.Error(k.warning())
			if earlier == nil {
				n.recordReason(k)
			}
		} else if err := n.host.FS.RemoveAll(k.dir); err != nil {
			n.log.Warn("the damaged state is no longer needed, but could not be removed", "dir", k.dir, "error", err)
		}
	}
	n.kept.Store(&kept)
}

// earlierReason returns why an earlier start kept a damaged state, or nil if none did.
func (n *Node) earlierReason(dir string) error {
	text, err := host.ReadFile(n.host.FS, path.Join(dir, keepName), maxKeepReason)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("the result of an earlier check is unreadable (%w)", err)
	}
	return errors.New(string(text))
}

func (n *Node) recordReason(k keptState) {
	if err := host.WriteFile(n.host.FS, path.Join(k.dir, keepName), []byte(k.why.Error())); err != nil {
		n.log.Error("the damaged state could not be marked as needed; salvage it before the next start", "dir", k.dir, "error", err)
	}
}

// checkBodies returns an error if a body is unreadable. A leader sends a snapshot without the chunks that
// it cannot read.
func (n *Node) checkBodies() error {
	from, to := body.ChunkRows()
	return kv.Each(n.db, kv.Range{From: from, To: to}, func(key, value []byte) error {
		if _, placed := body.Placed(key, value); !placed || n.ctx.Err() != nil {
			return n.ctx.Err()
		}
		_, _, err := n.Spool().Canonical(key, value)
		if err == nil {
			return nil
		}
		if now, getErr := n.db.Get(key); now == nil && getErr == nil { // deleted meanwhile
			return nil
		}
		id, _ := body.ChunkOf(key)
		return fmt.Errorf("body %s is unreadable in its new state (%w)", id, err)
	})
}

// checkSameHistory returns an error if the cluster lacks the last entry that a damaged state had applied.
// The node was then diverged too, and the repair has hidden that.
func (n *Node) checkSameHistory(dir string) error {
	data, err := host.ReadFile(n.host.FS, path.Join(dir, datadir.AppliedName), appliedBytes)
	applied := decodeApplied(data)
	if err != nil && !errors.Is(err, fs.ErrNotExist) || len(data) > 0 && applied == (standing{}) {
		return errors.New("its former log position is unreadable, so the cluster may lack entries that it had applied")
	}
	excluded, err := machine.HistoryExcludes(n.db, applied.Index, applied.Term)
	if excluded {
		return fmt.Errorf("the cluster lacks log entry %d, which the node had applied", applied.Index)
	}
	return err
}
