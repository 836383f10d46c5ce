package logfile

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"bsmtpd/host"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// MaxSegment is the most bytes that one has, but for the last write to it.
	MaxSegment = 64 << 20

	minSegment = 64 << 10 // of a log that is kept very short, as in tests
)

// SegmentBytes is how large the files are of a log of which so much is kept, and that is cut
// whenever so much has come: each takes a file descriptor and a part of the meta file.
func SegmentBytes(keep, between int64) int {
	return int(max(minSegment, min(max(keep/8, between/64), MaxSegment)))
}

// segments are the files of the log. raft-wal reads a segment that is full through
// the writer that filled it, and so keeps the memory of that writer's largest write,
// which may be 2 MiB, for each segment that the log still has. Here a full segment is
// opened anew, as a restart would open it, and its writer is let go.
type segments struct {
	*segment.Filer
	end *atomic.Bool // see Log.EndTail
}

var _ types.SegmentFiler = segments{}

// Create implements types.SegmentFiler.
func (s segments) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	return s.follow(info, s.Filer.Create)
}

// RecoverTail implements types.SegmentFiler.
func (s segments) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	return s.follow(info, s.Filer.RecoverTail)
}

// Open implements types.SegmentFiler. raft-wal closes what it cuts off when nobody
// uses its newest state any more; a reader of an older one, or one that is about to
// begin, may still come.
func (s segments) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	r, err := s.Filer.Open(info)
	if err != nil {
		return nil, err
	}
	return &full{Reader: newReader(r)}, nil
}

func (s segments) follow(info types.SegmentInfo, begin func(types.SegmentInfo) (types.SegmentWriter, error)) (types.SegmentWriter, error) {
	w, err := begin(info)
	if err != nil {
		return nil, err
	}
	t := &tail{info: info, reopen: s.Filer.Open, writer: w, end: s.end}
	t.last.Store(w.LastIndex())
	t.reader.Store(newReader(w))
	return t, nil
}

// tail is the segment that is written to, and after that a reader of it.
type tail struct {
	info   types.SegmentInfo
	reopen func(types.SegmentInfo) (types.SegmentReader, error)
	end    *atomic.Bool

	// Of whoever appends, who is one at a time.
	writer types.SegmentWriter // nil: it is full and was let go
	index  uint64              // where its index begins, then

	last   atomic.Uint64 // the last entry that is on the disk
	reader atomic.Pointer[Reader]
	closed atomic.Bool
}

var _ types.SegmentWriter = (*tail)(nil)

// Append implements types.SegmentWriter.
func (t *tail) Append(entries []types.LogEntry) error {
	if t.writer == nil {
		return types.ErrSealed
	}
	if err := t.writer.Append(entries); err != nil {
		return err
	}
	t.last.Store(t.writer.LastIndex())
	if t.end.Swap(false) { // raft-wal asks next whether it is full, and begins another
		if _, err := t.writer.ForceSeal(); err != nil {
			return err
		}
	}
	if full, index, err := t.writer.Sealed(); err == nil && full {
		t.letGo(index)
	}
	return nil
}

// letGo exchanges the writer for a reader. Everything is on the disk already; if the
// file cannot be opened now, the writer stays and nothing but memory is lost.
func (t *tail) letGo(index uint64) {
	info := t.info
	info.IndexStart, info.MaxIndex, info.SealTime = index, t.last.Load(), time.Now()
	r, err := t.reopen(info)
	if err != nil {
		return
	}
	t.writer, t.index = nil, index
	before := t.reader.Swap(newReader(r))
	before.Release()
}

// Sealed implements types.SegmentWriter.
func (t *tail) Sealed() (bool, uint64, error) {
	if t.writer == nil {
		return true, t.index, nil
	}
	return t.writer.Sealed()
}

// ForceSeal implements types.SegmentWriter: the end of the log is cut off, in the middle
// of this segment.
func (t *tail) ForceSeal() (uint64, error) {
	if t.writer == nil {
		return t.index, nil
	}
	index, err := t.writer.ForceSeal()
	if err == nil {
		t.letGo(index)
	}
	return index, err
}

// LastIndex implements types.SegmentWriter.
func (t *tail) LastIndex() uint64 { return t.last.Load() }

// GetLog implements types.SegmentReader.
func (t *tail) GetLog(index uint64) (*types.PooledBuffer, error) {
	for !t.closed.Load() {
		if r := t.reader.Load(); r.Hold() {
			defer r.Release()
			return r.GetLog(index)
		}
		// It was exchanged between the two.
	}
	return nil, errCut(index)
}

// errCut is for whoever reads from a segment that is closed.
func errCut(index uint64) error {
	return fmt.Errorf("read entry %d of the log: %w", index, os.ErrClosed)
}

// Close implements types.SegmentWriter. raft-wal calls it when nobody appends.
func (t *tail) Close() error {
	if t.closed.Swap(true) {
		return nil
	}
	return t.reader.Load().Release()
}

// full is a segment that was full when the log was opened.
type full struct {
	*Reader
	closed atomic.Bool
}

var _ types.SegmentReader = (*full)(nil)

// GetLog implements types.SegmentReader.
func (f *full) GetLog(index uint64) (*types.PooledBuffer, error) {
	if !f.Hold() {
		return nil, errCut(index)
	}
	defer f.Release()
	return f.Reader.GetLog(index)
}

// Close implements types.SegmentReader.
func (f *full) Close() error {
	if f.closed.Swap(true) {
		return nil
	}
	return f.Release()
}

// Reader is a reader that the last of its users closes.
type Reader struct {
	types.SegmentReader
	users atomic.Int64 // 0: it is closed
}

// newReader gives a reader its first user.
func newReader(r types.SegmentReader) *Reader {
	s := &Reader{SegmentReader: r}
	s.users.Store(1)
	return s
}

// Hold makes the caller a user; false: there are none any more.
func (s *Reader) Hold() bool {
	for {
		n := s.users.Load()
		if n == 0 {
			return false
		}
		if s.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Release ends that.
func (s *Reader) Release() error {
	if s.users.Add(-1) > 0 {
		return nil
	}
	return s.SegmentReader.Close()
}

// OpenKept opens a full file of the log that was kept in another folder.
func OpenKept(files host.FS, dir string, info types.SegmentInfo) (*Reader, error) {
	r, err := segment.NewFiler(dir, walFS{fs: files}).Open(info)
	if err != nil {
		return nil, err
	}
	return newReader(r), nil
}

// Entry reads an entry.
func (s *Reader) Entry(index uint64, into *raft.Log) error {
	raw, err := s.GetLog(index)
	if err != nil {
		return err
	}
	defer raw.Close()
	return new(wal.BinaryCodec).Decode(raw.Bs, into)
}
