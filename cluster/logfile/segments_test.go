package logfile

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// A segment that is full lets its writer go, and is read before, meanwhile and after
// it as if nothing had happened, until it is closed.
func TestAFullSegmentLetsItsWriterGo(t *testing.T) {
	disk := vfs.NewMem()
	if err := disk.MkdirAll("log", 0o700); err != nil {
		t.Fatal(err)
	}
	files := segments{segment.NewFiler("log", walFS{host.MadeFS(disk), MaxSegment, nil}), new(atomic.Bool)}
	w, err := files.Create(types.SegmentInfo{ID: 1, BaseIndex: 1, MinIndex: 1, Codec: 1, SizeLimit: 64 << 10})
	if err != nil {
		t.Fatal(err)
	}
	const most = 100
	entry := func(i uint64) []byte { return bytes.Repeat([]byte{byte(i)}, 3000) }
	var last atomic.Uint64
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for n := uint64(0); n < most; n++ {
				written := last.Load()
				i := max(1, n*written/most)
				got, err := w.GetLog(i)
				if written == 0 {
					continue // there may have been none yet
				}
				if err != nil || !bytes.Equal(got.Bs, entry(i)) {
					t.Errorf("entry %d is not read while others are written: %v", i, err)
				}
			}
		})
	}
	full := false
	for i := uint64(1); !full && i < most; i++ {
		if err := w.Append([]types.LogEntry{{Index: i, Data: entry(i)}}); err != nil {
			t.Fatal(err)
		}
		last.Store(i)
		var index uint64
		if full, index, err = w.Sealed(); err != nil || full != (index > 0) || w.LastIndex() != i {
			t.Fatalf("after entry %d: full %v, index at %d, last %d, %v", i, full, index, w.LastIndex(), err)
		}
	}
	readers.Wait()
	if !full || w.(*tail).writer != nil {
		t.Errorf("full: %v; the writer is still there", full)
	}
	if err := w.Append([]types.LogEntry{{Index: last.Load() + 1, Data: entry(1)}}); !errors.Is(err, types.ErrSealed) {
		t.Errorf("an entry for a full segment: %v", err)
	}
	for i := uint64(1); i <= last.Load(); i++ {
		if got, err := w.GetLog(i); err != nil || !bytes.Equal(got.Bs, entry(i)) {
			t.Errorf("entry %d is not read from a full segment: %v", i, err)
		}
	}
	if _, err := w.GetLog(last.Load() + 1); !errors.Is(err, types.ErrNotFound) {
		t.Errorf("an entry that is not there: %v", err)
	}
	if err := errors.Join(w.Close(), w.Close()); err != nil {
		t.Error(err)
	}
	if _, err := w.GetLog(1); !errors.Is(err, os.ErrClosed) {
		t.Errorf("an entry of a closed segment: %v", err)
	}
}

// A reader is closed by the last of its users, once, and nobody comes after that.
func TestTheLastUserClosesAReader(t *testing.T) {
	closes := closeCounter(0)
	s := newReader(&closes)
	if !s.Hold() {
		t.Fatal("an open reader cannot be used")
	}
	if s.Release(); closes != 0 {
		t.Error("it was closed while its owner has it")
	}
	if s.Release(); closes != 1 || s.Hold() {
		t.Errorf("closed %d times; it can be used after that", closes)
	}
}

type closeCounter int

func (c *closeCounter) Close() error { *c++; return nil }

func (c *closeCounter) GetLog(uint64) (*types.PooledBuffer, error) { return nil, types.ErrNotFound }

// raft-wal may close a segment that somebody reads, and give one that is closed to
// somebody who is about to read.
func TestASegmentOfBeforeIsClosedByItsLastReader(t *testing.T) {
	closes := closeCounter(0)
	f := &full{Reader: newReader(&closes)}
	if !f.Hold() {
		t.Fatal("an open segment cannot be read")
	}
	if err := errors.Join(f.Close(), f.Close()); err != nil || closes != 0 {
		t.Errorf("closed %d times while it is read: %v", closes, err)
	}
	f.Release()
	if _, err := f.GetLog(1); !errors.Is(err, os.ErrClosed) || closes != 1 {
		t.Errorf("closed %d times; an entry is read with %v", closes, err)
	}
}
