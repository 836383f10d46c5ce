package body

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"bsmtpd/mail"
)

// A chunk of a body is written once: it stands in the log that brought it, and its
// row says where. The log is cut some time later; what is still needed then is
// brought home into its row (copyout.go). Mail that leaves sooner, which is most of
// it, is never written a second time.
//
// Which of the two a row holds is each replica's own affair: the bytes are the same.

// LogPos is where a chunk stands in the log.
type LogPos struct {
	Index    uint64 // of the entry
	Offset   uint32 // of the first byte within the entry's data
	Len      uint32
	Checksum uint32 // CRC-32C of the bytes: the log has none for a single chunk
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewLogPos is the place of a chunk that stands in the log.
func NewLogPos(index uint64, offset uint32, chunk []byte) LogPos {
	return LogPos{Index: index, Offset: offset, Len: uint32(len(chunk)), Checksum: crc32.Checksum(chunk, castagnoli)}
}

// Matches reports whether a chunk is the one that was written there.
func (p LogPos) Matches(chunk []byte) bool {
	return len(chunk) == int(p.Len) && crc32.Checksum(chunk, castagnoli) == p.Checksum
}

// Log is the log as Reader needs it.
type Log interface {
	// Chunk gives the bytes that stand at a place. They are not to be changed. An
	// error of Kind NotFound: the log was cut, so the row holds the bytes by now. Any
	// other: they cannot be read, or are not what was written.
	Chunk(p LogPos) ([]byte, error)
}

// The first byte of a chunk's row.
const (
	tagInline = 0 // the bytes follow
	tagLogPos = 1 // a Place follows

	logPosLen = 1 + 8 + 4 + 4 + 4
)

// MinLogChunkBytes is the size in bytes from which on a chunk is left in the log. The row of a
// smaller one is hardly larger than its place.
const MinLogChunkBytes = 256

func (p LogPos) encode() []byte {
	b := make([]byte, 0, logPosLen)
	b = binary.BigEndian.AppendUint64(append(b, tagLogPos), p.Index)
	b = binary.BigEndian.AppendUint32(b, p.Offset)
	b = binary.BigEndian.AppendUint32(b, p.Len)
	return binary.BigEndian.AppendUint32(b, p.Checksum)
}

// encodeChunk is a row that holds the bytes.
func encodeChunk(chunk []byte) []byte {
	return append(append(make([]byte, 0, 1+len(chunk)), tagInline), chunk...)
}

// decodeChunk gives the bytes of a chunk's row, or the place where they stand.
func decodeChunk(v []byte) (chunk []byte, pos LogPos, logResident bool, err error) {
	switch {
	case len(v) > 0 && v[0] == tagInline:
		return v[1:], LogPos{}, false, nil
	case len(v) == logPosLen && v[0] == tagLogPos:
		b := v[1:]
		return nil, LogPos{
			Index:    binary.BigEndian.Uint64(b),
			Offset:   binary.BigEndian.Uint32(b[8:]),
			Len:      binary.BigEndian.Uint32(b[12:]),
			Checksum: binary.BigEndian.Uint32(b[16:]),
		}, true, nil
	}
	return nil, LogPos{}, false, errors.New("it is neither message data nor a Raft log position")
}

// checkChunk is how many bytes of a body a chunk's row stands for, and why they cannot
// be read.
func (r Reader) checkChunk(v []byte) (int64, error) {
	chunk, pos, logResident, err := decodeChunk(v)
	if !logResident {
		return int64(len(chunk)), err
	}
	if r.Log != nil {
		_, err = r.Log.Chunk(pos)
	}
	return int64(pos.Len), err
}

// putChunk keeps a chunk that this command has brought.
func (w Writer) putChunk(id ID, n int, chunk []byte) error {
	if w.Locate == nil || len(chunk) < MinLogChunkBytes {
		return w.Tx.Set(chunkKey(id, n), encodeChunk(chunk))
	}
	pos := w.Locate(chunk)
	if n > 0 { // the first chunk came in the entry that the body is named after
		if err := w.Tx.Set(logIndexKey(pos.Index, id, n), nil); err != nil {
			return err
		}
	}
	return w.Tx.Set(chunkKey(id, n), pos.encode())
}

// readChunk gives the bytes of a chunk, which are not to be changed; nil: there is none.
// The log may be cut between the look at the row and the look at the log; then the
// row is read again. So R must not be an unchanging state where there is a Log.
func (r Reader) readChunk(id ID, n int) ([]byte, error) {
	for retried := false; ; retried = true {
		v, err := r.R.Get(chunkKey(id, n))
		if err != nil || v == nil {
			return nil, err
		}
		chunk, pos, logResident, err := decodeChunk(v)
		if err != nil {
			return nil, corruptError(fmt.Sprintf("chunk %d of body %s", n, id), err)
		}
		if !logResident {
			return chunk, nil
		}
		if r.Log == nil {
			return nil, corruptError(fmt.Sprintf("chunk %d of body %s", n, id), fmt.Errorf("it is stored in Raft log entry %d, but the log is unavailable", pos.Index))
		}
		chunk, err = r.Log.Chunk(pos)
		if mail.KindOf(err) != mail.NotFound {
			return chunk, err
		}
		if retried {
			return nil, corruptError(fmt.Sprintf("chunk %d of body %s", n, id), err)
		}
	}
}

// Canonical is a row as every replica has it: for a chunk its bytes, wherever they
// stand. Other rows are as they are.
func (r Reader) Canonical(key, value []byte) ([]byte, error) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return value, nil
	}
	chunk, pos, logResident, derr := decodeChunk(value)
	switch {
	case derr != nil:
		return value, nil // a row that nobody can read is the same everywhere
	case !logResident:
		return chunk, nil
	case r.Log == nil:
		return nil, corruptError(fmt.Sprintf("record %q", key), errors.New("its data is stored in the Raft log, but the log is unavailable"))
	}
	chunk, err := r.Log.Chunk(pos)
	if mail.KindOf(err) != mail.NotFound {
		return chunk, err
	}
	// A scan sees the rows of its beginning. The log may have been cut since, and then
	// the row of now has the bytes.
	current, rerr := r.R.Get(key)
	if rerr != nil || current == nil {
		return nil, errors.Join(err, rerr)
	}
	if chunk, _, logResident, derr = decodeChunk(current); derr != nil || logResident {
		return nil, err
	}
	return chunk, nil
}
