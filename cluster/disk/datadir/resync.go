package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// A resync replaces the log and state of a cluster member with the leader's. It is requested by a
// marker file, and the next start carries it out. The old files are moved into a subdirectory, which
// is itself a data directory for offline commands. Every step can be repeated after a crash.

// Names in a data directory.
const (
	AppliedName    = "applied"   // position of the last applied log entry
	DivergedPrefix = "diverged-" // old state that may hold the only copy of messages; an operator removes it
	DamagedPrefix  = "damaged-"  // old state that the node removes once the new state is known to replace it

	resyncName     = "resync.json"
	reasonName     = "reason.json" // copy of the marker in the subdirectory
	maxResyncBytes = 64 << 10      // size limit of the marker
	maxReasonBytes = 2 << 10       // size limit of Resync.Reason
	maxCopyBytes   = 1 << 20       // size limit of the identity and data key files
	maxOldDirs     = 8             // subdirectories per prefix
)

// Resync is the content of the marker. The marker exists from the request until the node has caught up.
type Resync struct {
	Reason   string `json:"reason"`
	Diverged bool   `json:"diverged,omitempty"` // the old state's messages must be requeued
	Manual   bool   `json:"manual,omitempty"`   // an operator asked for it; equal logs do not imply equal state

	// The node's Raft promises. It may have voted in any term up to Term, and has acknowledged its log
	// up to LastIndex and LastTerm. If Unknown is set, these are only lower bounds, because the log
	// could not be read.
	Term      uint64 `json:"term"`
	LastIndex uint64 `json:"last_index"`
	LastTerm  uint64 `json:"last_term"`
	Unknown   bool   `json:"unknown,omitempty"`

	// The last entry that the node knew to be committed; zero if that is not recorded.
	CommitIndex uint64 `json:"commit_index,omitempty"`
	CommitTerm  uint64 `json:"commit_term,omitempty"`

	OldDir string `json:"old_dir,omitempty"` // name of the subdirectory; empty until the resync has begun
	Moved  bool   `json:"moved,omitempty"`   // the old files are in OldDir
}

// RequestResync makes the next start discard the node's log and state, and fetch both from the leader.
// It reads neither, so it works when they are damaged. A running node must stop afterwards. A start
// ignores the request if the node has no other voting member.
func RequestResync(h host.Host, dir, reason string) error {
	return Resync{Reason: reason}.Request(h, dir)
}

// Request is like RequestResync, but saves all fields of r. It keeps the promises of an unfinished resync.
func (r Resync) Request(h host.Host, dir string) error {
	earlier, err := LoadResync(h, dir)
	if err != nil {
		return err
	}
	if earlier != nil {
		if !earlier.Moved && (earlier.OldDir != "" || earlier.Diverged) {
			return nil // the earlier request covers the same files
		}
		r.RaisePromises(earlier.Term, earlier.LastIndex, earlier.LastTerm)
		r.Unknown, r.CommitIndex, r.CommitTerm = earlier.Unknown, earlier.CommitIndex, earlier.CommitTerm
	}
	r.Reason = mail.Truncate(r.Reason, maxReasonBytes)
	return r.Save(h, dir)
}

// IsForked reports whether the old log conflicts with the leader's. The promises then come from the
// leader's log alone.
func (r *Resync) IsForked() bool { return r.Diverged && !r.Manual }

// RaisePromises adds a term and a log position to the promises.
func (r *Resync) RaisePromises(term, lastIndex, lastTerm uint64) {
	r.Term = max(r.Term, term, lastTerm)
	if lastTerm > r.LastTerm || lastTerm == r.LastTerm && lastIndex > r.LastIndex {
		r.LastIndex, r.LastTerm = lastIndex, lastTerm
	}
}

// LoadResync reads the marker. It returns nil if there is none.
func LoadResync(h host.Host, dir string) (*Resync, error) {
	return readResync(h, path.Join(dir, resyncName))
}

// LoadOldResync returns the request for which an old state was moved into oldDir, or nil if that is not recorded.
func LoadOldResync(h host.Host, oldDir string) (*Resync, error) {
	return readResync(h, path.Join(oldDir, reasonName))
}

func readResync(h host.Host, name string) (*Resync, error) {
	data, err := host.ReadFile(h.FS, name, maxResyncBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r := new(Resync)
	if err := json.Unmarshal(data, r); err != nil {
		return nil, mail.Failf(mail.Broken, "%s is damaged: %v", name, err)
	}
	return r, nil
}

// Save writes the marker durably.
func (r *Resync) Save(h host.Host, dir string) error { return r.write(h, path.Join(dir, resyncName)) }

func (r *Resync) write(h host.Host, name string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.FS, name, append(data, '\n'))
}

// Begin moves the old log and state into r.OldDir, unless that has been done. The data directory then
// looks like that of a node that has just joined.
func (r *Resync) Begin(h host.Host, dir, node string, keyring atrest.Keyring) error {
	if r.Moved {
		return nil
	}
	id, err := readIdentity(h, dir, node, []string{LogDir, StateDir, SnapshotDir}) // tolerates missing subdirectories
	if err != nil {
		return err
	}
	switch lock, err := h.FS.Lock(path.Join(dir, StateDir, "LOCK")); {
	case err == nil:
		defer lock.Close()
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("lock the state store; is a server running on it? %w", err)
	}
	if r.OldDir == "" {
		if err := r.prepare(h, dir, id, keyring); err != nil {
			return err
		}
	}
	old := path.Join(dir, r.OldDir)
	if err := r.makeOldDir(h, dir, old); err != nil {
		return err
	}
	id.Ready, id.Joined = false, true // Joined keeps the first node from bootstrapping a second cluster
	if err := WriteIdentity(h, dir, id); err != nil {
		return err
	}
	for _, name := range []string{AppliedName, LogDir, SnapshotDir, RetainedDir, StateDir} {
		if err := move(h.FS, dir, old, name); err != nil {
			return err
		}
	}
	r.Moved = true
	return r.Save(h, dir)
}

// prepare saves the promises and the name of the subdirectory in the marker, before any file is moved.
func (r *Resync) prepare(h host.Host, dir string, id Identity, keyring atrest.Keyring) error {
	keyStore, err := Unlock(h, dir, id, keyring)
	if err != nil {
		return err
	}
	if !r.IsForked() && !r.readPromises(h.FS, dir, keyStore.Keys) {
		r.Unknown = true
	}
	prefix := DamagedPrefix
	if r.Diverged {
		prefix = DivergedPrefix
	}
	existing, err := OldDirs(h, dir, prefix)
	if err != nil {
		return err
	}
	for i := 1; i <= maxOldDirs; i++ {
		if name := fmt.Sprint(prefix, i); !slices.Contains(existing, name) {
			r.OldDir = name
			return r.Save(h, dir)
		}
	}
	return mail.Failf(mail.Limit, "there are already %d directories named %s*; move them to another disk", maxOldDirs, prefix)
}

// readPromises adds the term and the end of the log, and reports whether both could be read.
func (r *Resync) readPromises(fsys host.FS, dir string, keys *atrest.Keys) bool {
	log, err := raftlog.Check(fsys, keys, path.Join(dir, LogDir), math.MaxUint64, false)
	if err != nil {
		return false
	}
	r.RaisePromises(log.Bounds().Term, 0, 0)
	metas, err := snapshots.NewOffline(fsys, path.Join(dir, SnapshotDir)).List()
	if len(metas) > 0 {
		r.RaisePromises(0, metas[0].Index, metas[0].Term)
	}
	last := log.Last()
	if err != nil || log.MarkerProblem != "" || last < log.Synced || last == 0 {
		return false
	}
	var entry raft.Log
	if log, err = raftlog.Check(fsys, keys, path.Join(dir, LogDir), last-1, true); err != nil || log.GetLog(last, &entry) != nil {
		return false
	}
	r.RaisePromises(0, last, entry.Term)
	return true
}

// makeOldDir creates the subdirectory, with its own copy of the identity and the data keys.
func (r *Resync) makeOldDir(h host.Host, dir, old string) error {
	if err := errors.Join(h.FS.MkdirAll(old, 0o700), host.SyncDir(h.FS, dir)); err != nil {
		return err
	}
	for _, name := range []string{atrest.KeyStoreName, atrest.KeyStoreCopyName, IdentityName} {
		if _, err := h.FS.Stat(path.Join(old, name)); err == nil {
			continue // the original may have been changed since
		}
		data, err := host.ReadFile(h.FS, path.Join(dir, name), maxCopyBytes)
		if err == nil {
			err = host.WriteFile(h.FS, path.Join(old, name), data)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.write(h, path.Join(old, reasonName))
}

// move renames a file or folder durably. An existing target is the result of an interrupted move, and is kept.
func move(fsys host.FS, from, to, name string) error {
	_, err := fsys.Stat(path.Join(to, name))
	switch {
	case err == nil:
		if err = host.SyncDir(fsys, to); err == nil {
			err = fsys.RemoveAll(path.Join(from, name))
		}
	case errors.Is(err, fs.ErrNotExist):
		err = fsys.Rename(path.Join(from, name), path.Join(to, name))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := host.SyncDir(fsys, to); err != nil {
		return err
	}
	return host.SyncDir(fsys, from)
}

// OldDirs returns the sorted names of the subdirectories with DivergedPrefix or DamagedPrefix.
func OldDirs(h host.Host, dir, prefix string) ([]string, error) {
	names, err := h.FS.List(dir)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
	slices.Sort(names)
	return names, err
}

// FinishResync removes the marker when the node has caught up. It keeps the old state, and does
// nothing if another resync has been requested meanwhile.
func FinishResync(h host.Host, dir string) error {
	if r, err := LoadResync(h, dir); err != nil || r == nil || !r.Moved {
		return err
	}
	return CancelResync(h, dir)
}

// CancelResync removes the marker.
func CancelResync(h host.Host, dir string) error {
	return errors.Join(h.FS.Remove(path.Join(dir, resyncName)), host.SyncDir(h.FS, dir))
}
