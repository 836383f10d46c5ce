package host

import (
	"errors"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// direct writes what is large past the kernel's cache.
type direct struct {
	vfs.File
	past vfs.File // the same file, and past the cache; nil: the file system cannot
}

// Direct makes large writes to f go past the kernel's cache, where the system can.
// again is the same file, opened once more; it is closed with f. Only one goroutine
// may write, and only what lies on the blocks of memory as it will on those of the file (Aligned) goes that way.
//
// A log of mail is written once and little of it is read. In the cache each page of
// it costs more processor time than all else on the way of a large message.
func Direct(f, again vfs.File) (vfs.File, error) {
	if !setDirect(again.Fd()) {
		return f, again.Close()
	}
	return &direct{File: f, past: again}, nil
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
func (d *direct) WriteAt(p []byte, off int64) (int, error) {
	if len(p) < DirectFrom || d.past == nil || intoBlock(p) != int(off%Block) {
		return d.File.WriteAt(p, off)
	}
	from := int(-off & (Block - 1))
	to := from + (len(p)-from)&^(Block-1)
	if n, err := d.File.WriteAt(p[:from], off); err != nil {
		return n, err
	}
	_, err := d.past.WriteAt(p[from:to], off+int64(from))
	if errors.Is(err, syscall.EINVAL) { // blocks are larger here, or it is not possible at all
		err, d.past, to = d.past.Close(), nil, from
	}
	if err != nil {
		return from, err
	}
	n, err := d.File.WriteAt(p[to:], off+int64(to))
	return to + n, err
}

// Close implements vfs.File.
func (d *direct) Close() error {
	if d.past == nil {
		return d.File.Close()
	}
	return errors.Join(d.File.Close(), d.past.Close())
}
