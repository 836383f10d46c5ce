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

// TakeRoom sets room aside for what will be written to f between two places. zeros: it may
// be filled with them where there is no other way, from the file's end on.
func TakeRoom(f vfs.File, from, to int64, zeros bool) error {
	err := f.Preallocate(from, to-from)
	for errors.Is(err, syscall.EINTR) { // tmpfs gives up at any signal
		err = f.Preallocate(from, to-from)
	}
	if !errors.Is(err, syscall.EOPNOTSUPP) && !errors.Is(err, syscall.ENOSYS) {
		return err
	}
	if !zeros {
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

// Roomy is a file that has room for what is written to it, or waits for it. Only one
// goroutine may write.
type Roomy struct {
	vfs.File
	Wait *Patience // nil: nothing waits
	What string    // for people
	Room int64     // up to here it is set aside
}

// WriteAt implements io.WriterAt. To write the same bytes to the same place again does no
// harm, so that a file system that has promised too much is waited for, too.
func (r *Roomy) WriteAt(p []byte, off int64) (n int, err error) {
	if end := off + int64(len(p)); end > r.Room {
		if err := r.Wait.Until(r.What, func() error { return TakeRoom(r.File, r.Room, end, true) }); err != nil {
			return 0, fmt.Errorf("allocate disk space: %w", err)
		}
		r.Room = end
	}
	err = r.Wait.Until(r.What, func() error {
		n, err = r.File.WriteAt(p, off)
		return err
	})
	return n, err
}

// list is a file that is written from its beginning to its end, and synced now and then,
// by somebody who gives up at the first error: pebble with the list of its files.
type list struct {
	vfs.File
	wait *Patience
	what string
	end  int64  // what was written
	room int64  // set aside
	last []byte // of what was written, that was not synced
}

const listRoom = 64 << 10 // is set aside at a time

// Write implements io.Writer.
func (l *list) Write(p []byte) (done int, err error) {
	err = l.wait.Until(l.what, func() error {
		if end := l.end + int64(len(p)); end > l.room {
			if err := TakeRoom(l.File, l.room, end+listRoom, false); err != nil {
				return err
			}
			l.room = end + listRoom
		}
		n, err := l.File.Write(p)
		l.end += int64(n)
		done += n
		l.last, p = append(l.last, p[:n]...), p[n:]
		return err
	})
	return done, err
}

// Sync implements vfs.File. After a sync that failed the system may have forgotten what it
// had to write, so that is written again.
func (l *list) Sync() error { return l.sync(l.File.Sync) }

// SyncData implements vfs.File.
func (l *list) SyncData() error { return l.sync(l.File.SyncData) }

func (l *list) sync(sync func() error) error {
	err := sync()
	if Passes(err) {
		err = l.wait.Until(l.what, func() error {
			if _, err := l.File.WriteAt(l.last, l.end-int64(len(l.last))); err != nil && err != io.EOF {
				return err
			}
			return sync()
		})
	}
	if err == nil {
		l.last = l.last[:0]
	}
	return err
}
