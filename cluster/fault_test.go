package cluster

import (
	"os"
	"strings"
	"sync/atomic"
	"syscall"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failingFS answers every sync of a log segment with an I/O error once fail is
// set.
type failingFS struct {
	host.FS
	fail atomic.Bool
}

func (f *failingFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	if err != nil || !strings.HasSuffix(name, raftlog.Suffix) {
		return file, err
	}
	return &failingFile{file, f}, nil
}

type failingFile struct {
	vfs.File
	fs *failingFS
}

func (f *failingFile) SyncData() error {
	if f.fs.fail.Load() {
		return syscall.EIO
	}
	return f.File.SyncData()
}

// countingFS counts the operations that modify the disk, and calls a hook before a chosen one.
type countingFS struct {
	host.FS
	n, hookAt atomic.Int64
	hook      func()
}

func (c *countingFS) setHook(n int64, hook func()) { c.hookAt.Store(n); c.hook = hook }

func (c *countingFS) countWrite() {
	if c.n.Add(1) == c.hookAt.Load() {
		c.hook()
	}
}

func (c *countingFS) Create(name string, cat vfs.DiskWriteCategory) (vfs.File, error) {
	c.countWrite()
	f, err := c.FS.Create(name, cat)
	return &countingFile{f, c}, err
}

func (c *countingFS) OpenReadWrite(name string, cat vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	c.countWrite()
	f, err := c.FS.OpenReadWrite(name, cat, o...)
	return &countingFile{f, c}, err
}

func (c *countingFS) Rename(from, to string) error {
	c.countWrite()
	return c.FS.Rename(from, to)
}

func (c *countingFS) Remove(name string) error {
	c.countWrite()
	return c.FS.Remove(name)
}

func (c *countingFS) Link(from, to string) error {
	c.countWrite()
	return c.FS.Link(from, to)
}

func (c *countingFS) MkdirAll(dir string, perm os.FileMode) error {
	c.countWrite()
	return c.FS.MkdirAll(dir, perm)
}

type countingFile struct {
	vfs.File
	fs *countingFS
}

func (f *countingFile) Write(p []byte) (int, error) {
	f.fs.countWrite()
	return f.File.Write(p)
}

func (f *countingFile) WriteAt(p []byte, off int64) (int, error) {
	f.fs.countWrite()
	return f.File.WriteAt(p, off)
}

func (f *countingFile) Sync() error {
	f.fs.countWrite()
	return f.File.Sync()
}

func (f *countingFile) SyncData() error {
	f.fs.countWrite()
	return f.File.SyncData()
}
