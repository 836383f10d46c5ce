package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"bsmtpd/cluster/atrest"
	"bsmtpd/host"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// Reader reads the entries of one segment, also while more are written. The last of its users closes it: raft-wal
// closes what it cuts off when nobody uses its newest state any more, and a reader of an older one may still come.
type Reader struct {
	info    types.SegmentInfo
	file    vfs.File
	durable atomic.Pointer[layout]
	users   atomic.Int64 // 0: the file is closed
	closed  atomic.Bool  // the first user has gone
	memory  *sync.Pool   // of *[]byte
}

var _ types.SegmentReader = (*Reader)(nil)

// layout is what stands in a segment at one time. It is never changed.
type layout struct {
	lock   *lock    // nil: nothing was written
	last   uint64   // entry; 0: there is none
	end    int64    // of the last batch
	index  int64    // where the places of the entries stand in the file; 0: it is not full, and
	places []uint32 // these are the places
}

// firstRead is read of an entry whose length is not known yet.
const firstRead = 4 << 10

func newReader(file vfs.File, info types.SegmentInfo, l layout, memory *sync.Pool) *Reader {
	r := &Reader{info: info, file: file, memory: memory}
	r.durable.Store(&l)
	r.users.Store(1)
	return r
}

// OpenKept opens a full file of the log that was kept in another folder.
func OpenKept(files host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo) (*Reader, error) {
	return openFull(files, keys, dir, info, new(sync.Pool))
}

func openFull(files host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo, memory *sync.Pool) (*Reader, error) {
	name := path.Join(dir, segment.FileName(info))
	f, err := files.Open(name)
	if err != nil {
		return nil, err
	}
	l := layout{last: info.MaxIndex, index: int64(info.IndexStart), end: int64(info.IndexStart)}
	header, err := readHeader(f)
	if err == nil {
		l.lock, err = lockOf(keys, header, info)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return newReader(f, info, l, memory), nil
}

// readHeader gives zeros for what a file does not have of it.
func readHeader(f io.ReaderAt) (header [segmentHeaderLen]byte, err error) {
	if _, err = f.ReadAt(header[:], 0); err == io.EOF {
		err = nil
	}
	return header, err
}

// GetLog implements types.SegmentReader.
func (r *Reader) GetLog(index uint64) (*types.PooledBuffer, error) {
	if !r.Hold() {
		return nil, fmt.Errorf("read Raft log entry %d: %w", index, os.ErrClosed)
	}
	defer r.Release()
	l := r.durable.Load()
	if index < max(r.info.BaseIndex, r.info.MinIndex) || index > l.last {
		return nil, types.ErrNotFound
	}
	b, _ := r.memory.Get().(*[]byte)
	if b == nil {
		b = new([]byte)
	}
	entry, err := r.read(l, index, b)
	if err != nil {
		return nil, fmt.Errorf("read Raft log entry %d: %w", index, err)
	}
	return &types.PooledBuffer{Bs: entry, CloseFn: func() { r.memory.Put(b) }}, nil
}

// read reads an entry into memory, which it enlarges.
func (r *Reader) read(l *layout, index uint64, memory *[]byte) ([]byte, error) {
	at, err := r.place(l, index-r.info.BaseIndex)
	if err != nil {
		return nil, err
	}
	b := slices.Grow((*memory)[:0], firstRead)[:firstRead]
	have, err := r.file.ReadAt(b, at)
	if have < frameLen || err != nil && err != io.EOF {
		return nil, err
	}
	n := binary.LittleEndian.Uint32(b[4:])
	if b[0] != segment.FrameEntry || n > maxFrame {
		return nil, errEntry
	}
	end := frameLen + int(n)
	if end > have {
		b = slices.Grow(b[:have], end-have)[:end]
		if err := readFull(r.file, b[have:], at+int64(have)); err != nil {
			return nil, err
		}
	}
	*memory = b
	return l.lock.open(b[frameLen:end])
}

// place is where the frame of an entry begins; the first is number 0.
func (r *Reader) place(l *layout, number uint64) (int64, error) {
	if l.index == 0 && number < uint64(len(l.places)) {
		return int64(l.places[number]), nil
	}
	var b [placeLen]byte
	err := readFull(r.file, b[:], l.index+int64(number)*placeLen)
	return int64(binary.LittleEndian.Uint32(b[:])), err
}

func readFull(f io.ReaderAt, p []byte, at int64) error {
	if n, err := f.ReadAt(p, at); n < len(p) {
		return err
	}
	return nil
}

// Entry reads an entry.
func (r *Reader) Entry(index uint64, into *raft.Log) error {
	raw, err := r.GetLog(index)
	if err != nil {
		return err
	}
	defer raw.Close()
	return new(wal.BinaryCodec).Decode(raw.Bs, into)
}

// Hold makes the caller a user; false: there are none any more.
func (r *Reader) Hold() bool {
	for {
		n := r.users.Load()
		if n == 0 {
			return false
		}
		if r.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Release ends that.
func (r *Reader) Release() error {
	if r.users.Add(-1) > 0 {
		return nil
	}
	return r.file.Close()
}

// Close is Release for whoever has opened it, however often he says so.
func (r *Reader) Close() error {
	if r.closed.Swap(true) {
		return nil
	}
	return r.Release()
}
