package backup

import (
	"context"
	"errors"
	"io"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/storetest"
)

func TestDirStoreIsAStore(t *testing.T) {
	storetest.Run(t, func(t *testing.T) objstore.Store { return newDirStore(host.System().FS, t.TempDir(), MailDisk{}) })
}

// hungFS blocks until release is closed, as a network file system does while its server is down.
type hungFS struct {
	host.FS
	release chan struct{}
}

func (f hungFS) wait() error                               { <-f.release; return errors.New("released") }
func (f hungFS) Stat(string) (vfs.FileInfo, error)         { return nil, f.wait() }
func (f hungFS) List(string) ([]string, error)             { return nil, f.wait() }
func (f hungFS) Remove(string) error                       { return f.wait() }
func (f hungFS) OpenRegular(string) (io.ReadCloser, error) { return nil, f.wait() }

func TestAHungDirectoryBlocksNoCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fsys := hungFS{release: make(chan struct{})}
		d := newDirStore(fsys, "/repo", MailDisk{})
		operations := map[string]func(context.Context) error{
			"put":    func(ctx context.Context) error { return d.Put(ctx, "a", nil) },
			"get":    func(ctx context.Context) error { _, err := d.Get(ctx, "a", 0, 1); return err },
			"list":   func(ctx context.Context) error { return d.List(ctx, "", nil) },
			"delete": func(ctx context.Context) error { return d.Delete(ctx, "a") },
		}
		for name, op := range operations {
			if err := op(t.Context()); !errors.Is(err, objstore.ErrUnreachable) {
				t.Errorf("%s: got %v, want a timeout", name, err)
			}
			// A canceled job cleans up with a context of its own.
			job, cancel := context.WithCancel(t.Context())
			store, start := newJobStore(job, d), time.Now()
			cancel()
			if err := store.Delete(t.Context(), "lock"); err == nil || time.Since(start) > cleanupTimeout+cancelGrace {
				t.Errorf("the cleanup returned %v after %v", err, time.Since(start))
			}
		}
		start := time.Now()
		if err := ProbeDir(host.Host{FS: fsys}, Config{Repo: "/repo"}, "/data"); err == nil || time.Since(start) != startupProbeTimeout {
			t.Errorf("the probe returned %v after %v", err, time.Since(start))
		}
		for range 2 * maxHungCalls {
			d.Delete(t.Context(), "a")
		}
		if n := d.hung.Load(); n != maxHungCalls {
			t.Errorf("%d calls are blocked, want %d", n, maxHungCalls)
		}
		close(fsys.release)
		synctest.Wait()
		if n := d.hung.Load(); n != 0 {
			t.Errorf("%d calls count as blocked after the file system has recovered", n)
		}
	})
}

func TestABackupLeavesSpaceForMail(t *testing.T) {
	minFree := int64(math.MaxInt64 / 2)
	d := newDirStore(host.System().FS, t.TempDir(), MailDisk{Dir: t.TempDir(), MinFree: func() int64 { return minFree }})
	pack := make([]byte, maxLockBytes+1)
	if err := d.Put(t.Context(), "pack", pack); !errors.Is(err, objstore.ErrFull) || !strings.Contains(err.Error(), "reserved for mail") {
		t.Errorf("got %v, want a refusal", err)
	}
	if err := d.Put(t.Context(), "lock", nil); err != nil {
		t.Errorf("small object: %v", err)
	}
	minFree = 0
	if err := d.Put(t.Context(), "pack", pack); err != nil {
		t.Errorf("without a threshold: %v", err)
	}
}
