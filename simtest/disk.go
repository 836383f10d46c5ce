package simtest

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// disk is a node's simulated file system, used until the next power failure. It counts write operations, so that
// the power can fail at any of them and not only when the node is idle.
//
// The Raft log directory is stored in a logDisk, and everything else in Pebble's crashable file system.
type disk struct {
	host.FS
	mem *crashfs.FS
	log *logDisk

	linksLog  bool      // Raft log segments can be hard-linked, so that nodes retain them instead of copying mail out
	linkTimes *sync.Map // modification times of the linked segments, by path, because the links are copies

	written  atomic.Int64 // bytes
	ops      atomic.Int64
	failAtOp atomic.Int64 // value of ops at which onFail is called; 0 for never
	onFail   func()       // called by the writing goroutine, before the write

	onWrite atomic.Pointer[func()] // if set, called before every write operation

	syncDelay atomic.Int64          // duration of a Raft log sync, in nanoseconds
	writeErr  atomic.Pointer[error] // if set, writes fail with this error; see canInjectError
	failedAt  atomic.Int64          // when writes began to fail, in Unix nanoseconds
}

// newDisk returns an empty disk.
func newDisk() *disk { return newDiskFrom(crashfs.New(), newLogDisk()) }

func newDiskFrom(mem *crashfs.FS, log *logDisk) *disk {
	return &disk{FS: host.MemFS(mem), mem: mem, log: log, linkTimes: &sync.Map{}}
}

// isLogFile reports whether name is in the Raft log directory.
func isLogFile(name string) bool { return path.Dir(name) == logDirName }

const logDirName = dataDir + "/log"

// afterCrash returns the disk as it would be after a power failure now. Synced data survives. Each unsynced block
// and directory entry survives with a probability of percent in 100.
func (d *disk) afterCrash(percent int, rng *rand.Rand) *disk {
	next := newDiskFrom(d.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}), d.log.afterCrash(percent, rng))
	next.linksLog, next.linkTimes = d.linksLog, d.linkTimes
	return next
}

// failAfter arranges for onFail to be called at the nth write operation from now.
func (d *disk) failAfter(n int64, onFail func()) {
	d.onFail = onFail
	d.failAtOp.Store(d.ops.Load() + n)
}

// beginWrite counts a write operation on the named file, triggers a fault that is due, and returns the injected
// error, if any.
func (d *disk) beginWrite(name string) error {
	if f := d.onWrite.Load(); f != nil {
		(*f)()
	}
	if d.ops.Add(1) == d.failAtOp.Load() {
		d.onFail()
	}
	if err := d.writeErr.Load(); err != nil && canInjectError(name) {
		return &fs.PathError{Op: "write", Path: name, Err: *err}
	}
	return nil
}

// canInjectError reports whether write errors can be simulated for a file. Pebble never releases its locks after a
// fatal error, and waiting for a lock hangs a synctest bubble. Errors in the state store are therefore left to the
// tests of package cluster.
func canInjectError(name string) bool { return !strings.HasPrefix(name, dataDir+"/state") }

// setFree sets the free space that the disk reports, in bytes.
func (d *disk) setFree(free uint64) {
	d.mem.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: free, TotalBytes: diskBytes, UsedBytes: diskBytes - free})
}

// isNearlyFull reports whether less than a quarter of the disk is free.
func (d *disk) isNearlyFull() bool {
	usage, err := d.mem.GetDiskUsage(dataDir)
	return err == nil && usage.AvailBytes < diskBytes/4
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
	info, err := d.FS.Stat(name)
	if modTime, ok := d.linkTimes.Load(name); ok && err == nil {
		return logFileInfo{name, info.Size(), modTime.(time.Time)}, nil
	}
	return info, err
}

// ReuseForWrite implements vfs.FS.
func (d *disk) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := d.beginWrite(to); err != nil {
		return nil, err
	}
	return d.wrap(to, newOpenResult(d.FS.ReuseForWrite(from, to, c)))
}

// openResult holds the results of opening a file, so that they can be passed to wrap as one argument.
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

// moveLog renames the Raft log directory in one durable step. Its files move from the logDisk to the main file
// system.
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

// Link implements vfs.FS. A link to a Raft log segment is a copy in the main file system, which is equivalent because
// only sealed segments are linked. As with any link, the new name is not durable until its directory is synced.
func (d *disk) Link(from, to string) error {
	if err := d.beginWrite(to); err != nil {
		return err
	}
	if !isLogFile(from) || !d.linksLog {
		return d.FS.Link(from, to)
	}
	segment, err := d.log.open(from, false, false)
	if err != nil {
		return err
	}
	if info, err := segment.Stat(); err == nil {
		d.linkTimes.Store(to, info.ModTime())
	}
	temp := "/" + path.Base(from)
	f, err := d.FS.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, segment)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = d.FS.Link(temp, to)
	}
	return errors.Join(err, d.FS.Remove(temp))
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

// diskFile is an open file whose writes and syncs are counted by its disk and subject to injected faults.
type diskFile struct {
	vfs.File
	disk *disk
	name string
}

func (f diskFile) Write(p []byte) (int, error) {
	if err := f.disk.beginWrite(f.name); err != nil {
		return 0, err
	}
	f.disk.written.Add(int64(len(p)))
	return f.File.Write(p)
}

func (f diskFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.disk.beginWrite(f.name); err != nil {
		return 0, err
	}
	f.disk.written.Add(int64(len(p)))
	return f.File.WriteAt(p, off)
}

func (f diskFile) Sync() error {
	if err := f.disk.beginWrite(f.name); err != nil {
		return err
	}
	return f.File.Sync()
}

// SyncData implements vfs.File. The sync delay applies only to Raft log segments. Pebble and raft-wal hold locks
// while they sync other files, and waiting for a lock stops simulated time.
func (f diskFile) SyncData() error {
	if err := f.disk.beginWrite(f.name); err != nil {
		return err
	}
	if d := time.Duration(f.disk.syncDelay.Load()); d > 0 && strings.HasSuffix(f.name, ".wal") {
		time.Sleep(d)
	}
	return f.File.SyncData()
}
