package fulldisk

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// What must be written, the log and the list of the database's files, has its room on the
// disk before: a write that fails half way, or a sync, could not be taken back. Where the
// file system cannot set room aside (NFS before 4.2, ramfs), the log's is filled with zeros,
// which mean there what an unwritten block does.

const zeroBytes = 1 << 20 // are written at once

// Preallocate sets room aside for what will be written to f between two places. zeros: it may
// be filled with them where there is no other way, from the file's end on.
func Preallocate(f vfs.File, from, to int64, zeroFill bool) error {
	err := f.Preallocate(from, to-from)
	for errors.Is(err, syscall.EINTR) { // tmpfs gives up at any signal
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
	from = info.Size() // what stands before is not ours to change
	for zero := make([]byte, min(zeroBytes, max(0, to-from))); from < to; {
		n, err := f.WriteAt(zero[:min(int64(len(zero)), to-from)], from)
		if err != nil {
			return errors.Join(err, f.Sync())
		}
		from += int64(n)
	}
	return f.Sync()
}

// PreallocFile is a file that has room for what is written to it, or waits for it. Only one
// goroutine may write.
type PreallocFile struct {
	vfs.File
	Retrier   *Retrier // nil: nothing waits
	Label     string   // for people
	Allocated int64    // up to here it is set aside
}

// WriteAt implements io.WriterAt. To write the same bytes to the same place again does no
// harm, so that a file system that has promised too much is waited for, too.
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

// manifestFile is a file that is written from its beginning to its end, and synced now and then,
// by somebody who gives up at the first error: pebble with the list of its files.
type manifestFile struct {
	vfs.File
	retrier   *Retrier
	label     string
	size      int64  // what was written
	allocated int64  // set aside
	unsynced  []byte // of what was written, that was not synced
}

const manifestPreallocBytes = 64 << 10 // is set aside at a time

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

// Sync implements vfs.File. After a sync that failed the system may have forgotten what it
// had to write, so that is written again.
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
