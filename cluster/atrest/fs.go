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

	mu     sync.Mutex // guards places, and their users
	places map[string]*place
}

var _ vfs.FS = (*FS)(nil)

// Over gives the FS that stands on files. A folder must have only one at a time.
func (k *Keys) Over(files vfs.FS) *FS { return &FS{FS: files, keys: k, places: map[string]*place{}} }

// place is a name that somebody has to do with.
type place struct {
	fs    *FS
	name  string
	users int

	turn chan struct{} // 1 deep: holds a token while the file is written, rewritten, opened or removed
	open []*file       // that stand for the file of this name; guarded by turn
	gone []*file       // that stood for an earlier one; likewise
}

// enter waits for the turn at a name. End with exit.
func (s *FS) enter(name string) *place {
	name = path.Clean(name)
	s.mu.Lock()
	p := s.places[name]
	if p == nil {
		p = &place{fs: s, name: name, turn: make(chan struct{}, 1)}
		s.places[name] = p
	}
	p.users++
	s.mu.Unlock()
	p.turn <- struct{}{}
	return p
}

func (p *place) exit() {
	<-p.turn
	p.leave()
}

func (p *place) leave() {
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	if p.users--; p.users == 0 {
		delete(p.fs.places, p.name)
	}
}

// hold waits for the turn, for who has the file open.
func (p *place) hold() (release func()) {
	p.turn <- struct{}{}
	return func() { <-p.turn }
}

func (p *place) hand(s *stored, writes bool) *file {
	f := &file{place: p, now: s, writes: writes}
	p.open = append(p.open, f)
	p.fs.mu.Lock()
	defer p.fs.mu.Unlock()
	p.users++
	return f
}

// forget reports whether f was open.
func (p *place) forget(f *file) bool {
	before := len(p.open) + len(p.gone)
	is := func(g *file) bool { return g == f }
	p.open, p.gone = slices.DeleteFunc(p.open, is), slices.DeleteFunc(p.gone, is)
	return len(p.open)+len(p.gone) < before
}

// vacated notes that the name is no longer that of the file that is open, unless there was an error.
func (p *place) vacated(err error) error {
	if err == nil {
		p.open, p.gone = nil, append(p.gone, p.open...)
	}
	return err
}

// writer is who writes the file; nil: nobody.
func (p *place) writer() *file {
	if i := slices.IndexFunc(p.open, func(f *file) bool { return f.writes }); i >= 0 {
		return p.open[i]
	}
	return nil
}

// Create implements vfs.FS.
func (s *FS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	p := s.enter(name)
	defer p.exit()
	made, err := s.keys.begin(s.FS, name, c)
	if p.vacated(err) != nil {
		return nil, err
	}
	return p.hand(made, true), nil
}

// Open implements vfs.FS.
func (s *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	p := s.enter(name)
	defer p.exit()
	found, err := s.open(name, opts...)
	if err != nil {
		return nil, err
	}
	return p.hand(found, false), nil
}

func (s *FS) open(name string, opts ...vfs.OpenOption) (*stored, error) {
	disk, err := s.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	form, err := s.keys.readForm(disk, name)
	if err != nil {
		disk.Close()
		return nil, err
	}
	return &stored{form: form, disk: disk, users: 1}, nil
}

// Stat implements vfs.FS: the size is that of what the file holds.
func (s *FS) Stat(name string) (vfs.FileInfo, error) {
	defer s.enter(name).exit()
	info, form, err := s.look(name)
	if damaged := (*damage)(nil); err != nil && !errors.As(err, &damaged) { // that is for who opens it
		return nil, err
	}
	if form.skip > 0 {
		info = shorter{info, form.skip}
	}
	return info, nil
}

// look never opens an empty file: a process loses its lock when it closes any descriptor of that one.
func (s *FS) look(name string) (vfs.FileInfo, form, error) {
	info, err := s.FS.Stat(name)
	if err != nil || info.IsDir() || info.Size() == 0 || len(s.keys.ring.Load().keys) == 0 {
		return info, form{}, err
	}
	disk, err := s.FS.Open(name)
	if err != nil {
		return nil, form{}, err
	}
	defer disk.Close()
	found, err := s.keys.readForm(disk, name)
	return info, found, err
}

// Remove implements vfs.FS.
func (s *FS) Remove(name string) error {
	p := s.enter(name)
	defer p.exit()
	return p.vacated(s.FS.Remove(name))
}

// Rename implements vfs.FS. The header goes along: nothing in it depends on the name, so Link needs nothing.
func (s *FS) Rename(from, to string) error {
	from, to = path.Clean(from), path.Clean(to)
	if from == to {
		return s.FS.Rename(from, to)
	}
	first := s.enter(min(from, to))
	defer first.exit()
	second := s.enter(max(from, to))
	defer second.exit()
	return first.vacated(second.vacated(s.FS.Rename(from, to)))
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
