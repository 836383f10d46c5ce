package host

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// directFile writes what is large past the kernel's cache.
type directFile struct {
	vfs.File
	uncached vfs.File // the same file, and past the cache; nil: the file system cannot
}

// Direct makes large writes to f go past the kernel's cache, where the system can.
// again is the same file, opened once more; it is closed with f. Only one goroutine
// may write, and only what lies on the blocks of memory as it will on those of the file (Aligned) goes that way.
//
// A log of mail is written once and little of it is read. In the cache each page of
// it costs more processor time than all else on the way of a large message.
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

// WriteAt implements vfs.File. Whole blocks go past the cache, what is before and
// behind them through it; so no block is ever written in both ways at once.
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
	if errors.Is(err, syscall.EINVAL) { // blocks are larger here, or it is not possible at all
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
