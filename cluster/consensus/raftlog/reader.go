package raftlog

import (
	"bytes"
	"crypto/aes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
)

// Reader reads the entries of one segment, and may be used while entries are appended. It is reference-counted, and
// the last reference closes the file. This is necessary because raft-wal closes a truncated segment as soon as its
// newest state is unused, although a goroutine with an older state may still read it.
type Reader struct {
	info    types.SegmentInfo
	file    vfs.File
	durable atomic.Pointer[layout]
	refs    atomic.Int64 // 0 once the file is closed
	closed  atomic.Bool  // Close has released the initial reference
	bufPool *sync.Pool   // of *[]byte
}

var _ types.SegmentReader = (*Reader)(nil)

// layout is an immutable description of a segment's contents at one point in time.
type layout struct {
	cipher      *segmentCipher // nil if the segment is empty
	last        uint64         // last index; 0 if the segment is empty
	end         int64          // end offset of the last batch
	indexOffset int64          // file offset of the segment index; 0 until the segment is sealed
	offsets     []uint32       // entry offsets, used while indexOffset is 0
}

// initialReadBytes is the size of the first read of an entry, whose length is not yet known.
const initialReadBytes = 4 << 10

func newReader(file vfs.File, info types.SegmentInfo, l layout, bufPool *sync.Pool) *Reader {
	r := &Reader{info: info, file: file, bufPool: bufPool}
	r.durable.Store(&l)
	r.refs.Store(1)
	return r
}

// OpenRetained opens a sealed segment that was retained in dir, outside the log's directory.
func OpenRetained(fsys host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo) (*Reader, error) {
	return openSealed(fsys, keys, dir, info, new(sync.Pool))
}

func openSealed(fsys host.FS, keys *atrest.Keys, dir string, info types.SegmentInfo, bufPool *sync.Pool) (*Reader, error) {
	name := path.Join(dir, segment.FileName(info))
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	l := layout{last: info.MaxIndex, indexOffset: int64(info.IndexStart), end: int64(info.IndexStart)}
	header, err := readHeader(f)
	if err == nil {
		l.cipher, err = cipherFromHeader(keys, header, info)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return newReader(f, info, l, bufPool), nil
}

// readHeader reads a segment header. If the file is too short, the missing bytes are zero.
func readHeader(f io.ReaderAt) (header [segmentHeaderLen]byte, err error) {
	if _, err = f.ReadAt(header[:], 0); err == io.EOF {
		err = nil
	}
	return header, err
}

// GetLog implements types.SegmentReader.
func (r *Reader) GetLog(index uint64) (*types.PooledBuffer, error) {
	b, _ := r.bufPool.Get().(*[]byte)
	if b == nil {
		b = new([]byte)
	}
	entry, err := r.encodedEntry(index, b)
	if err != nil {
		return nil, err
	}
	return &types.PooledBuffer{Bs: entry, CloseFn: func() { r.bufPool.Put(b) }}, nil
}

// Data returns the data of the entry at index without copying it. The result is a part of *buf, which grows as needed.
func (r *Reader) Data(index uint64, buf *[]byte) ([]byte, error) {
	entry, err := r.encodedEntry(index, buf)
	data, _, _ := cutData(entry) // decrypt has checked the encoding
	return data, err
}

// ReadPart fills p with the data of the entry at index, starting at offset. An entry may hold the bodies of many
// messages. It does not check the entry's encoding, so the caller must verify p.
func (r *Reader) ReadPart(index uint64, offset int64, p []byte) error {
	if !r.Acquire() {
		return os.ErrClosed
	}
	defer r.Release()
	l := r.durable.Load()
	if index < max(r.info.BaseIndex, r.info.MinIndex) || index > l.last {
		return types.ErrNotFound
	}
	start, err := r.entryOffset(l, index-r.info.BaseIndex)
	if err != nil {
		return err
	}
	var head [4 * binary.MaxVarintLen64]byte
	start += frameHeaderLen
	if err := readFull(r.file, head[:], start); err != nil {
		return err
	}
	fields := bytes.NewReader(head[:])
	var length uint64
	for range 4 { // index, term, type and the length of the data
		if length, err = binary.ReadUvarint(fields); err != nil {
			return errEntry
		}
	}
	start += int64(len(head) - fields.Len())
	if err := readFull(r.file, p, start+offset); err != nil || l.cipher.block == nil {
		return err
	}
	counter := head[:aes.BlockSize]
	if err := readFull(r.file, counter, start+int64(length)+2); err != nil { // after the two-byte length of the extensions
		return err
	}
	l.cipher.decryptPart(counter, offset, p)
	return nil
}

// encodedEntry reads the entry at index into *buf.
func (r *Reader) encodedEntry(index uint64, buf *[]byte) ([]byte, error) {
	if !r.Acquire() {
		return nil, fmt.Errorf("read Raft log entry %d: %w", index, os.ErrClosed)
	}
	defer r.Release()
	l := r.durable.Load()
	if index < max(r.info.BaseIndex, r.info.MinIndex) || index > l.last {
		return nil, types.ErrNotFound
	}
	entry, err := r.read(l, index, buf)
	if err != nil {
		return nil, fmt.Errorf("read Raft log entry %d: %w", index, err)
	}
	return entry, nil
}

// read reads and decrypts an entry into *buf, which it grows as needed.
func (r *Reader) read(l *layout, index uint64, buf *[]byte) ([]byte, error) {
	off, err := r.entryOffset(l, index-r.info.BaseIndex)
	if err != nil {
		return nil, err
	}
	b := slices.Grow((*buf)[:0], initialReadBytes)[:initialReadBytes]
	filled, err := r.file.ReadAt(b, off)
	if filled < frameHeaderLen || err != nil && err != io.EOF {
		return nil, err
	}
	n := binary.LittleEndian.Uint32(b[4:])
	if b[0] != segment.FrameEntry || n > maxFrame {
		return nil, errEntry
	}
	end := frameHeaderLen + int(n)
	if end > filled {
		b = slices.Grow(b[:filled], end-filled)[:end]
		if err := readFull(r.file, b[filled:], off+int64(filled)); err != nil {
			return nil, err
		}
	}
	*buf = b
	return l.cipher.decrypt(b[frameHeaderLen:end])
}

// entryOffset returns the file offset of an entry's frame. The segment's first entry has ordinal 0.
func (r *Reader) entryOffset(l *layout, ordinal uint64) (int64, error) {
	if l.indexOffset == 0 && ordinal < uint64(len(l.offsets)) {
		return int64(l.offsets[ordinal]), nil
	}
	var b [offsetLen]byte
	err := readFull(r.file, b[:], l.indexOffset+int64(ordinal)*offsetLen)
	return int64(binary.LittleEndian.Uint32(b[:])), err
}

func readFull(f io.ReaderAt, p []byte, off int64) error {
	if n, err := f.ReadAt(p, off); n < len(p) {
		return err
	}
	return nil
}

// Acquire adds a reference. It returns false if the file is already closed.
func (r *Reader) Acquire() bool {
	for {
		n := r.refs.Load()
		if n == 0 {
			return false
		}
		if r.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Release drops a reference, and closes the file if it was the last.
func (r *Reader) Release() error {
	if r.refs.Add(-1) > 0 {
		return nil
	}
	return r.file.Close()
}

// Close releases the reference that was created when the Reader was opened. Further calls do nothing.
func (r *Reader) Close() error {
	if r.closed.Swap(true) {
		return nil
	}
	return r.Release()
}
