package cluster

import (
	"path"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fatalFS fails syncs of the MANIFEST file, which is a fatal error for Pebble.
type fatalFS struct {
	host.FS
	fail atomic.Bool
}

func (f *fatalFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.HasPrefix(path.Base(name), "MANIFEST") {
		return file, err
	}
	return &fatalFile{file, f}, nil
}

type fatalFile struct {
	vfs.File
	fs *fatalFS
}

func (f *fatalFile) Sync() error {
	if f.fs.fail.Load() {
		return syscall.EIO
	}
	return f.File.Sync()
}

// After a fatal error Pebble holds its locks forever. Close must still return, or the process would never be
// restarted.
func TestNodeWithFailedStateStoreCanBeClosed(t *testing.T) {
	t.Parallel()
	for name, trigger := range map[string]func(fx *fixture){
		"in a snapshot": func(fx *fixture) {
			fx.node.fsm.snapshotDue <- struct{}{}
			<-fx.fatal
		},
		"while it is closed": func(*fixture) {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t)
			fx.addAccount("jansen", 1<<20)
			broken := &fatalFS{}
			fx.restartWith(func(h *host.Host, _ *Options) { broken.FS, h.FS = h.FS, broken })
			got, err := fx.sendMail("kept", "jansen")
			if err != nil {
				t.Fatal(err)
			}
			broken.fail.Store(true)
			trigger(fx)
			closed := make(chan error, 1)
			go func() { closed <- fx.node.Close() }()
			select {
			case err := <-closed:
				if err == nil {
					t.Error("closing says that all is well")
				}
			case <-time.After(time.Minute):
				t.Fatal("closing never ends")
			}
			if _, err := fx.sendMail("late", "jansen"); mail.KindOf(err) != mail.Unavailable {
				t.Errorf("a failed node answers %v, want unavailable", err)
			}
			fx.disk = fx.disk.CrashClone(vfs.CrashCloneCfg{})
			fx.start(false)
			if b := fx.readBody("account/jansen", got.ID); b != "kept" {
				t.Errorf("after the restart the message is %q", b)
			}
			fx.node.Close()
		})
	}
}

// A fatal error on a full disk must advise freeing space, so that the operator does not replace a good disk.
func TestAFullDiskIsNotTakenForABrokenOne(t *testing.T) {
	t.Parallel()
	for cause, full := range map[error]bool{syscall.ENOSPC: true, syscall.EIO: false} {
		fx := newFixture(t)
		go fx.node.stateLogger().Fatalf("MANIFEST flush failed: %v", cause) // as Pebble does
		if err := <-fx.fatal; strings.Contains(err.Error(), "nothing is lost: free some space on the file system of") != full {
			t.Errorf("%v: %v", cause, err)
		}
		fx.node.Close()
	}
}

// Writes and fsyncs on deleted files still succeed, so mail acknowledged after the deletion would be lost.
func TestANodeStopsWhenItsDirectoryIsTakenAway(t *testing.T) {
	t.Parallel()
	for name, trigger := range map[string]func(fx *fixture){
		"automatically, after mail": func(fx *fixture) {
			if _, err := fx.sendMail("late", "jansen"); err != nil {
				t.Log(err)
			}
		},
		"on an explicit check": func(fx *fixture) { fx.node.CheckDataDir() },
		"when it is stopped":   func(fx *fixture) { fx.node.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t)
			fx.addAccount("jansen", 1<<20)
			if err := fx.disk.RemoveAll(fx.node.opts.Dir); err != nil {
				t.Fatal(err)
			}
			trigger(fx)
			select {
			case err := <-fx.fatal:
				if !strings.Contains(err.Error(), "no longer exists") {
					t.Errorf("it fails with %q", err)
				}
			case <-time.After(30 * time.Second):
				t.Fatal("it goes on")
			}
			fx.node.Close() // must not hang
		})
	}
}

// Open returns an error even for failures on which Pebble would exit the process.
func TestOpenFailsIfStateStoreFails(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: crashfs.New()}
	h, o := fx.options(false)
	broken := &fatalFS{FS: h.FS}
	broken.fail.Store(true)
	h.FS = broken
	opened := make(chan error, 1)
	go func() {
		defer close(opened) // also runs after runtime.Goexit
		_, err := Open(h, o)
		opened <- err
	}()
	select {
	case err := <-opened:
		if err == nil {
			t.Error("Open did not return with an error")
		}
	case <-time.After(time.Minute):
		t.Fatal("opening never ends")
	}
}
