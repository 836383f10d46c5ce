package atrest

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// halfName is a file while it is rewritten.
const halfName = "rewritten.tmp"

// spareRoom is what rewriting leaves free on a disk, or a sixteenth of a small one.
const spareRoom = 256 << 20

// Old is a file that is not under the current data key, or not in clear where there is none.
type Old struct {
	Name  string
	Bytes int64
}

// Old lists them in a folder, with those whose header is damaged. What is begun after the call is not old.
func (s *FS) Old(dir string) (old []Old, err error) {
	var names []string
	s.mu.Lock()
	for name := range s.places { // one that is being made may not be in the folder yet
		if path.Dir(name) == path.Clean(dir) {
			names = append(names, path.Base(name))
		}
	}
	s.mu.Unlock()
	listed, err := s.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	names = append(names, listed...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		p := s.enter(path.Join(dir, name))
		bytes, is, err := p.old()
		p.exit()
		if damaged := (*damage)(nil); err != nil && !errors.As(err, &damaged) {
			return nil, err
		}
		if is {
			old = append(old, Old{p.name, bytes})
		}
	}
	return old, nil
}

func (p *place) old() (bytes int64, is bool, err error) {
	info, form, err := p.fs.look(p.name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, false, nil
	case info == nil:
		return 0, false, err
	case info.IsDir(), info.Size() == 0 && p.writer() == nil:
		return 0, false, nil
	}
	unusable := form.skip > 0 && form.block == nil // a header that is damaged, or torn
	return info.Size(), unusable || form.number != p.fs.keys.Current(), err
}

// Rewrite brings a file under the current data key, if it is still there and old. Who has it open reads and writes
// on in the new one, so that the room of the old one is free at once; who wants to open, write or remove it waits.
// A table or blob file that is being written stays old: it is soon complete, and its writer bears no error.
// A crash leaves one or the other. One goroutine at a time may call it.
func (s *FS) Rewrite(name string) error {
	dir := path.Dir(name)
	half := path.Join(dir, halfName)
	if err := s.FS.Remove(half); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a crash
		return err
	}
	p := s.enter(name)
	defer p.exit()
	bytes, is, err := p.old()
	if !is || err != nil {
		return err
	}
	if w := p.writer(); w != nil {
		if ext := path.Ext(name); ext == ".sst" || ext == ".blob" {
			return nil
		}
		if err := w.settle(); err != nil {
			return fmt.Errorf("rewrite %s: %w", name, err)
		}
	}
	if err := Room(s.FS, dir, name, bytes); err != nil {
		return err
	}
	next, err := p.copyTo(half)
	if err == nil {
		if err = s.FS.Rename(half, name); err != nil {
			next.disk.Close()
		}
	}
	if err != nil {
		s.FS.Remove(half) // or the next call does
		return fmt.Errorf("rewrite %s: %w", name, err)
	}
	p.exchange(next)
	return nil
}

// Room returns an error of kind LowSpace if so many bytes more in dir would leave too little for the mail.
func Room(files vfs.FS, dir, what string, bytes int64) error {
	if u, err := files.GetDiskUsage(dir); err == nil && u.TotalBytes > 0 {
		if need := uint64(bytes) + min(spareRoom, u.TotalBytes/16); u.AvailBytes < need {
			return mail.Fail(mail.LowSpace, fmt.Sprintf("the disk has %s free, but %s is needed to rewrite %s; free some space", mail.Size(u.AvailBytes), mail.Size(need), what))
		}
	}
	return nil
}

// copyTo makes a durable copy in the form for new files, and leaves it open.
func (p *place) copyTo(name string) (*stored, error) {
	from, err := p.fs.open(p.name, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	defer from.disk.Close()
	to, err := p.fs.keys.begin(p.fs.FS, name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if err = copyAll(to, from); err == nil {
		if w := p.writer(); w != nil && w.room > 0 { // it was promised
			err = to.disk.Preallocate(0, to.skip+w.room)
		}
	}
	if err == nil {
		err = to.disk.Sync()
	}
	if err != nil {
		return nil, errors.Join(err, to.disk.Close())
	}
	return to, nil
}

func copyAll(to, from *stored) error {
	piece := make([]byte, pieceBytes)
	for at := int64(0); ; {
		n, end := from.ReadAt(piece, at)
		if end != nil && end != io.EOF {
			return end
		}
		if to.block != nil {
			to.crypt(piece[:n], piece[:n], at)
		}
		if _, err := to.disk.Write(piece[:n]); err != nil || end == io.EOF {
			return err
		}
		at += int64(n)
	}
}

// exchange lets all who have the file open go on in the one that has its name now.
func (p *place) exchange(next *stored) {
	if w := p.writer(); w != nil {
		// Until the folder is synced a crash may bring the old file back, without what is written from now on.
		w.owed = func() error { return host.SyncDir(p.fs.FS, path.Dir(p.name)) }
		w.exchange(next)
	} else {
		next.disk.Close() // it is synced
	}
	for _, f := range p.open {
		if f.writes {
			continue
		}
		// Without a descriptor to spare it reads on in the old one, which holds the same.
		if disk, err := p.fs.FS.Open(p.name, vfs.RandomReadsOption); err == nil {
			f.exchange(&stored{form: next.form, disk: disk})
		}
	}
}
