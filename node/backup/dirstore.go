package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync/atomic"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

const (
	// Timeouts for one operation on a directory.
	probeTimeout = 30 * time.Second // allows for an automounter or a sleeping disk
	readTimeout  = 2 * time.Minute
	writeTimeout = 10 * time.Minute

	startupProbeTimeout = 3 * time.Second // how long a directory can delay the start of the server

	cancelGrace  = 500 * time.Millisecond // how long a canceled operation may take to remove its temporary file
	maxHungCalls = 16                     // each occupies a thread
	maxReadBytes = 256 << 10              // per read operation

	// spaceMargin is the free space that a backup leaves in addition to the low space threshold, for the mail that
	// arrives meanwhile. Objects of up to maxLockBytes are exempt, so that pruning still works.
	spaceMargin  = 256 << 20
	maxLockBytes = 4 << 10
)

var errHung = errors.New("the file system does not respond; check its disk or server")

// MailDisk describes the file system that holds a node's mail. A repository on the same file system must not fill
// it.
type MailDisk struct {
	Dir     string       // the data directory
	MinFree func() int64 // the free space below which mail is deferred; 0 if there is no such limit
}

// dirStore is a directory store that cannot stop mail. A system call on a hung network file system never returns and
// cannot be interrupted, so each operation runs in a goroutine that the caller can abandon.
type dirStore struct {
	store *objstore.Dir
	fs    host.FS
	dir   string
	mail  MailDisk
	hung  atomic.Int32 // abandoned operations that have not returned
}

func newDirStore(fsys host.FS, dir string, disk MailDisk) *dirStore {
	return &dirStore{store: objstore.NewDir(fsys, dir), fs: fsys, dir: dir, mail: disk}
}

// String implements objstore.Store.
func (d *dirStore) String() string { return d.store.String() }

// call runs op, and abandons it after the timeout or when ctx is done. After an error, op may still be running.
func (d *dirStore) call(ctx context.Context, verb string, timeout time.Duration, op func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if d.hung.Load() >= maxHungCalls {
		return objstore.NewError(d, verb, "", objstore.ErrUnreachable, errHung)
	}
	done := make(chan error, 1)
	go func() { done <- op() }()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
	case <-ctx.Done():
		timer.Reset(cancelGrace)
		select {
		case err := <-done:
			return err
		case <-timer.C:
		}
	}
	d.hung.Add(1)
	go func() { <-done; d.hung.Add(-1) }()
	if err := ctx.Err(); err != nil {
		return err
	}
	return objstore.NewError(d, verb, "", objstore.ErrUnreachable, errHung)
}

// Put implements objstore.Store. An abandoned write may still read data, but it is canceled and stores nothing new.
func (d *dirStore) Put(ctx context.Context, name string, data []byte) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return d.call(ctx, "write", writeTimeout, func() error {
		if err := d.checkMailSpace(int64(len(data))); err != nil {
			return err
		}
		return d.store.Put(ctx, name, data)
	})
}

// checkMailSpace returns an error if writing size bytes would take the space that mail needs.
func (d *dirStore) checkMailSpace(size int64) error {
	if size <= maxLockBytes || d.mail.MinFree == nil || d.mail.MinFree() == 0 {
		return nil
	}
	repo, repoErr := d.fs.Stat(d.dir)
	data, dataErr := d.fs.Stat(d.mail.Dir)
	if repoErr != nil || dataErr != nil || repo.DeviceID() != data.DeviceID() {
		return nil
	}
	reserve := d.mail.MinFree() + spaceMargin
	if usage, err := d.fs.GetDiskUsage(d.dir); err != nil || int64(usage.AvailBytes)-size >= reserve {
		return nil
	}
	return objstore.NewError(d, "write", "", objstore.ErrFull, fmt.Errorf(
		"it shares a file system with the data directory, and the last %s are reserved for mail; free some space or use another disk", mail.Size(reserve)))
}

// Delete implements objstore.Store.
func (d *dirStore) Delete(ctx context.Context, name string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return d.call(ctx, "delete", readTimeout, func() error { return d.store.Delete(ctx, name) })
}

// RemoveAbandoned deletes the temporary files of writers that crashed.
func (d *dirStore) RemoveAbandoned(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return d.call(ctx, "list", writeTimeout, func() error { return d.store.RemoveAbandoned(ctx) })
}

// List implements objstore.Store. It calls fn on the caller's goroutine.
func (d *dirStore) List(ctx context.Context, dir string, fn func(objstore.Object) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	objects := make(chan objstore.Object)
	var listErr error // valid when objects is closed
	list := func() {
		defer close(objects)
		listErr = d.store.List(ctx, dir, func(o objstore.Object) error {
			select {
			case objects <- o:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}
	for first := true; ; first = false {
		var next objstore.Object
		var more bool
		err := d.call(ctx, "list", readTimeout, func() error {
			if first {
				go list()
			}
			next, more = <-objects
			return nil
		})
		if err != nil {
			return err
		}
		if !more {
			return listErr
		}
		if err := fn(next); err != nil {
			return err
		}
	}
}

// Get implements objstore.Store.
func (d *dirStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	opened := make(chan io.ReadCloser, 1)
	err := d.call(ctx, "read", readTimeout, func() error {
		r, err := d.store.Get(ctx, name, offset, length)
		if err == nil {
			opened <- r
		}
		return err
	})
	if err != nil {
		return nil, err // if the file is opened later, its finalizer closes it
	}
	return &dirReader{ctx: ctx, store: d, file: <-opened}, nil
}

// dirReader reads an object of a dirStore. It has its own buffer, because an abandoned read may complete later.
type dirReader struct {
	ctx   context.Context
	store *dirStore
	file  io.ReadCloser
	buf   []byte
	err   error
}

func (r *dirReader) Read(p []byte) (int, error) {
	if r.err != nil {
		return 0, r.err
	}
	size := min(len(p), maxReadBytes)
	if len(r.buf) < size {
		r.buf = make([]byte, size)
	}
	var n int
	var readErr error
	if r.err = r.store.call(r.ctx, "read", readTimeout, func() error {
		n, readErr = r.file.Read(r.buf[:size])
		return nil
	}); r.err != nil {
		return 0, r.err
	}
	return copy(p, r.buf[:n]), readErr
}

// Close does not wait for the file system. Closing a file that was only read cannot lose data.
func (r *dirReader) Close() error {
	go r.file.Close()
	return nil
}

// probe returns an error unless the directory exists and is readable. The error wraps fs.ErrNotExist if it is missing.
func (d *dirStore) probe(ctx context.Context, timeout time.Duration) error {
	return d.call(ctx, "open", timeout, func() error {
		info, err := d.fs.Stat(d.dir)
		if err == nil && !info.IsDir() {
			return fmt.Errorf("%s is a file, not a backup repository; a file from \"bsmtpd cluster backup\" is restored with \"bsmtpd cluster restore\"", d.dir)
		}
		if err == nil && d.mail.Dir != "" && host.IsInDir(d.mail.Dir, d.dir) {
			return fmt.Errorf("a repository cannot be inside the data directory %s; use another directory, preferably on another disk", d.mail.Dir)
		}
		if err == nil {
			_, err = d.fs.List(d.dir)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return missingDirError(d.dir)
		}
		return err
	})
}

// missingDirError reports that the directory that it names does not exist.
type missingDirError string

func (e missingDirError) Error() string {
	return fmt.Sprintf("directory %s does not exist; check the path, and that its disk is mounted", string(e))
}

func (missingDirError) Unwrap() error { return fs.ErrNotExist }
