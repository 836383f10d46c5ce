package raftlog

import (
	"errors"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/fulldisk"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/types"
)

// Suffix ends the names of the files.
const Suffix = ".wal"

const writeCategory = vfs.WriteCategoryUnspecified

// walFS lets raft-wal write through host.FS, so that a simulation can take its
// disk away.
type walFS struct {
	fs           host.FS
	segmentBytes int64 // bytes
	*fulldisk.Retrier
}

var _ types.VFS = walFS{}

// ListDir implements types.VFS.
func (w walFS) ListDir(dir string) ([]string, error) {
	names, err := w.fs.List(dir)
	slices.Sort(names)
	return names, err
}

// Create implements types.VFS: the file's name is durable when it returns.
// raft-wal does not come back to a segment that could not be begun, so it waits.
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
	// Room that is taken now cannot be missing when mail must be written.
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
	// It may have taken what room there was, and is begun again from nothing.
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

// OpenWriter implements types.VFS. OpenReadWrite would make a missing file.
func (w walFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	fullPath := path.Join(dir, name)
	if _, err := w.fs.Stat(fullPath); err != nil {
		return nil, err
	}
	f, err := w.fs.OpenReadWrite(fullPath, writeCategory)
	if err != nil {
		return nil, err
	}
	// A crash may have come before the segment had its room.
	if err := fulldisk.Preallocate(f, 0, w.segmentBytes, true); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return w.openDirect(fullPath, f, w.segmentBytes)
}

// openDirect makes a segment that is written to go past the kernel's cache, where much is
// written at once. The last write to a segment may need more room than was taken for it.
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

// walFile writes a segment. Its room is taken before; syncing data brings along the length,
// and that is all there is to it.
type walFile struct{ *fulldisk.PreallocFile }

func (f walFile) Sync() error { return f.File.SyncData() }
