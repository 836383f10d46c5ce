package raftlog

import (
	"errors"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/disk/fulldisk"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/types"
)

// Suffix is the file name extension of segments.
const Suffix = ".wal"

const writeCategory = vfs.WriteCategoryUnspecified

// walFS adapts host.FS to raft-wal's file system interface, so that simulations can inject disk failures.
type walFS struct {
	fs           host.FS
	segmentBytes int64
	*fulldisk.Retrier
}

var _ types.VFS = walFS{}

// ListDir implements types.VFS.
func (w walFS) ListDir(dir string) ([]string, error) {
	names, err := w.fs.List(dir)
	slices.Sort(names)
	return names, err
}

// Create implements types.VFS. The directory entry is durable when it returns. It waits and retries if resources
// are exhausted, because raft-wal never retries a failed segment creation.
func (w walFS) Create(dir, name string, size uint64) (f types.WritableFile, err error) {
	err = w.Retry("the next Raft log segment", func() error {
		f, err = w.create(dir, name, size)
		return err
	})
	return f, err
}

func (w walFS) create(dir, name string, size uint64) (types.WritableFile, error) {
	fullPath := path.Join(dir, name)
	if _, err := w.fs.Stat(fullPath); err == nil {
		return nil, &fs.PathError{Op: "create", Path: fullPath, Err: fs.ErrExist}
	}
	f, err := w.fs.OpenReadWrite(fullPath, writeCategory)
	if err != nil {
		return nil, err
	}
	// Preallocate now, so that the space is available when mail must be written.
	err = fulldisk.Preallocate(f, 0, int64(size), true)
	if err == nil {
		err = errors.Join(f.Sync(), host.SyncDir(w.fs, dir))
	}
	if err != nil {
		err = errors.Join(err, f.Close())
	} else if file, derr := w.openDirect(fullPath, f, int64(size)); derr == nil {
		return file, nil
	} else {
		err = derr
	}
	// The partial file may have used up the free space, and a retry starts from scratch.
	return nil, errors.Join(err, w.fs.Remove(fullPath))
}

// Delete implements types.VFS.
func (w walFS) Delete(dir, name string) error {
	if err := w.fs.Remove(path.Join(dir, name)); err != nil {
		return err
	}
	return host.SyncDir(w.fs, dir)
}

// OpenReader implements types.VFS.
func (w walFS) OpenReader(dir, name string) (types.ReadableFile, error) {
	return w.fs.Open(path.Join(dir, name))
}

// OpenWriter implements types.VFS. It checks that the file exists, because OpenReadWrite would create it.
func (w walFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	fullPath := path.Join(dir, name)
	if _, err := w.fs.Stat(fullPath); err != nil {
		return nil, err
	}
	f, err := w.fs.OpenReadWrite(fullPath, writeCategory)
	if err != nil {
		return nil, err
	}
	// A crash may have interrupted the preallocation.
	if err := fulldisk.Preallocate(f, 0, w.segmentBytes, true); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return w.openDirect(fullPath, f, w.segmentBytes)
}

// openDirect wraps a writable segment so that large writes bypass the page cache. The result preallocates more
// space on demand, because the last write to a segment may extend past allocated.
func (w walFS) openDirect(name string, f vfs.File, allocated int64) (types.WritableFile, error) {
	second, err := w.fs.OpenReadWrite(name, writeCategory)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if f, err = host.Direct(f, second); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return walFile{&fulldisk.PreallocFile{File: f, Retrier: w.Retrier, Label: "the Raft log", Allocated: allocated}}, nil
}

// walFile is a writable segment file. Sync only syncs data: the space is preallocated, and the only other metadata
// that matters is the file size, which a data sync includes.
type walFile struct{ *fulldisk.PreallocFile }

func (f walFile) Sync() error { return f.File.SyncData() }
