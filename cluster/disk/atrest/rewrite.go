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

// rewriteTempName is the name of the temporary copy that Rewrite creates.
const rewriteTempName = "rewritten.tmp"

// minFreeBytes is the disk space that a rewrite must leave free, or 1/16 of the disk if that is less.
const minFreeBytes = 256 << 20

// StaleFile is a file that does not use the current data key, or is still encrypted although there is no current
// key.
type StaleFile struct {
	Name  string
	Bytes int64
}

// StaleFiles lists the stale files in dir, including files with a damaged header. Files created after the call use
// the current key.
func (s *FS) StaleFiles(dir string) (stale []StaleFile, err error) {
	var names []string
	s.mu.Lock()
	for name := range s.paths { // a file that is being created may not be listed yet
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
		p := s.acquirePath(path.Join(dir, name))
		size, isStale, err := p.checkStale()
		p.release()
		if damaged := (*headerError)(nil); err != nil && !errors.As(err, &damaged) {
			return nil, err
		}
		if isStale {
			stale = append(stale, StaleFile{p.name, size})
		}
	}
	return stale, nil
}

func (p *pathState) checkStale() (size int64, isStale bool, err error) {
	info, format, err := p.fs.statFormat(p.name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, false, nil
	case info == nil:
		return 0, false, err
	case info.IsDir(), info.Size() == 0 && p.writer() == nil:
		return 0, false, nil
	}
	unusable := format.headerLen > 0 && format.block == nil // damaged or torn header
	return info.Size(), unusable || format.keyID != p.fs.keys.Current(), err
}

// Rewrite converts a file to the current data key, if it still exists and is stale. Open handles switch to the new
// copy, so the space of the old one is freed at once. Meanwhile, opening, writing and removing the file block. A
// crash leaves either the old or the new file.
//
// A table or blob file that is open for writing is skipped, because it will soon be complete and its writer cannot
// tolerate an error. Rewrite must not be called concurrently.
func (s *FS) Rewrite(name string) error {
	dir := path.Dir(name)
	tmp := path.Join(dir, rewriteTempName)
	if err := s.FS.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) { // left by a crash
		return err
	}
	p := s.acquirePath(name)
	defer p.release()
	size, isStale, err := p.checkStale()
	if !isStale || err != nil {
		return err
	}
	if w := p.writer(); w != nil {
		if ext := path.Ext(name); ext == ".sst" || ext == ".blob" {
			return nil
		}
		if err := w.syncForRewrite(); err != nil {
			return fmt.Errorf("rewrite %s: %w", name, err)
		}
	}
	if err := CheckFreeSpace(s.FS, dir, name, size); err != nil {
		return err
	}
	next, err := p.copyTo(tmp)
	if err == nil {
		if err = s.FS.Rename(tmp, name); err != nil {
			next.disk.Close()
		}
	}
	if err != nil {
		s.FS.Remove(tmp) // if this fails, the next call removes it
		return fmt.Errorf("rewrite %s: %w", name, err)
	}
	p.swapHandles(next)
	return nil
}

// CheckFreeSpace returns an error of kind LowSpace if writing size more bytes in dir would leave too little space
// for mail.
func CheckFreeSpace(fsys vfs.FS, dir, name string, size int64) error {
	if u, err := fsys.GetDiskUsage(dir); err == nil && u.TotalBytes > 0 {
		if need := uint64(size) + min(minFreeBytes, u.TotalBytes/16); u.AvailBytes < need {
			return mail.Failf(mail.LowSpace, "the disk has %s free, but %s is needed to rewrite %s; free some space", mail.Size(u.AvailBytes), mail.Size(need), name)
		}
	}
	return nil
}

// copyTo writes a synced copy of the file with the current data key, and returns it open.
func (p *pathState) copyTo(name string) (*diskFile, error) {
	src, err := p.fs.open(p.name, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	defer src.disk.Close()
	dst, err := p.fs.keys.createFile(p.fs.FS, name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if err = copyAll(dst, src); err == nil {
		if w := p.writer(); w != nil && w.allocated > 0 { // the writer relies on its preallocation
			err = dst.disk.Preallocate(0, dst.headerLen+w.allocated)
		}
	}
	if err == nil {
		err = dst.disk.Sync()
	}
	if err != nil {
		return nil, errors.Join(err, dst.disk.Close())
	}
	return dst, nil
}

func copyAll(dst, src *diskFile) error {
	buf := make([]byte, chunkBytes)
	for off := int64(0); ; {
		n, readErr := src.ReadAt(buf, off)
		if readErr != nil && readErr != io.EOF {
			return readErr
		}
		if dst.block != nil {
			dst.crypt(buf[:n], buf[:n], off)
		}
		if _, err := dst.disk.Write(buf[:n]); err != nil || readErr == io.EOF {
			return err
		}
		off += int64(n)
	}
}

// swapHandles switches all open handles to the rewritten file.
func (p *pathState) swapHandles(next *diskFile) {
	if w := p.writer(); w != nil {
		// Until the directory is synced, a crash may restore the old file, which lacks later writes.
		w.beforeSync = func() error { return host.SyncDir(p.fs.FS, path.Dir(p.name)) }
		w.swap(next)
	} else {
		next.disk.Close() // already synced
	}
	for _, f := range p.open {
		if f.writable {
			continue
		}
		// If no descriptor is available, the reader keeps the old file, which has the same contents.
		if disk, err := p.fs.FS.Open(p.name, vfs.RandomReadsOption); err == nil {
			f.swap(&diskFile{fileFormat: next.fileFormat, disk: disk})
		}
	}
}
