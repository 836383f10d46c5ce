package raftlog

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"bsmtpd/host"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// tailWriter appends to the newest segment, and serves as its reader after it is sealed. Only one goroutine writes.
type tailWriter struct {
	*Reader
	filer *segmentFiler
	out   types.WritableFile // nil once the segment is sealed
}

var _ types.SegmentWriter = (*tailWriter)(nil)

// Append implements types.SegmentWriter. The stubs carry no data; the entries are in segmentFiler.pending.
func (t *tailWriter) Append(stubs []types.LogEntry) error {
	logs := t.filer.pending
	if len(logs) != len(stubs) || logs[0].Index != stubs[0].Index {
		return fmt.Errorf("entry %d does not match the batch being stored", stubs[0].Index)
	}
	if want := max(t.info.BaseIndex, t.LastIndex()+1); logs[0].Index != want {
		return fmt.Errorf("cannot append entry %d: expected entry %d", logs[0].Index, want)
	}
	return t.write(logs, t.filer.sealRequested.Swap(false))
}

// ForceSeal implements types.SegmentWriter. It is called when the log's tail is truncated within this segment.
func (t *tailWriter) ForceSeal() (index uint64, err error) {
	if t.out != nil {
		err = t.write(nil, true)
	}
	return uint64(t.durable.Load().indexOffset), err
}

// write writes and syncs one batch. It seals the segment if seal is set, the segment is full, or its key is no
// longer current.
func (t *tailWriter) write(logs []*raft.Log, seal bool) error {
	if t.out == nil {
		return types.ErrSealed
	}
	l := *t.durable.Load()
	w := t.filer.newBatchWriter(t.out, l.end)
	if l.end == 0 {
		var err error
		if l.cipher, err = t.filer.newCipher(t.info); err != nil {
			return err
		}
		w.write(l.cipher.header)
	}
	for i, e := range logs {
		l.offsets, l.last = append(l.offsets, uint32(w.offset())), e.Index // safe: readers never index past the length of their own slice
		w.writeEntry(e, l.cipher, i == len(logs)-1)
	}
	indexBytes := frameHeaderLen + paddedLen(int64(len(l.offsets))*offsetLen)
	if seal || w.offset()+indexBytes > int64(t.info.SizeLimit) || l.cipher.keyID != t.filer.keys.Current() {
		l.indexOffset = w.offset() + frameHeaderLen
		w.writeIndex(l.offsets)
		l.offsets = nil
	}
	if err := w.commit(); err != nil {
		return err
	}
	if err := t.out.Sync(); err != nil {
		return err
	}
	l.end = w.offset()
	t.durable.Store(&l)
	if l.indexOffset == 0 {
		return nil
	}
	return t.closeOutput()
}

func (t *tailWriter) closeOutput() (err error) {
	if t.out != nil {
		err, t.out = t.out.Close(), nil
	}
	return err
}

// Sealed implements types.SegmentWriter.
func (t *tailWriter) Sealed() (bool, uint64, error) {
	index := t.durable.Load().indexOffset
	return index != 0, uint64(index), nil
}

// LastIndex implements types.SegmentWriter.
func (t *tailWriter) LastIndex() uint64 { return t.durable.Load().last }

// Close implements types.SegmentWriter. raft-wal never calls it during an append.
func (t *tailWriter) Close() error { return errors.Join(t.closeOutput(), t.Reader.Close()) }

// writeBufferBytes is the maximum size of one write to a segment.
const writeBufferBytes = 2 << 20

// checksumStepBytes is how much data is copied before it is added to the CRC, while it is still in the CPU cache.
const checksumStepBytes = 24 << 10

// batchWriter writes one batch. It copies or encrypts the data once, into a buffer with the same block alignment as
// the file, so that the buffer can be written with direct I/O.
type batchWriter struct {
	out        io.WriterAt
	random     func([]byte)
	buf        []byte // block-aligned
	base       int64  // file offset of buf[0]
	start      int    // buf[start:end] has yet to be written
	end        int
	batchStart int64 // file offset of the batch
	crc        uint32
	crcEnd     int // buf[crcEnd:end] is not yet included in crc
	err        error
}

// offset returns the file offset of the next byte.
func (w *batchWriter) offset() int64 { return w.base + int64(w.end) }

func (w *batchWriter) write(p []byte) { w.writeEncrypted(p, nil) }

// writeEncrypted appends p to the batch, encrypting it if stream is not nil.
func (w *batchWriter) writeEncrypted(p []byte, stream cipher.Stream) {
	for len(p) > 0 {
		if w.end == len(w.buf) {
			w.flush()
			w.base, w.start, w.end, w.crcEnd = w.offset(), 0, 0, 0
		}
		n := min(len(p), len(w.buf)-w.end, checksumStepBytes)
		if stream != nil {
			stream.XORKeyStream(w.buf[w.end:], p[:n])
		} else {
			copy(w.buf[w.end:], p[:n])
		}
		w.end, p = w.end+n, p[n:]
		if w.end-w.crcEnd >= checksumStepBytes {
			w.checksum()
		}
	}
}

// writeZeros appends n zero bytes. n must be less than the block size.
func (w *batchWriter) writeZeros(n int64) { w.write(zeroBlock[:n]) }

var zeroBlock [host.BlockSize]byte

// checksum returns the CRC of the batch so far.
func (w *batchWriter) checksum() uint32 {
	w.crc, w.crcEnd = crc32.Update(w.crc, castagnoli, w.buf[w.crcEnd:w.end]), w.end
	return w.crc
}

func (w *batchWriter) flush() {
	w.checksum()
	if w.err == nil {
		_, w.err = w.out.WriteAt(w.buf[w.start:w.end], w.base+int64(w.start))
	}
}

func (w *batchWriter) writeFrameHeader(kind byte, value uint32) {
	b := [frameHeaderLen]byte{kind}
	binary.LittleEndian.PutUint32(b[4:], value)
	w.write(b[:])
}

// writeEntry appends an entry frame. The last entry of a large batch is padded so that the batch ends on a block
// boundary. The whole next batch can then bypass the page cache, in one disk write instead of three.
func (w *batchWriter) writeEntry(e *raft.Log, c *segmentCipher, last bool) {
	header := make([]byte, 0, 4*binary.MaxVarintLen64)
	for _, n := range [...]uint64{e.Index, e.Term, uint64(e.Type), uint64(len(e.Data))} {
		header = binary.AppendUvarint(header, n)
	}
	timestamp, err := e.AppendedAt.MarshalBinary()
	n := int64(len(header) + len(e.Data) + 2 + c.counterLen() + len(timestamp))
	if err == nil && n > maxFrame-host.BlockSize {
		err = fmt.Errorf("entry %d is too large for the Raft log: %d bytes", e.Index, n)
	}
	if err != nil {
		w.err = err
		return
	}
	padding := int64(0)
	if end := w.offset() + frameHeaderLen + paddedLen(n) + frameHeaderLen; last && end-w.batchStart >= host.MinDirectWrite {
		padding = -end & (host.BlockSize - 1)
	}
	var counter []byte
	var stream cipher.Stream
	if c.block != nil {
		counter = make([]byte, aes.BlockSize)
		w.random(counter)
		stream = cipher.NewCTR(c.block, counter)
	}
	w.writeFrameHeader(segment.FrameEntry, uint32(n+padding))
	w.write(header)
	w.writeEncrypted(e.Data, stream)
	extensions := int64(len(counter)) + padding
	w.write([]byte{byte(extensions) | 0x80, byte(extensions >> 7)}) // a uvarint padded to two bytes
	w.write(counter)
	w.writeZeros(padding)
	w.write(timestamp)
	w.writeZeros(paddedLen(n) - n)
}

// writeIndex appends the index frame, which holds the offsets of all entries in the segment.
func (w *batchWriter) writeIndex(offsets []uint32) {
	b := make([]byte, 0, len(offsets)*offsetLen)
	for _, p := range offsets {
		b = binary.LittleEndian.AppendUint32(b, p)
	}
	n := int64(len(b))
	w.writeFrameHeader(segment.FrameIndex, uint32(n))
	w.write(b)
	w.writeZeros(paddedLen(n) - n)
}

// commit appends the commit frame and flushes the buffer.
func (w *batchWriter) commit() error {
	w.writeFrameHeader(segment.FrameCommit, w.checksum())
	w.flush()
	return w.err
}
