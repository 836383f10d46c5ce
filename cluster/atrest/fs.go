package atrest

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is a file system whose new files are encrypted with the current data key. Files without a header are read
// as they are. Any file can be brought under the current key while it is in use: see Rewrite.
type FS struct {
	vfs.FS
	keys *Keys

	mu    sync.Mutex // guards places, and their users
	paths map[string]*pathState
}

var _ vfs.FS = (*FS)(nil)

// WrapFS gives the FS that stands on files. A folder must have only one at a time.
func (k *Keys) WrapFS(fsys vfs.FS) *FS { return &FS{FS: fsys, keys: k, paths: map[string]*pathState{}} }

// pathState is a name that somebody has to do with.
type pathState struct {
	fs   *FS
	name string
	refs int

	sem      chan struct{} // 1 deep: holds a token while the file is written, rewritten, opened or removed
	open     []*file       // that stand for the file of this name; guarded by turn
	unlinked []*file       // that stood for an earlier one; likewise
}

// acquirePath waits for the turn at a name. End with exit.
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

// lock waits for the turn, for who has the file open.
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

// removeHandle reports whether f was open.
func (p *pathState) removeHandle(f *file) bool {
	before := len(p.open) + len(p.unlinked)
	matches := func(g *file) bool { return g == f }
	p.open, p.unlinked = slices.DeleteFunc(p.open, matches), slices.DeleteFunc(p.unlinked, matches)
	return len(p.open)+len(p.unlinked) < before
}

// markUnlinked notes that the name is no longer that of the file that is open, unless there was an error.
func (p *pathState) markUnlinked(err error) error {
	if err == nil {
		p.open, p.unlinked = nil, append(p.unlinked, p.open...)
	}
	return err
}

// writer is who writes the file; nil: nobody.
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

// Stat implements vfs.FS: the size is that of what the file holds.
func (s *FS) Stat(name string) (vfs.FileInfo, error) {
	defer s.acquirePath(name).release()
	info, format, err := s.statFormat(name)
	if damaged := (*headerError)(nil); err != nil && !errors.As(err, &damaged) { // that is for who opens it
		return nil, err
	}
	if format.headerLen > 0 {
		info = payloadInfo{info, format.headerLen}
	}
	return info, nil
}

// statFormat never opens an empty file: a process loses its lock when it closes any descriptor of that one.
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

// Rename implements vfs.FS. The header goes along: nothing in it depends on the name, so Link needs nothing.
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

// OpenReadWrite implements vfs.FS. Other bytes at the same place would give both away.
func (s *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	return nil, fmt.Errorf("overwrite %s: %w", name, errors.ErrUnsupported)
}

// ReuseForWrite implements vfs.FS, and uses nothing again, for the same reason.
func (s *FS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.Remove(old); err != nil {
		return nil, err
	}
	return s.Create(name, c)
}

// Unwrap implements vfs.FS.
func (s *FS) Unwrap() vfs.FS { return s.FS }
