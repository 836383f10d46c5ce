package cluster

import (
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"bsmtpd/cluster/raftlog"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tightFS is a disk that another program has filled up: files have the room that was set
// aside for them, and no more while it is full.
type tightFS struct {
	host.FS
	full    atomic.Bool
	refused atomic.Int64
	enough  int64 // when so much was refused there is room again; 0: never
	cannot  error // set room aside; nil: it can
}

func (f *tightFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(name, c, o...)
	if err != nil || !strings.HasSuffix(name, raftlog.Suffix) {
		return file, err
	}
	return &tightFile{File: file, fs: f}, nil
}

func (f *tightFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.Contains(name, "MANIFEST") && !strings.Contains(name, "marker.") {
		return file, err
	}
	return &tightFile{File: file, fs: f}, nil
}

type tightFile struct {
	vfs.File
	fs   *tightFS
	room int64
	end  int64
}

func (f *tightFile) take(to int64) error {
	if to > f.room && f.fs.full.Load() {
		if f.fs.refused.Add(1) == f.fs.enough {
			f.fs.full.Store(false)
		}
		return syscall.ENOSPC
	}
	f.room = max(f.room, to)
	return nil
}

func (f *tightFile) Preallocate(off, n int64) error {
	if f.fs.cannot != nil {
		return f.fs.cannot
	}
	return f.take(off + n)
}

func (f *tightFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.take(off + int64(len(p))); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (f *tightFile) Write(p []byte) (int, error) {
	if err := f.take(f.end + int64(len(p))); err != nil {
		return 0, err
	}
	f.end += int64(len(p))
	return f.File.Write(p)
}

// The last write to a segment goes beyond the room that it was given.
func TestALogThatOutgrowsItsRoomWaitsForMore(t *testing.T) {
	for _, cannot := range []error{nil, syscall.EOPNOTSUPP} {
		w := newWorld(t)
		disk := &tightFS{cannot: cannot, enough: 3}
		w.on(func(h *host.Host, o *Options) { disk.FS, h.FS, o.SegmentBytes = h.FS, disk, 256<<10 })
		w.account("jansen", 1<<30)
		large := strings.Repeat("a line of a large message\r\n", 20_000)
		if _, err := w.mail("small", "jansen"); err != nil {
			t.Fatal(err)
		}
		disk.full.Store(true)
		got, err := w.mail(large, "jansen")
		if err != nil {
			t.Fatalf("%v: the message was not taken when there was room again: %v", cannot, err)
		}
		if err := w.node.Failed(); err != nil || disk.refused.Load() != disk.enough {
			t.Fatalf("%v: %v, refused %d times", cannot, err, disk.refused.Load())
		}
		if err := w.node.Close(); err != nil {
			t.Fatal(err)
		}
		w.start(false)
		if b := w.body("account/jansen", got.ID); b != large {
			t.Errorf("%v: the message has %d bytes", cannot, len(b))
		}
		w.node.Close()
	}
}

// Whoever stops a node whose log waits for room is not told that the log is bad.
func TestANodeWhoseLogWaitsForRoomCanBeStopped(t *testing.T) {
	w := newWorld(t)
	disk := &tightFS{}
	w.on(func(h *host.Host, o *Options) { disk.FS, h.FS, o.SegmentBytes = h.FS, disk, 256<<10 })
	w.account("jansen", 1<<30)
	kept, err := w.mail("kept", "jansen")
	if err != nil {
		t.Fatal(err)
	}
	disk.full.Store(true)
	answer := make(chan error, 1)
	go func() {
		_, err := w.mail(strings.Repeat("a line of a large message\r\n", 20_000), "jansen")
		answer <- err
	}()
	for began := time.Now(); disk.refused.Load() == 0; time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("the log has never asked for room")
		}
	}
	w.node.Close()
	if err := w.node.Failed(); err != nil {
		t.Error(err)
	}
	if err := <-answer; err == nil {
		t.Error("a message was acknowledged that could not be written")
	}
	disk.full.Store(false)
	w.start(false)
	if b := w.body("account/jansen", kept.ID); b != "kept" {
		t.Errorf("the message is %q", b)
	}
	w.node.Close()
}
