package cluster

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// noSpaceFS simulates a disk that another program has filled. While it is full, files cannot grow beyond their
// allocated size.
type noSpaceFS struct {
	host.FS
	full        atomic.Bool
	refused     atomic.Int64
	maxRefusals int64 // the disk has space again after this many failures; 0 for never
	preallocErr error // returned by Preallocate if not nil
}

func (f *noSpaceFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	if err != nil || !strings.HasSuffix(name, raftlog.Suffix) {
		return file, err
	}
	return &noSpaceFile{File: file, fs: f}, nil
}

func (f *noSpaceFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.Contains(name, "MANIFEST") && !strings.Contains(name, "marker.") {
		return file, err
	}
	return &noSpaceFile{File: file, fs: f}, nil
}

type noSpaceFile struct {
	vfs.File
	fs        *noSpaceFS
	allocated int64
	end       int64
}

func (f *noSpaceFile) allocate(to int64) error {
	if to > f.allocated && f.fs.full.Load() {
		if f.fs.refused.Add(1) == f.fs.maxRefusals {
			f.fs.full.Store(false)
		}
		return syscall.ENOSPC
	}
	f.allocated = max(f.allocated, to)
	return nil
}

func (f *noSpaceFile) Preallocate(off, n int64) error {
	if f.fs.preallocErr != nil {
		return f.fs.preallocErr
	}
	return f.allocate(off + n)
}

func (f *noSpaceFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.allocate(off + int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f *noSpaceFile) Write(p []byte) (int, error) {
	if err := f.allocate(f.end + int64(len(p))); err != nil {
		return 0, err
	}
	f.end += int64(len(p))
	return f.File.Write(p)
}

// The last write to a segment exceeds its preallocated size.
func TestLogWaitsForFreeSpace(t *testing.T) {
	t.Parallel()
	for _, preallocErr := range []error{nil, syscall.EOPNOTSUPP} {
		fx := newFixture(t)
		disk := &noSpaceFS{preallocErr: preallocErr, maxRefusals: 3}
		fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS, o.SegmentBytes = h.FS, disk, 256<<10 })
		fx.addAccount("jansen", 1<<30)
		large := strings.Repeat("a line of a large message\r\n", 20_000)
		if _, err := fx.sendMail("small", "jansen"); err != nil {
			t.Fatal(err)
		}
		disk.full.Store(true)
		got, err := fx.sendMail(large, "jansen")
		if err != nil {
			t.Fatalf("%v: the message was not accepted after space was freed: %v", preallocErr, err)
		}
		if err := fx.node.Failed(); err != nil || disk.refused.Load() != disk.maxRefusals {
			t.Fatalf("%v: %v, refused %d times", preallocErr, err, disk.refused.Load())
		}
		if err := fx.node.Close(); err != nil {
			t.Fatal(err)
		}
		fx.start(false)
		if b := fx.readBody("account/jansen", got.ID); b != large {
			t.Errorf("%v: the message has %d bytes", preallocErr, len(b))
		}
		fx.node.Close()
	}
}

// Stopping a node whose log is waiting for disk space must not be reported as a log failure.
func TestNodeWaitingForFreeSpaceCanBeStopped(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	disk := &noSpaceFS{}
	fx.restartWith(func(h *host.Host, o *Options) { disk.FS, h.FS, o.SegmentBytes = h.FS, disk, 256<<10 })
	fx.addAccount("jansen", 1<<30)
	kept, err := fx.sendMail("kept", "jansen")
	if err != nil {
		t.Fatal(err)
	}
	disk.full.Store(true)
	result := make(chan error, 1)
	go func() {
		_, err := fx.sendMail(strings.Repeat("a line of a large message\r\n", 20_000), "jansen")
		result <- err
	}()
	for start := time.Now(); disk.refused.Load() == 0; time.Sleep(time.Millisecond) {
		if time.Since(start) > time.Minute {
			t.Fatal("the log never requested space")
		}
	}
	fx.node.Close()
	if err := fx.node.Failed(); err != nil {
		t.Error(err)
	}
	if err := <-result; err == nil {
		t.Error("a message was acknowledged that could not be written")
	}
	disk.full.Store(false)
	fx.start(false)
	if b := fx.readBody("account/jansen", kept.ID); b != "kept" {
		t.Errorf("the message is %q", b)
	}
	fx.node.Close()
}
