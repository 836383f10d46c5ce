package simtest

import (
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// logDisk simulates a flat directory for the Raft log files. Pebble's crashable file system copies the whole file
// at every sync, which is too slow for a file that is synced after each small append. A logDisk copies only the
// data written since the previous sync.
type logDisk struct {
	mu         sync.Mutex // guards the fields below and the file contents
	files      map[string]*logFile
	synced     map[string]*logFile // the files map as of the last directory sync
	ignoreSync bool                // syncs succeed but do nothing; a crash loses all writes since disableSync
}

// logFile holds the current and the synced contents of a file.
type logFile struct {
	data, synced         []byte
	dirtyStart, dirtyEnd int // the range of data that may differ from synced
	modTime              time.Time
}

// logBlockSize is the unit in which a crash keeps or loses unsynced data.
const logBlockSize = 4096

func newLogDisk() *logDisk {
	return &logDisk{files: map[string]*logFile{}, synced: map[string]*logFile{}}
}

// afterCrash returns the directory as it would be after a power failure now; see disk.afterCrash.
func (d *logDisk) afterCrash(percent int, rng *rand.Rand) *logDisk {
	d.mu.Lock()
	defer d.mu.Unlock()
	survives := func() bool { return !d.ignoreSync && percent > 0 && rng.IntN(100) < percent }
	out := newLogDisk()
	all := maps.Clone(d.files)
	for name, f := range d.synced {
		if all[name] == nil {
			all[name] = f
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) { // sorted, so that rng is used reproducibly
		f := d.synced[name]
		if current := d.files[name]; current != f && survives() {
			f = current
		}
		if f != nil {
			out.files[name] = f.afterCrash(survives)
		}
	}
	out.synced = maps.Clone(out.files)
	return out
}

func (f *logFile) afterCrash(survives func() bool) *logFile {
	b := slices.Clone(f.synced)
	for offset := f.dirtyStart - f.dirtyStart%logBlockSize; offset < f.dirtyEnd; offset += logBlockSize {
		if !survives() {
			continue
		}
		end := min(offset+logBlockSize, len(f.data))
		if grow := end - len(b); grow > 0 {
			b = append(b, make([]byte, grow)...)
		}
		copy(b[offset:end], f.data[offset:end])
	}
	return &logFile{data: b, synced: slices.Clone(b), modTime: f.modTime}
}

func (d *logDisk) find(name string) (*logFile, error) {
	f := d.files[name]
	if f == nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return f, nil
}

// open opens a file. If create is set, a missing file is created. If truncate is set, the file is replaced by an
// empty one.
func (d *logDisk) open(name string, create, truncate bool) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, err := d.find(name)
	if truncate || err != nil && create {
		f, err = &logFile{modTime: time.Now()}, nil
		d.files[name] = f
	}
	if err != nil {
		return nil, err
	}
	return &logHandle{disk: d, f: f, name: name}, nil
}

func (d *logDisk) remove(name string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.find(name)
	delete(d.files, name)
	return err
}

func (d *logDisk) rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, err := d.find(from)
	if err == nil {
		d.files[to] = f
		delete(d.files, from)
	}
	return err
}

func (d *logDisk) list() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.files))
}

func (d *logDisk) stat(name string) (vfs.FileInfo, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, err := d.find(name)
	if err != nil {
		return nil, err
	}
	return logFileInfo{name, int64(len(f.data)), f.modTime}, nil
}

// logHandle is an open file on a logDisk.
type logHandle struct {
	disk   *logDisk
	f      *logFile
	name   string
	offset int // for Read and Write
}

var _ vfs.File = (*logHandle)(nil)

// ReadAt implements io.ReaderAt.
func (h *logHandle) ReadAt(p []byte, off int64) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if off >= int64(len(h.f.data)) {
		return 0, io.EOF
	}
	n := copy(p, h.f.data[off:])
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Read implements io.Reader.
func (h *logHandle) Read(p []byte) (int, error) {
	n, err := h.ReadAt(p, int64(h.offset))
	h.offset += n
	if n > 0 {
		err = nil
	}
	return n, err
}

// WriteAt implements io.WriterAt.
func (h *logHandle) WriteAt(p []byte, off int64) (int, error) {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	f, end := h.f, int(off)+len(p)
	lo := min(int(off), len(f.data))
	if grow := end - len(f.data); grow > 0 {
		f.data = append(f.data, make([]byte, grow)...)
	}
	copy(f.data[off:], p)
	if f.dirtyStart == f.dirtyEnd {
		f.dirtyStart, f.dirtyEnd = lo, end
	}
	f.dirtyStart, f.dirtyEnd = min(f.dirtyStart, lo), max(f.dirtyEnd, end)
	f.modTime = time.Now()
	return len(p), nil
}

// Write implements io.Writer.
func (h *logHandle) Write(p []byte) (int, error) {
	n, err := h.WriteAt(p, int64(h.offset))
	h.offset += n
	return n, err
}

// disableSync makes all earlier writes durable, and makes later syncs report success without doing anything.
func (d *logDisk) disableSync() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, f := range d.files {
		f.sync()
	}
	d.synced = maps.Clone(d.files)
	d.ignoreSync = true
}

// SyncData implements vfs.File.
func (h *logHandle) SyncData() error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if !h.disk.ignoreSync {
		h.f.sync()
	}
	return nil
}

func (f *logFile) sync() {
	if grow := len(f.data) - len(f.synced); grow > 0 {
		f.synced = append(f.synced, make([]byte, grow)...)
	}
	copy(f.synced[f.dirtyStart:f.dirtyEnd], f.data[f.dirtyStart:f.dirtyEnd])
	f.dirtyStart, f.dirtyEnd = 0, 0
}

// Sync implements vfs.File.
func (h *logHandle) Sync() error { return h.SyncData() }

// SyncTo implements vfs.File. It makes nothing durable.
func (h *logHandle) SyncTo(int64) (bool, error) { return false, nil }

// Stat implements vfs.File.
func (h *logHandle) Stat() (vfs.FileInfo, error) { return h.disk.stat(h.name) }

// Preallocate implements vfs.File. It does nothing, because the file is in memory.
func (h *logHandle) Preallocate(_, _ int64) error { return nil }

// Prefetch implements vfs.File.
func (h *logHandle) Prefetch(_, _ int64) error { return nil }

// Fd implements vfs.File.
func (h *logHandle) Fd() uintptr { return vfs.InvalidFd }

// Close implements vfs.File.
func (h *logHandle) Close() error { return nil }

// logDirHandle is the Raft log directory, opened so that it can be synced.
type logDirHandle struct {
	vfs.File // always nil; only Sync and Close are called
	disk     *logDisk
}

// Sync implements vfs.File. It makes the directory entries durable.
func (f logDirHandle) Sync() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if !f.disk.ignoreSync {
		f.disk.synced = maps.Clone(f.disk.files)
	}
	return nil
}

// Close implements vfs.File.
func (f logDirHandle) Close() error { return nil }

// logFileInfo implements vfs.FileInfo for a logFile.
type logFileInfo struct {
	name    string
	size    int64
	modTime time.Time
}

func (i logFileInfo) Name() string           { return path.Base(i.name) }
func (i logFileInfo) Size() int64            { return i.size }
func (i logFileInfo) Mode() os.FileMode      { return 0o600 }
func (i logFileInfo) ModTime() time.Time     { return i.modTime }
func (i logFileInfo) IsDir() bool            { return false }
func (i logFileInfo) Sys() any               { return nil }
func (i logFileInfo) DeviceID() vfs.DeviceID { return vfs.DeviceID{} }
