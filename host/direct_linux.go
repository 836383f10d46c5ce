package host

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// directFile is a file whose large writes bypass the page cache.
type directFile struct {
	vfs.File
	uncached vfs.File // the same file with O_DIRECT; nil if the file system rejects direct writes
}

// Direct returns a file whose large writes to f bypass the page cache, if the system supports that. reopened must
// be the same file opened a second time; Direct takes ownership of it. Only one goroutine may write. A write
// bypasses the cache only if its buffer has the same offset within a block as its file position; see AlignedBuffer.
//
// The Raft log is written once and rarely read. Caching its pages costs more CPU time than all other processing of
// a large message.
func Direct(f, reopened vfs.File) (vfs.File, error) {
	if !setDirect(reopened.Fd()) {
		return f, reopened.Close()
	}
	return &directFile{File: f, uncached: reopened}, nil
}

func setDirect(fd uintptr) bool {
	if fd == vfs.InvalidFd {
		return false
	}
	flags, err := unix.FcntlInt(fd, unix.F_GETFL, 0)
	if err != nil {
		return false
	}
	_, err = unix.FcntlInt(fd, unix.F_SETFL, flags|unix.O_DIRECT)
	return err == nil
}

// WriteAt implements vfs.File. Whole blocks bypass the page cache and the partial blocks at either end go through
// it, so no block is written both ways at once.
func (d *directFile) WriteAt(p []byte, off int64) (int, error) {
	if len(p) < MinDirectWrite || d.uncached == nil || blockOffset(p) != int(off%BlockSize) {
		return d.File.WriteAt(p, off)
	}
	start := int(-off & (BlockSize - 1))
	end := start + (len(p)-start)&^(BlockSize-1)
	if n, err := d.File.WriteAt(p[:start], off); err != nil {
		return n, err
	}
	_, err := d.uncached.WriteAt(p[start:end], off+int64(start))
	if errors.Is(err, syscall.EINVAL) { // larger alignment required, or no direct I/O support
		err, d.uncached, end = d.uncached.Close(), nil, start
	}
	if err != nil {
		return start, err
	}
	n, err := d.File.WriteAt(p[end:], off+int64(end))
	return end + n, err
}

// Close implements vfs.File.
func (d *directFile) Close() error {
	if d.uncached == nil {
		return d.File.Close()
	}
	return errors.Join(d.File.Close(), d.uncached.Close())
}
