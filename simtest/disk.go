package simtest

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// disk is the file system of a node's machine until its power fails. It counts
// what changes it, so that the power can fail at any such moment, and not only
// when everything is at rest.
//
// The folder of the log is kept by logDisk, everything else by pebble's crashable
// file system.
type disk struct {
	host.FS
	mem *vfs.MemFS
	log *logDisk

	ops      atomic.Int64
	failAtOp atomic.Int64 // the change at which the power fails; 0: none
	onFail   func()       // called then, before the change is made, by whoever makes it

	syncDelay atomic.Int64          // how long it takes to sync what was written to the log, in nanoseconds
	writeErr  atomic.Pointer[error] // what changes end with, but for those of breakable
	failedAt  atomic.Int64          // when it broke, in nanoseconds since 1970
}

// newDisk makes an empty disk.
func newDisk() *disk { return newDiskFrom(vfs.NewCrashableMem(), newLogDisk()) }

func newDiskFrom(mem *vfs.MemFS, log *logDisk) *disk {
	return &disk{FS: host.MemFS(mem), mem: mem, log: log}
}

// isLogFile reports whether a file is one of the log's.
func isLogFile(name string) bool { return path.Dir(name) == logDirName }

const logDirName = dataDir + "/log"

// afterCrash is the disk as it is found after the power failed now: what was
// synced, and of the rest every block and name with a probability in percent.
func (d *disk) afterCrash(percent int, rng *rand.Rand) *disk {
	return newDiskFrom(d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}), d.log.afterCrash(percent, rng))
}

// failAfter lets the power fail at the n-th change from now.
func (d *disk) failAfter(n int64, onFail func()) {
	d.onFail = onFail
	d.failAtOp.Store(d.ops.Load() + n)
}

// beginWrite counts a change of a file, which goes wrong if the disk is broken.
func (d *disk) beginWrite(name string) error {
	if d.ops.Add(1) == d.failAtOp.Load() {
		d.onFail()
	}
	if err := d.writeErr.Load(); err != nil && canInjectError(name) {
		return &fs.PathError{Op: "write", Path: name, Err: *err}
	}
	return nil
}

// canInjectError reports whether a file's failure can be simulated. pebble holds its
// locks for ever when it gives up, and in a bubble nothing may wait for a lock; so
// the state database is left to the tests of cluster.
func canInjectError(name string) bool { return !strings.HasPrefix(name, dataDir+"/state") }

// setFree sets the free and total bytes that the system tells.
func (d *disk) setFree(free uint64) {
	d.mem.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: free, TotalBytes: diskBytes, UsedBytes: diskBytes - free})
}

const diskBytes = 100 << 30

// Create implements vfs.FS.
func (d *disk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.beginWrite(name); err != nil {
		return nil, err
	}
	if isLogFile(name) {
		return d.wrap(name, newOpenResult(d.log.open(name, true, true)))
	}
	return d.wrap(name, newOpenResult(d.FS.Create(name, c)))
}

// OpenReadWrite implements vfs.FS.
func (d *disk) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	if err := d.beginWrite(name); err != nil {
		return nil, err
	}
	if isLogFile(name) {
		return d.wrap(name, newOpenResult(d.log.open(name, true, false)))
	}
	return d.wrap(name, newOpenResult(d.FS.OpenReadWrite(name, c, o...)))
}

// Open implements vfs.FS.
func (d *disk) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if isLogFile(name) {
		return d.log.open(name, false, false)
	}
	return d.FS.Open(name, o...)
}

// OpenDir implements vfs.FS.
func (d *disk) OpenDir(name string) (vfs.File, error) {
	if name == logDirName {
		return d.wrap(name, newOpenResult(logDirHandle{disk: d.log}, nil))
	}
	return d.wrap(name, newOpenResult(d.FS.OpenDir(name)))
}

// List implements vfs.FS.
func (d *disk) List(dir string) ([]string, error) {
	if dir == logDirName {
		var out []string
		for _, name := range d.log.list() {
			out = append(out, path.Base(name))
		}
		return out, nil
	}
	return d.FS.List(dir)
}

// Stat implements vfs.FS.
func (d *disk) Stat(name string) (vfs.FileInfo, error) {
	if isLogFile(name) {
		return d.log.stat(name)
	}
	return d.FS.Stat(name)
}

// ReuseForWrite implements vfs.FS.
func (d *disk) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.beginWrite(to); err != nil {
		return nil, err
	}
	return d.wrap(to, newOpenResult(d.FS.ReuseForWrite(from, to, c)))
}

// openResult is what opening a file gives.
type openResult struct {
	f   vfs.File
	err error
}

func newOpenResult(f vfs.File, err error) openResult { return openResult{f, err} }

func (d *disk) wrap(name string, o openResult) (vfs.File, error) {
	if o.err != nil {
		return nil, o.err
	}
	return diskFile{o.f, d, name}, nil
}

// Rename implements vfs.FS.
func (d *disk) Rename(from, to string) error {
	if err := d.beginWrite(to); err != nil {
		return err
	}
	if isLogFile(from) {
		return d.log.rename(from, to)
	}
	if from == logDirName {
		return d.moveLog(to)
	}
	return d.FS.Rename(from, to)
}

// moveLog renames the log's folder in one durable step. Its files leave the logDisk.
func (d *disk) moveLog(to string) error {
	if err := d.FS.Rename(logDirName, to); err != nil {
		return err
	}
	d.log.mu.Lock()
	defer d.log.mu.Unlock()
	var err error
	for name, f := range d.log.files {
		err = errors.Join(err, host.WriteFile(d.FS, path.Join(to, path.Base(name)), f.data))
	}
	clear(d.log.files)
	clear(d.log.synced)
	return errors.Join(err, host.SyncDir(d.FS, path.Dir(to)), host.SyncDir(d.FS, dataDir))
}

// Remove implements vfs.FS.
func (d *disk) Remove(name string) error {
	if err := d.beginWrite(name); err != nil {
		return err
	}
	if isLogFile(name) {
		return d.log.remove(name)
	}
	return d.FS.Remove(name)
}

// MkdirAll implements vfs.FS.
func (d *disk) MkdirAll(dir string, perm os.FileMode) error {
	if err := d.beginWrite(dir); err != nil {
		return err
	}
	return d.FS.MkdirAll(dir, perm)
}

type diskFile struct {
	vfs.File
	disk *disk
	name string
}

func (f diskFile) Write(p []byte) (int, error) {
	if err := f.disk.beginWrite(f.name); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f diskFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.disk.beginWrite(f.name); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f diskFile) Sync() error {
	if err := f.disk.beginWrite(f.name); err != nil {
		return err
	}
	return f.File.Sync()
}

// SyncData implements vfs.File. Only the log's entries are synced slowly: elsewhere
// pebble and raft-wal hold locks meanwhile, and who waits for a lock stops the bubble.
func (f diskFile) SyncData() error {
	if err := f.disk.beginWrite(f.name); err != nil {
		return err
	}
	if d := time.Duration(f.disk.syncDelay.Load()); d > 0 && strings.HasSuffix(f.name, ".wal") {
		time.Sleep(d)
	}
	return f.File.SyncData()
}
