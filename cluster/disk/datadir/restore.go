package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/inbox"
	accountmove "bsmtpd/account/move"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
)

// restoringName is a marker file that exists while a restore is incomplete.
const restoringName = "restoring"

// RestoreOptions configures Restore.
type RestoreOptions struct {
	Dir  string    // the new data directory, which must be missing or empty
	Node string    // name of the restored node
	Now  mail.Time // current wall time

	Keyring atrest.Keyring // decrypts the backup and encrypts the directory

	// SuspendDelivery suspends all delivery until the operator resumes it. Mail that was delivered after the backup
	// was made would otherwise be delivered again as soon as the node starts.
	SuspendDelivery bool

	TestCopy bool // see Identity.TestCopy

	// Bodies, if not nil, stores the chunks that RestoreParts receives apart from the stream. It is called once the
	// state has all other records.
	Bodies BodyImporter
}

// BodyImporter adds body chunks to the state of the new cluster with the given ID.
type BodyImporter func(db *kv.Store, cluster string, now mail.Time, chunks ChunkSource) error

// Restore creates a data directory from the output of cluster.Node.Backup. The result is the only node of a new
// cluster, with all mail, accounts and settings, but no member records, web sessions or emergency inbox links. An
// incomplete or damaged backup is rejected and leaves no files behind.
func Restore(h host.Host, o RestoreOptions, r io.Reader) (dump.Info, error) {
	return RestoreParts(h, o, func() (*dump.Reader, error) {
		plaintext, err := atrest.Unseal(r, o.Keyring)
		if err != nil {
			return nil, err
		}
		return dump.Open(plaintext)
	}, nil)
}

// ChunkSource calls put with the record of each body chunk, in key order.
type ChunkSource func(put func(key, value []byte) error) error

// RestoreParts is like Restore for the stream that open returns. If chunks is not nil, it supplies the body chunks,
// and the stream must have none.
func RestoreParts(h host.Host, o RestoreOptions, open func() (*dump.Reader, error), chunks ChunkSource) (dump.Info, error) {
	created, err := prepareTarget(h, o.Dir)
	if err != nil {
		return dump.Info{}, err
	}
	in, err := open()
	if err == nil {
		err = restoreState(h, o, in, chunks)
	}
	if err != nil {
		return dump.Info{}, errors.Join(restoreError(err), removePartialRestore(h.FS, o.Dir, created))
	}
	return in.Info(), nil
}

func restoreError(err error) error {
	if mail.KindOf(err) == mail.Broken {
		return fmt.Errorf("nothing was restored, because the backup is incomplete or damaged (%w); use another copy or another backup", err)
	}
	return fmt.Errorf("nothing was restored: %w", err)
}

// prepareTarget checks that dir is missing or empty, and reports whether it is missing. It removes the remains of
// an interrupted restore.
func prepareTarget(h host.Host, dir string) (fresh bool, err error) {
	names, err := h.FS.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("read data directory: %w", err)
	}
	if slices.Contains(names, restoringName) && !slices.Contains(names, IdentityName) {
		return false, removePartialRestore(h.FS, dir, false)
	}
	names = slices.DeleteFunc(names, func(n string) bool { return n == "lost+found" || n == restoringName+".tmp" })
	if len(names) > 0 {
		return false, mail.Failf(mail.Conflict, "data directory %s is not empty (%s); specify a new or empty directory, or move this one aside", dir, names[0])
	}
	return false, nil
}

// removePartialRestore deletes the files of an incomplete restore, the marker last. If created is set, it also
// deletes dir.
func removePartialRestore(fsys host.FS, dir string, created bool) error {
	var errs []error
	for _, name := range []string{IdentityName, IdentityName + ".tmp", StateDir, LogDir, SnapshotDir, MirrorDir, SkippedDir,
		testCopyName, testCopyName + ".tmp",
		atrest.KeyStoreName, atrest.KeyStoreName + ".tmp", atrest.KeyStoreCopyName, atrest.KeyStoreCopyName + ".tmp", restoringName + ".tmp", restoringName} {
		if err := fsys.RemoveAll(path.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if created && len(errs) == 0 {
		if err := fsys.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 {
		return fmt.Errorf("clear %s: %w", dir, errors.Join(errs...))
	}
	return nil
}

func restoreState(h host.Host, o RestoreOptions, in *dump.Reader, chunks ChunkSource) error {
	firstChunk, _ := body.ChunkKeyRange()
	id, imported := SingleNodeIdentity(h, o.Node, o.Now), chunks
	if id.RestoredFrom = in.Header.Cluster; o.Bodies != nil {
		chunks = nil
	}
	return createNode(h, o, id, func(db *kv.Store, scratch string) (*raft.SnapshotMeta, error) {
		meta := snapshots.SingleNodeMeta(o.Node, in.Header.Applied, in.Header.Term)
		err := db.Replace(scratch, func(put func(key, value []byte) error) error {
			return in.Import(LocalRecords(originOf(meta)), func(key, value []byte) error {
				if chunks != nil && bytes.Compare(key, firstChunk) >= 0 { // true at the latest for the local records
					if err := chunks(put); err != nil {
						return err
					}
					chunks = nil
				}
				if bytes.HasPrefix(key, []byte(membership.Prefix)) {
					return nil
				}
				if body.RemoteKeys().Contains(key) { // the new cluster would share the objects of the old one
					return mail.Fail(mail.Denied, "this is a snapshot that refers to an object store, not a complete backup")
				}
				return put(key, value)
			})
		})
		if err == nil {
			err = accountmove.CloseRestored(kv.Direct{Store: db}, max(o.Now, in.Header.Now), mail.NewID(in.Header.Applied, mail.MaxPlace))
		}
		if err == nil {
			err = inbox.DeleteAll(kv.Direct{Store: db})
		}
		if err == nil {
			err = users.DeleteAllSessions(kv.Direct{Store: db})
		}
		if err == nil && o.SuspendDelivery {
			err = suspendDelivery(db, max(o.Now, in.Header.Now))
		}
		if err == nil && o.Bodies != nil {
			err = o.Bodies(db, id.Cluster, max(o.Now, in.Header.Now), imported)
		}
		return meta, err
	})
}

// suspendDelivery suspends all delivery in a state that no node has opened yet.
func suspendDelivery(db *kv.Store, now mail.Time) error {
	tx := db.Begin()
	suspend := spool.Suspend{Scope: spool.ScopeAll, By: "restore", Reason: "restored from a backup; check the queues before resuming"}
	if err := suspend.Apply(&spool.Txn{Tx: tx, Now: now}); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

// originOf is the Origin of a state that ends exactly at a snapshot.
func originOf(meta *raft.SnapshotMeta) Origin {
	return Origin{ID: meta.ID, Index: meta.Index, Term: meta.Term, Applied: meta.Index}
}

// stateFiller fills an empty state store, and returns the snapshot after which the log begins. scratch is the
// temporary directory for kv.Store.Replace.
type stateFiller func(db *kv.Store, scratch string) (*raft.SnapshotMeta, error)

// createNode makes the data directory of the only node of a new cluster. It writes the identity last.
func createNode(h host.Host, o RestoreOptions, id Identity, fill stateFiller) error {
	if err := beginRestore(h, o.Dir); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	if id.TestCopy = o.TestCopy; id.TestCopy {
		if err := markTestCopy(h.FS, o.Dir); err != nil {
			return err
		}
	}
	keyStore, err := Unlock(h, o.Dir, id, o.Keyring)
	if err == nil {
		_, err = keyStore.Apply(o.Keyring, false, func() error { id.Format = FormatEncrypted; return nil })
	}
	if err != nil {
		return err
	}
	meta, protocol, err := fillState(h.FS, o.Dir, keyStore.Keys, fill)
	if err != nil {
		return err
	}
	id.Protocol = max(id.Protocol, protocol)
	if err := raftlog.CreateEmpty(h.FS, path.Join(o.Dir, LogDir), meta.Term); err != nil {
		return fmt.Errorf("initialize the Raft log: %w", err)
	}
	if err := snapshots.NewOffline(h.FS, path.Join(o.Dir, SnapshotDir)).SaveMeta(meta); err != nil {
		return fmt.Errorf("initialize the Raft log: %w", err)
	}
	if err := WriteIdentity(h, o.Dir, id); err != nil {
		return err
	}
	if err := h.FS.Remove(path.Join(o.Dir, restoringName)); err != nil {
		return err
	}
	return host.SyncDir(h.FS, o.Dir)
}

// beginRestore creates the data directory, then the restoringName marker, and then the subdirectories.
func beginRestore(h host.Host, dir string) error {
	if err := h.FS.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := host.SyncDir(h.FS, h.FS.PathDir(dir)); err != nil {
		return err
	}
	if err := h.FS.Chmod(dir, 0o700); err != nil {
		return err
	}
	if err := host.WriteFile(h.FS, path.Join(dir, restoringName), nil); err != nil {
		return err
	}
	for _, sub := range []string{StateDir, LogDir, SnapshotDir} {
		if err := h.FS.MkdirAll(path.Join(dir, sub), 0o700); err != nil {
			return err
		}
	}
	return host.SyncDir(h.FS, dir)
}

// fillState creates the state database, and returns the protocol version that it requires.
func fillState(fsys host.FS, dir string, keys *atrest.Keys, fill stateFiller) (meta *raft.SnapshotMeta, protocol int, err error) {
	db, err := OpenState(fsys, dir, DiscardLogger{}, kv.Options{FS: keys.WrapFS(fsys)})
	if err != nil {
		return nil, 0, err
	}
	if meta, err = fill(db, snapshots.NewOffline(fsys, path.Join(dir, SnapshotDir)).TablesDir()); err == nil {
		protocol, err = machine.ActiveProtocol(db)
	}
	if err == nil {
		err = db.Flush()
	}
	return meta, protocol, errors.Join(err, db.Close())
}

// FreeSpace returns the free space on the disk of dir, which need not exist yet.
func FreeSpace(fsys host.FS, dir string) (free int64, known bool) {
	for {
		disk, err := fsys.GetDiskUsage(dir)
		if err == nil || fsys.PathDir(dir) == dir {
			return int64(disk.AvailBytes), err == nil && disk.TotalBytes > 0
		}
		dir = fsys.PathDir(dir)
	}
}
