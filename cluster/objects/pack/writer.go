package pack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
)

// A Writer's buffer grows gradually up to smallPackSize. It then takes its full size at once, to avoid more copies.
const (
	smallPackSize  = 1 << 20
	fullBufferSize = TargetSize + 1<<20
)

// Writer builds a pack in memory. It is not safe for concurrent use.
type Writer struct {
	key        *Key
	sealer     sealer
	compressor compressor
	buf        []byte
	contents   []byte
	count      int
	finished   bool
}

// NewWriter starts a pack, which is encrypted unless key is nil.
func NewWriter(id ID, key *Key) *Writer {
	w := &Writer{key: key}
	w.Reset(id)
	return w
}

// Reset starts another pack with a new ID. It overwrites the result of Finish.
func (w *Writer) Reset(id ID) {
	w.sealer = newSealer(id, w.key)
	w.buf, w.contents = appendHeader(w.buf[:0], id), w.contents[:0]
	w.count, w.finished = 0, false
}

// Count returns the number of chunks in the pack.
func (w *Writer) Count() int { return w.count }

// Len returns an upper bound on the size of the pack if it were finished now.
func (w *Writer) Len() int {
	if w.finished {
		return len(w.buf)
	}
	return len(w.buf) + len(w.contents) + recordOverhead + trailerSize
}

// Full reports whether the pack should be finished. A pack that is not full has space for any chunk.
func (w *Writer) Full() bool { return w.Len() >= TargetSize || w.count == MaxChunks }

// Add appends a chunk. The same name is needed to read it. Add keeps neither name nor data.
func (w *Writer) Add(name, data []byte) (Location, error) {
	size := w.Len() + len(data) + recordOverhead + entrySize + len(name)
	switch {
	case w.finished:
		return Location{}, errors.New("cannot add a chunk to a finished pack")
	case len(name) == 0 || len(name) > MaxNameLength:
		return Location{}, fmt.Errorf("a chunk name has %d bytes; it must have 1 to %d", len(name), MaxNameLength)
	case len(data) > MaxChunkSize:
		return Location{}, fmt.Errorf("a chunk of %d bytes exceeds the limit of %d", len(data), MaxChunkSize)
	case size > MaxSize || w.count == MaxChunks:
		return Location{}, errors.New("the pack is full")
	}
	if size > smallPackSize && cap(w.buf) < fullBufferSize {
		w.buf = slices.Grow(w.buf, fullBufferSize-len(w.buf))
	}
	loc := w.append(name, data)
	w.contents = append(append(w.contents, byte(len(name))), name...)
	w.contents = binary.BigEndian.AppendUint32(w.contents, loc.Size)
	w.contents = binary.BigEndian.AppendUint32(w.contents, uint32(len(data)))
	w.count++
	return loc, nil
}

func (w *Writer) append(name, data []byte) Location {
	start := len(w.buf)
	payload, flags := w.compressor.compress(data)
	w.buf = w.sealer.appendRecord(w.buf, name, payload, flags, len(data))
	return Location{Offset: uint32(start), Size: uint32(len(w.buf) - start)}
}

// Finish completes the pack and returns it. The result is valid until Reset.
func (w *Writer) Finish() []byte {
	if !w.finished {
		w.finished = true
		contents := w.append(nil, w.contents)
		w.buf = binary.BigEndian.AppendUint32(w.buf, contents.Offset)
		w.buf = binary.BigEndian.AppendUint32(w.buf, crc32.ChecksumIEEE(w.buf))
	}
	return w.buf
}
