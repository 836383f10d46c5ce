package objstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
)

const (
	tempPrefix = ".bsmtpd-tmp-" // not a valid object name

	// abandonedAge is how long after its last write a temporary file is deleted, and how often a Dir searches for such
	// files. Deleting one that is still in use only makes its Put fail.
	abandonedAge = time.Hour

	writeBufferSize = 256 << 10
	maxPutAttempts  = 5 // a concurrent Delete may remove the object's empty directory
)

var errVanished = errors.New("the directory has disappeared; check that the file system is mounted")

// Dir is a Store with one file per object. Several processes may share it. New files and directories are accessible
// only to their owner. What root creates in an existing directory gets that directory's owner, so that root and the
// server's user can share a store.
//
// List holds the names of one directory in memory, so a large store should spread its objects over directories.
type Dir struct {
	fs   host.FS
	root string

	written     atomic.Bool // a Put has succeeded
	tempCount   atomic.Uint64
	nextCleanup atomic.Int64 // Unix time
}

var _ Store = (*Dir)(nil)

// NewDir returns the store in the directory root. A missing directory is an empty store, and the first Put creates it.
func NewDir(fsys host.FS, root string) *Dir { return &Dir{fs: fsys, root: path.Clean(root)} }

// String implements Store.
func (d *Dir) String() string { return d.root }

func (d *Dir) path(name string) string { return path.Join(d.root, name) }

// Put implements Store. It also calls RemoveAbandoned from time to time.
func (d *Dir) Put(ctx context.Context, name string, data []byte) error {
	if err := cmp.Or(CheckPut(name, data), ctx.Err()); err != nil {
		return err
	}
	now := time.Now()
	if next := d.nextCleanup.Load(); now.Unix() >= next && d.nextCleanup.CompareAndSwap(next, now.Add(abandonedAge).Unix()) {
		_ = d.RemoveAbandoned(ctx) // a leftover file only wastes space
	}
	err := d.put(ctx, name, data)
	for attempt := 1; attempt < maxPutAttempts && errors.Is(err, fs.ErrNotExist); attempt++ {
		err = d.put(ctx, name, data)
	}
	if err == nil {
		d.written.Store(true)
	}
	return d.explain("write", name, err)
}

func (d *Dir) put(ctx context.Context, name string, data []byte) error {
	dir := d.path(path.Dir(name))
	if err := d.makeDir(path.Dir(name)); err != nil {
		return err
	}
	// The temporary file is in the object's directory, because older versions of Landlock forbid moves between
	// directories.
	temp := path.Join(dir, fmt.Sprintf("%s%.64s-%x-%x-%x", tempPrefix, path.Base(name), time.Now().UnixNano(), os.Getpid(), d.tempCount.Add(1)))
	err := d.writeFile(ctx, temp, data)
	if err == nil {
		err = d.fs.Rename(temp, d.path(name))
	}
	if err != nil {
		_ = d.fs.Remove(temp) // otherwise RemoveAbandoned deletes it
		return err
	}
	// Another writer may have created a directory without syncing its parent yet, so all levels are synced.
	for err == nil && name != "." {
		name = path.Dir(name)
		err = d.syncDir(d.path(name))
	}
	return err
}

// makeDir creates the store's directory dir and its parents.
func (d *Dir) makeDir(dir string) error {
	if dir == "." {
		// A new root would let a job succeed although its earlier objects are gone.
		if _, err := d.fs.Stat(d.root); d.written.Load() && errors.Is(err, fs.ErrNotExist) {
			return errVanished
		}
		return d.makeRoot(d.root)
	}
	if err := d.makeDir(path.Dir(dir)); err != nil {
		return err
	}
	return host.InheritOwner(d.fs, d.path(dir)).MkdirAll(d.path(dir), 0o700)
}

// makeRoot durably creates dir, which is the root or one of its parents. It does not inherit an owner: a store that
// root creates in a user's home directory must not become readable by that user.
func (d *Dir) makeRoot(dir string) error {
	parent := path.Dir(dir)
	if _, err := d.fs.Stat(dir); parent == dir || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := d.makeRoot(parent); err != nil {
		return err
	}
	if err := d.fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return d.syncDir(parent)
}

// syncDir makes the entries of dir durable. Some network file systems do that without a sync and reject the call.
func (d *Dir) syncDir(dir string) error {
	err := host.SyncDir(d.fs, dir)
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

func (d *Dir) writeFile(ctx context.Context, name string, data []byte) error {
	f, err := host.InheritOwner(d.fs, name).Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	err = host.MakePrivate(f)
	buf := make([]byte, min(len(data), writeBufferSize)) // vfs.File.Write may modify its argument
	for len(data) > 0 && err == nil {
		n := copy(buf, data)
		data = data[n:]
		if _, err = f.Write(buf[:n]); err == nil {
			err = ctx.Err()
		}
	}
	if err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close(), ctx.Err()) // the sync may have hung for a long time
}

// Get implements Store. It does not follow a symbolic link in place of the object.
func (d *Dir) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := cmp.Or(CheckGet(name, offset, length), ctx.Err()); err != nil {
		return nil, err
	}
	f, err := d.fs.OpenRegular(d.path(name))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, host.ErrNotRegular) && d.isDir(name) {
		return nil, NewError(d, "read", name, ErrNotFound, nil)
	}
	if err != nil {
		return nil, d.explain("read", name, err)
	}
	file, ok := f.(io.ReaderAt)
	if !ok {
		f.Close()
		return nil, d.explain("read", name, errors.ErrUnsupported)
	}
	if length == ToEnd {
		length = 1<<63 - 1 - offset
	}
	return &fileReader{Closer: f, section: io.NewSectionReader(file, offset, length), ctx: ctx, dir: d, name: name}, nil
}

func (d *Dir) isDir(name string) bool {
	info, err := d.fs.Stat(d.path(name))
	return err == nil && info.IsDir()
}

// fileReader reads a range of an object's file.
type fileReader struct {
	io.Closer
	section *io.SectionReader
	ctx     context.Context
	dir     *Dir
	name    string
}

func (r *fileReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := r.section.Read(p)
	if err != io.EOF {
		err = r.dir.explain("read", r.name, err)
	}
	return n, err
}

// List implements Store.
func (d *Dir) List(ctx context.Context, dir string, fn func(Object) error) error {
	dir, err := CheckList(dir)
	if err != nil || dir != "" && d.isFile(dir) {
		return err
	}
	return d.walk(ctx, dir, func(name string, info fs.FileInfo) error {
		if o, listed := Describe(dir, name, info.Size(), info.ModTime()); listed {
			return fn(o)
		}
		return nil
	})
}

func (d *Dir) isFile(name string) bool {
	info, err := d.fs.Stat(d.path(name))
	return err == nil && !info.IsDir()
}

// isBrokenLink reports whether a top-level name is a symbolic link whose target is missing. Delete never removes a
// top-level directory, so no other name can be listed but missing.
func (d *Dir) isBrokenLink(name string) bool {
	if entries, _ := d.fs.List(d.root); !slices.Contains(entries, name) {
		return false
	}
	_, err := d.fs.Stat(d.path(name))
	return errors.Is(err, fs.ErrNotExist)
}

// walk calls fn for the files below dir. It treats a directory with an invalid name as a file.
func (d *Dir) walk(ctx context.Context, dir string, fn func(name string, info fs.FileInfo) error) error {
	entries, err := d.fs.List(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) && d.isBrokenLink(dir) {
		err = errVanished
	}
	if errors.Is(err, fs.ErrNotExist) {
		return ctx.Err()
	}
	if err != nil {
		return d.explain("list", dir, err)
	}
	slices.Sort(entries) // for reproducible simulations
	for _, entry := range entries {
		name := path.Join(dir, entry)
		valid := validName(name)
		info, err := d.fs.Stat(d.path(name))
		switch {
		case errors.Is(err, fs.ErrNotExist), err != nil && !valid: // deleted meanwhile, or not an object
			err = nil
		case err != nil:
			err = d.explain("list", name, err)
		case info.IsDir() && valid:
			err = d.walk(ctx, name, fn)
		case info.Mode().IsRegular() || !valid:
			err = fn(name, info)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// RemoveAbandoned deletes the temporary files of writers that crashed.
func (d *Dir) RemoveAbandoned(ctx context.Context) error {
	return d.walk(ctx, "", func(name string, info fs.FileInfo) error {
		if !strings.HasPrefix(path.Base(name), tempPrefix) || time.Since(info.ModTime()) < abandonedAge {
			return nil
		}
		if err := d.fs.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
			return d.explain("delete", name, err)
		}
		return nil
	})
}

// Delete implements Store. It also removes directories that become empty, except at the top level, where they may be
// mount points or symbolic links.
func (d *Dir) Delete(ctx context.Context, name string) error {
	if err := cmp.Or(CheckName(name), ctx.Err()); err != nil || d.isDir(name) {
		return err
	}
	if err := d.fs.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d.explain("delete", name, err)
	}
	// A missing object may have been removed by a process that crashed before its sync.
	dir := path.Dir(name)
	if err := d.syncDir(d.path(dir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d.explain("delete", name, err)
	}
	for ; strings.Contains(dir, "/"); dir = path.Dir(dir) {
		if entries, err := d.fs.List(d.path(dir)); err != nil || len(entries) > 0 || d.fs.Remove(d.path(dir)) != nil {
			break
		}
	}
	return nil
}

// explain converts a file system error to an *Error.
func (d *Dir) explain(op, name string, err error) error {
	if err == nil || err == context.Canceled || err == context.DeadlineExceeded {
		return err
	}
	var kind error
	if err == errVanished {
		kind = ErrUnreachable
	}
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case syscall.ENOSPC, syscall.EDQUOT:
		kind, err = ErrFull, fmt.Errorf("%w; free some space or use another location", errno)
	case syscall.EACCES, syscall.EPERM:
		kind, err = ErrDenied, fmt.Errorf("%w for user %s", errno, host.UserName(os.Geteuid()))
		if owner := host.OwnerName(d.fs, d.path(name)); owner != "" {
			err = fmt.Errorf("%w (the owner is %s)", err, owner)
		} else if owner := host.OwnerName(d.fs, d.root); owner != "" {
			err = fmt.Errorf("%w (the owner of the directory is %s)", err, owner)
		}
	case syscall.EROFS:
		kind, err = ErrDenied, errno
	case syscall.ENOTDIR:
		kind, err = ErrInvalid, fmt.Errorf("a part of the path is %w", errno)
	case syscall.ESTALE, syscall.ENOTCONN, syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ETIMEDOUT:
		kind, err = ErrUnreachable, fmt.Errorf("%w; check that the file system is mounted", errno)
	}
	return NewError(d, op, name, kind, err)
}
