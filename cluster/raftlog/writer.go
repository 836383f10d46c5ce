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

// tail is the segment that is written to, and after that a reader of it. Only one goroutine writes.
type tail struct {
	*Reader
	all *segments
	out types.WritableFile // nil: it is full
}

var _ types.SegmentWriter = (*tail)(nil)

// Append implements types.SegmentWriter. The entries have no data: see segments.storing.
func (t *tail) Append(hollow []types.LogEntry) error {
	logs := t.all.storing
	if len(logs) != len(hollow) || logs[0].Index != hollow[0].Index {
		return fmt.Errorf("entry %d does not match the batch being stored", hollow[0].Index)
	}
	if want := max(t.info.BaseIndex, t.LastIndex()+1); logs[0].Index != want {
		return fmt.Errorf("cannot append entry %d: expected entry %d", logs[0].Index, want)
	}
	return t.write(logs, t.all.end.Swap(false))
}

// ForceSeal implements types.SegmentWriter: the end of the log is cut off, in the middle
// of this segment.
func (t *tail) ForceSeal() (index uint64, err error) {
	if t.out != nil {
		err = t.write(nil, true)
	}
	return uint64(t.durable.Load().index), err
}

// write makes a batch durable. With last, or when the segment is full or has an old key, it ends there.
func (t *tail) write(logs []*raft.Log, last bool) error {
	if t.out == nil {
		return types.ErrSealed
	}
	l := *t.durable.Load()
	w := t.all.pen(t.out, l.end)
	if l.end == 0 {
		var err error
		if l.lock, err = t.all.newLock(t.info); err != nil {
			return err
		}
		w.put(l.lock.header)
	}
	for i, e := range logs {
		l.places, l.last = append(l.places, uint32(w.at())), e.Index // no reader looks behind those that it was given
		w.entry(e, l.lock, i == len(logs)-1)
	}
	places := frameLen + framed(int64(len(l.places))*placeLen)
	if last || w.at()+places > int64(t.info.SizeLimit) || l.lock.key != t.all.keys.Current() {
		l.index = w.at() + frameLen
		w.index(l.places)
		l.places = nil
	}
	if err := w.commit(); err != nil {
		return err
	}
	if err := t.out.Sync(); err != nil {
		return err
	}
	l.end = w.at()
	t.durable.Store(&l)
	if l.index == 0 {
		return nil
	}
	return t.letGo()
}

func (t *tail) letGo() (err error) {
	if t.out != nil {
		err, t.out = t.out.Close(), nil
	}
	return err
}

// Sealed implements types.SegmentWriter.
func (t *tail) Sealed() (bool, uint64, error) {
	index := t.durable.Load().index
	return index != 0, uint64(index), nil
}

// LastIndex implements types.SegmentWriter.
func (t *tail) LastIndex() uint64 { return t.durable.Load().last }

// Close implements types.SegmentWriter. raft-wal calls it when nobody appends.
func (t *tail) Close() error { return errors.Join(t.letGo(), t.Reader.Close()) }

// penBytes are written at once, at most.
const penBytes = 2 << 20

// pen writes one batch. Data are copied once, or encrypted instead, into memory that lies on the blocks as the
// file does: from there the disk can take them.
type pen struct {
	out    io.WriterAt
	random func([]byte)
	memory []byte // aligned
	base   int64  // where in the file that begins
	from   int    // memory[from:to] is to be written
	to     int
	began  int64 // where the batch does
	sum    uint32
	summed int // memory[summed:to] is not in sum yet
	err    error
}

// at is the place in the file of the next byte.
func (w *pen) at() int64 { return w.base + int64(w.to) }

func (w *pen) put(p []byte) { w.encrypt(p, nil) }

// encrypt is put, through a stream if there is one.
func (w *pen) encrypt(p []byte, stream cipher.Stream) {
	for len(p) > 0 {
		if w.to == len(w.memory) {
			w.flush()
			w.base, w.from, w.to, w.summed = w.at(), 0, 0, 0
		}
		n := min(len(p), len(w.memory)-w.to)
		if stream != nil {
			stream.XORKeyStream(w.memory[w.to:], p[:n])
		} else {
			copy(w.memory[w.to:], p[:n])
		}
		w.to, p = w.to+n, p[n:]
	}
}

// zeros puts less than a block of them.
func (w *pen) zeros(n int64) { w.put(zeroBlock[:n]) }

var zeroBlock [host.BlockSize]byte

// checksum is that of the batch so far.
func (w *pen) checksum() uint32 {
	w.sum, w.summed = crc32.Update(w.sum, castagnoli, w.memory[w.summed:w.to]), w.to
	return w.sum
}

func (w *pen) flush() {
	w.checksum()
	if w.err == nil {
		_, w.err = w.out.WriteAt(w.memory[w.from:w.to], w.base+int64(w.from))
	}
}

func (w *pen) frame(kind byte, value uint32) {
	b := [frameLen]byte{kind}
	binary.LittleEndian.PutUint32(b[4:], value)
	w.put(b[:])
}

// entry puts the frame of one. The last of a large batch is made so long that the batch ends with a block: then
// the next can go past the kernel's cache as a whole, in one write to the disk instead of three.
func (w *pen) entry(e *raft.Log, l *lock, last bool) {
	head := make([]byte, 0, 4*binary.MaxVarintLen64)
	for _, n := range [...]uint64{e.Index, e.Term, uint64(e.Type), uint64(len(e.Data))} {
		head = binary.AppendUvarint(head, n)
	}
	at, err := e.AppendedAt.MarshalBinary()
	n := int64(len(head) + len(e.Data) + 2 + l.counterLen() + len(at))
	if err == nil && n > maxFrame-host.BlockSize {
		err = fmt.Errorf("entry %d is too large for the Raft log: %d bytes", e.Index, n)
	}
	if err != nil {
		w.err = err
		return
	}
	fill := int64(0)
	if end := w.at() + frameLen + framed(n) + frameLen; last && end-w.began >= host.MinDirectWrite {
		fill = -end & (host.BlockSize - 1)
	}
	var counter []byte
	var stream cipher.Stream
	if l.block != nil {
		counter = make([]byte, aes.BlockSize)
		w.random(counter)
		stream = cipher.NewCTR(l.block, counter)
	}
	w.frame(segment.FrameEntry, uint32(n+fill))
	w.put(head)
	w.encrypt(e.Data, stream)
	extensions := int64(len(counter)) + fill
	w.put([]byte{byte(extensions) | 0x80, byte(extensions >> 7)}) // a uvarint of two bytes, however small
	w.put(counter)
	w.zeros(fill)
	w.put(at)
	w.zeros(framed(n) - n)
}

// index puts the frame with the places of all entries.
func (w *pen) index(places []uint32) {
	b := make([]byte, 0, len(places)*placeLen)
	for _, p := range places {
		b = binary.LittleEndian.AppendUint32(b, p)
	}
	n := int64(len(b))
	w.frame(segment.FrameIndex, uint32(n))
	w.put(b)
	w.zeros(framed(n) - n)
}

// commit ends the batch, and writes what is left of it.
func (w *pen) commit() error {
	w.frame(segment.FrameCommit, w.checksum())
	w.flush()
	return w.err
}
