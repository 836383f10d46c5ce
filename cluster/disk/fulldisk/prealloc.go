package fulldisk

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Space for the Raft log and the state store's manifest is allocated before each write, because a partial write or
// a failed sync cannot be undone. If the file system does not support preallocation (NFS before 4.2, ramfs), log
// files are filled with zeros, which the log treats as unwritten blocks.

const zeroBytes = 1 << 20 // size of each zero-fill write

// Preallocate allocates disk space for the range [from, to) of f. If the file system does not support that and
// zeroFill is set, it extends the file with zeros instead.
func Preallocate(f vfs.File, from, to int64, zeroFill bool) error {
	err := f.Preallocate(from, to-from)
	for errors.Is(err, syscall.EINTR) { // tmpfs fails on any signal
		err = f.Preallocate(from, to-from)
	}
	if !errors.Is(err, syscall.EOPNOTSUPP) && !errors.Is(err, syscall.ENOSYS) {
		return err
	}
	if !zeroFill {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	from = info.Size() // existing data must not be overwritten
	for zero := make([]byte, min(zeroBytes, max(0, to-from))); from < to; {
		n, err := f.WriteAt(zero[:min(int64(len(zero)), to-from)], from)
		if err != nil {
			return errors.Join(err, f.Sync())
		}
		from += int64(n)
	}
	return f.Sync()
}

// PreallocFile is a file that allocates space before each write, and waits if the disk is full. Only one goroutine
// may write to it.
type PreallocFile struct {
	vfs.File
	Retrier   *Retrier // nil to fail without waiting
	Label     string   // names the file in log messages
	Allocated int64    // end of the allocated range
}

// WriteAt implements io.WriterAt. It also retries the write itself, in case the file system has overcommitted its
// space. Writing the same bytes to the same offset again is harmless.
func (f *PreallocFile) WriteAt(p []byte, off int64) (n int, err error) {
	if end := off + int64(len(p)); end > f.Allocated {
		if err := f.Retrier.Retry(f.Label, func() error { return Preallocate(f.File, f.Allocated, end, true) }); err != nil {
			return 0, fmt.Errorf("allocate disk space: %w", err)
		}
		f.Allocated = end
	}
	err = f.Retrier.Retry(f.Label, func() error {
		n, err = f.File.WriteAt(p, off)
		return err
	})
	return n, err
}

// manifestFile retries writes and syncs of Pebble's append-only manifest while the disk is full, because Pebble
// treats any error on that file as fatal.
type manifestFile struct {
	vfs.File
	retrier   *Retrier
	label     string
	size      int64  // bytes written
	allocated int64  // bytes preallocated
	unsynced  []byte // data written since the last successful sync
}

const manifestPreallocBytes = 64 << 10 // preallocation step

// Write implements io.Writer.
func (m *manifestFile) Write(p []byte) (written int, err error) {
	err = m.retrier.Retry(m.label, func() error {
		if end := m.size + int64(len(p)); end > m.allocated {
			if err := Preallocate(m.File, m.allocated, end+manifestPreallocBytes, false); err != nil {
				return err
			}
			m.allocated = end + manifestPreallocBytes
		}
		n, err := m.File.Write(p)
		m.size += int64(n)
		written += n
		m.unsynced, p = append(m.unsynced, p[:n]...), p[n:]
		return err
	})
	return written, err
}

// Sync implements vfs.File. After a failed sync the kernel may have dropped the dirty pages, so a retry first
// rewrites the unsynced data.
func (m *manifestFile) Sync() error { return m.sync(m.File.Sync) }

// SyncData implements vfs.File.
func (m *manifestFile) SyncData() error { return m.sync(m.File.SyncData) }

func (m *manifestFile) sync(sync func() error) error {
	err := sync()
	if IsTransient(err) {
		err = m.retrier.Retry(m.label, func() error {
			if _, err := m.File.WriteAt(m.unsynced, m.size-int64(len(m.unsynced))); err != nil && err != io.EOF {
				return err
			}
			return sync()
		})
	}
	if err == nil {
		m.unsynced = m.unsynced[:0]
	}
	return err
}
