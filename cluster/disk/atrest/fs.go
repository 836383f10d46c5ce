package atrest

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is a file system that encrypts new files with the current data key. Files without a header are read as
// plaintext. Rewrite converts a file to the current key, even while the file is open.
type FS struct {
	vfs.FS
	keys *Keys

	mu    sync.Mutex // guards paths and each pathState.refs
	paths map[string]*pathState
}

var _ vfs.FS = (*FS)(nil)

// WrapFS returns an encrypting FS on top of fsys. Only one FS at a time may use a directory.
func (k *Keys) WrapFS(fsys vfs.FS) *FS { return &FS{FS: fsys, keys: k, paths: map[string]*pathState{}} }

// pathState holds the lock and the open handles of a path that is in use.
type pathState struct {
	fs   *FS
	name string
	refs int

	sem      chan struct{} // path lock, with capacity 1; held to write, rewrite, open or remove the file
	open     []*file       // handles of the file now at this path; guarded by sem
	unlinked []*file       // handles of files formerly at this path; guarded by sem
}

// acquirePath locks a path and returns its state. The caller must call release.
func (s *FS) acquirePath(name string) *pathState {
	name = path.Clean(name)
	s.mu.Lock()
	p := s.paths[name]
	if p == nil {
		p = &pathState{fs: s, name: name, sem: make(chan struct{}, 1)}
		s.paths[name] = p
	}
	p.refs++
	s.mu.Unlock()
	p.sem <- struct{}{}
	return p
}

func (p *pathState) release() {
	<-p.sem
	p.unref()
}

func (p *pathState) unref() {
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	if p.refs--; p.refs == 0 {
		delete(p.fs.paths, p.name)
	}
}

// lock acquires the path lock for a caller that already has an open handle.
func (p *pathState) lock() (unlock func()) {
	p.sem <- struct{}{}
	return func() { <-p.sem }
}

func (p *pathState) newHandle(d *diskFile, writable bool) *file {
	f := &file{path: p, current: d, writable: writable}
	p.open = append(p.open, f)
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	p.refs++
	return f
}

// removeHandle unregisters f and reports whether it was open.
func (p *pathState) removeHandle(f *file) bool {
	before := len(p.open) + len(p.unlinked)
	matches := func(g *file) bool { return g == f }
	p.open, p.unlinked = slices.DeleteFunc(p.open, matches), slices.DeleteFunc(p.unlinked, matches)
	return len(p.open)+len(p.unlinked) < before
}

// markUnlinked records, if err is nil, that the open handles no longer refer to the file at this path. It returns
// err.
func (p *pathState) markUnlinked(err error) error {
	if err == nil {
		p.open, p.unlinked = nil, append(p.unlinked, p.open...)
	}
	return err
}

// writer returns the file's writable handle, or nil.
func (p *pathState) writer() *file {
	if i := slices.IndexFunc(p.open, func(f *file) bool { return f.writable }); i >= 0 {
		return p.open[i]
	}
	return nil
}

// Create implements vfs.FS.
func (s *FS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	p := s.acquirePath(name)
	defer p.release()
	created, err := s.keys.createFile(s.FS, name, c)
	if p.markUnlinked(err) != nil {
		return nil, err
	}
	return p.newHandle(created, true), nil
}

// Open implements vfs.FS.
func (s *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	p := s.acquirePath(name)
	defer p.release()
	opened, err := s.open(name, opts...)
	if err != nil {
		return nil, err
	}
	return p.newHandle(opened, false), nil
}

func (s *FS) open(name string, opts ...vfs.OpenOption) (*diskFile, error) {
	disk, err := s.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	format, err := s.keys.readFormat(disk, name)
	if err != nil {
		disk.Close()
		return nil, err
	}
	return &diskFile{fileFormat: format, disk: disk, refs: 1}, nil
}

// Stat implements vfs.FS. The size excludes the encryption header.
func (s *FS) Stat(name string) (vfs.FileInfo, error) {
	defer s.acquirePath(name).release()
	info, format, err := s.statFormat(name)
	if damaged := (*headerError)(nil); err != nil && !errors.As(err, &damaged) { // Open reports a damaged header
		return nil, err
	}
	if format.headerLen > 0 {
		info = payloadInfo{info, format.headerLen}
	}
	return info, nil
}

// statFormat returns a file's info and format. It never opens an empty file, which may be a lock file: closing any
// descriptor of that file would release the process's lock.
func (s *FS) statFormat(name string) (vfs.FileInfo, fileFormat, error) {
	info, err := s.FS.Stat(name)
	if err != nil || info.IsDir() || info.Size() == 0 || len(s.keys.set.Load().keys) == 0 {
		return info, fileFormat{}, err
	}
	disk, err := s.FS.Open(name)
	if err != nil {
		return nil, fileFormat{}, err
	}
	defer disk.Close()
	format, err := s.keys.readFormat(disk, name)
	return info, format, err
}

// Remove implements vfs.FS.
func (s *FS) Remove(name string) error {
	p := s.acquirePath(name)
	defer p.release()
	return p.markUnlinked(s.FS.Remove(name))
}

// Rename implements vfs.FS. The encryption does not depend on the file name, which is also why Link needs no
// wrapper.
func (s *FS) Rename(from, to string) error {
	from, to = path.Clean(from), path.Clean(to)
	if from == to {
		return s.FS.Rename(from, to)
	}
	first := s.acquirePath(min(from, to))
	defer first.release()
	second := s.acquirePath(max(from, to))
	defer second.release()
	return first.markUnlinked(second.markUnlinked(s.FS.Rename(from, to)))
}

// OpenReadWrite implements vfs.FS. It always fails, because overwriting would reuse the keystream and expose both
// plaintexts.
func (s *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return nil, fmt.Errorf("overwrite %s: %w", name, errors.ErrUnsupported)
}

// ReuseForWrite implements vfs.FS. It creates a new file instead, to avoid reusing the keystream.
func (s *FS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.Remove(old); err != nil {
		return nil, err
	}
	return s.Create(name, c)
}

// Unwrap implements vfs.FS.
func (s *FS) Unwrap() vfs.FS { return s.FS }
