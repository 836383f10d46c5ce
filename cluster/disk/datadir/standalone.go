package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"syscall"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// A node without peers may change its identity in two ways: it can be renamed, and, if it has never held an account
// or mail, it can join another cluster. Both begin by writing the new identity with a marker (Identity.Renaming,
// Identity.MoveTo) and end by clearing the marker. The steps in between can be repeated after a crash.

// UnusedPrefix starts the name of a subdirectory with the files that a node had before it joined a cluster.
const UnusedPrefix = "unused-"

// IsAlone reports whether the identity and the peers file show a node without other members. It does not read the
// log or the state store, which have the final say.
func IsAlone(h host.Host, dir string, id Identity) bool {
	if id.Renaming {
		return true
	}
	if id.Joined && !id.Ready {
		return false
	}
	data, err := host.ReadFile(h.FS, path.Join(dir, PeersName), MaxPeersBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return !id.Joined
	}
	var p Peers
	return err == nil && json.Unmarshal(data, &p) == nil && !slices.ContainsFunc(p.Members, func(m Peer) bool { return m.Node != id.Node })
}

// NeedsRename reports whether the directory must be renamed before the named node can open it. It returns false if
// LoadIdentity rejects the directory for another reason.
func NeedsRename(h host.Host, dir, node string) (id Identity, needed bool) {
	id, fresh, err := LoadIdentity(h, dir, "", false)
	return id, err == nil && !fresh && (id.Node != node || id.Renaming) && IsAlone(h, dir, id)
}

// WrongNodeError returns the error for a directory that belongs to the node owner, and not to node.
func WrongNodeError(dir, owner, node string) error {
	return mail.Failf(mail.Denied, "data directory %s belongs to node %q, but this is node %q; check node.name and node.data_dir", dir, owner, node)
}

// NoClusterPortError returns the error for a node that has joined a cluster but has no cluster port.
func NoClusterPortError() error {
	return mail.Fail(mail.Invalid, "this node belongs to a multi-node cluster; set node.cluster.listen to an address that the other nodes can reach")
}

// CheckStopped returns an error that matches syscall.EAGAIN if another process has the directory open.
func CheckStopped(h host.Host, dir string) error {
	return withStateLock(h, dir, func() error { return nil })
}

// withStateLock calls fn while it holds the lock of the state store, if the directory has one.
func withStateLock(h host.Host, dir string, fn func() error) (err error) {
	var lock io.Closer
	switch lock, err = h.FS.Lock(path.Join(dir, StateDir, "LOCK")); {
	case err == nil:
		return errors.Join(fn(), lock.Close())
	case errors.Is(err, fs.ErrNotExist):
		return fn()
	case errors.Is(err, syscall.EAGAIN):
		return mail.Failf(mail.Conflict, "data directory %s is in use by another bsmtpd process; stop it first (systemctl stop bsmtpd): %w", dir, err)
	}
	return fmt.Errorf("lock the state store: %w", err)
}

// BeginMoveAside gives the directory the identity next, and reserves a subdirectory for the files of the current
// identity. FinishMoveAside must follow. The caller must have the state store open, which excludes other processes.
func BeginMoveAside(h host.Host, dir string, current, next Identity) (Identity, error) {
	for i := 1; next.MoveTo == ""; i++ {
		name := fmt.Sprint(UnusedPrefix, i)
		names, err := h.FS.List(path.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return next, err
		}
		// An interrupted call leaves at most an identity file.
		if !slices.ContainsFunc(names, func(n string) bool { return n != IdentityName && n != IdentityName+".tmp" }) {
			next.MoveTo = name
		}
	}
	if _, err := Create(h, path.Join(dir, next.MoveTo), current); err != nil {
		return next, err
	}
	return next, WriteIdentity(h, dir, next)
}

// FinishMoveAside moves the files of the previous identity to id.MoveTo, which becomes a data directory of its own,
// and then clears that field.
func FinishMoveAside(h host.Host, dir string, id Identity) error {
	return withStateLock(h, dir, func() error {
		for _, name := range []string{CertificateName, AuthorityName, PeersName, PeerLogsName, AppliedName, droppedName, MirrorDir,
			LogDir, SnapshotDir, RetainedDir, StateDir, atrest.KeyStoreName, atrest.KeyStoreCopyName} {
			if err := move(h.FS, dir, path.Join(dir, id.MoveTo), name); err != nil {
				return fmt.Errorf("move %s to %s: %w", name, path.Join(dir, id.MoveTo), err)
			}
		}
		id.MoveTo = ""
		return WriteIdentity(h, dir, id)
	})
}
