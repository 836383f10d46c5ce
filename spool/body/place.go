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
// brought home into its row (home.go). Mail that leaves sooner, which is most of
// it, is never written a second time.
//
// Which of the two a row holds is each replica's own affair: the bytes are the same.

// Place is where a chunk stands in the log.
type Place struct {
	Index uint64 // of the entry
	At    uint32 // of the first byte within the entry's data
	Len   uint32
	Sum   uint32 // CRC-32C of the bytes: the log has none for a single chunk
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// PlaceOf is the place of a chunk that stands in the log.
func PlaceOf(index uint64, at uint32, chunk []byte) Place {
	return Place{Index: index, At: at, Len: uint32(len(chunk)), Sum: crc32.Checksum(chunk, castagnoli)}
}

// Has reports whether a chunk is the one that was written there.
func (p Place) Has(chunk []byte) bool {
	return len(chunk) == int(p.Len) && crc32.Checksum(chunk, castagnoli) == p.Sum
}

// Log is the log as Reader needs it.
type Log interface {
	// Chunk gives the bytes that stand at a place. They are not to be changed. An
	// error of Kind NotFound: the log was cut, so the row holds the bytes by now. Any
	// other: they cannot be read, or are not what was written.
	Chunk(p Place) ([]byte, error)
}

// The first byte of a chunk's row.
const (
	inRow = 0 // the bytes follow
	inLog = 1 // a Place follows

	placeLen = 1 + 8 + 4 + 4 + 4
)

// MinPlaced is the size in bytes from which on a chunk is left in the log. The row of a
// smaller one is hardly larger than its place.
const MinPlaced = 256

func (p Place) encode() []byte {
	b := make([]byte, 0, placeLen)
	b = binary.BigEndian.AppendUint64(append(b, inLog), p.Index)
	b = binary.BigEndian.AppendUint32(b, p.At)
	b = binary.BigEndian.AppendUint32(b, p.Len)
	return binary.BigEndian.AppendUint32(b, p.Sum)
}

// chunkRow is a row that holds the bytes.
func chunkRow(chunk []byte) []byte {
	return append(append(make([]byte, 0, 1+len(chunk)), inRow), chunk...)
}

// decodeChunk gives the bytes of a chunk's row, or the place where they stand.
func decodeChunk(v []byte) (chunk []byte, at Place, placed bool, err error) {
	switch {
	case len(v) > 0 && v[0] == inRow:
		return v[1:], Place{}, false, nil
	case len(v) == placeLen && v[0] == inLog:
		b := v[1:]
		return nil, Place{
			Index: binary.BigEndian.Uint64(b),
			At:    binary.BigEndian.Uint32(b[8:]),
			Len:   binary.BigEndian.Uint32(b[12:]),
			Sum:   binary.BigEndian.Uint32(b[16:]),
		}, true, nil
	}
	return nil, Place{}, false, errors.New("it is neither message data nor a Raft log position")
}

// readable is how many bytes of a body a chunk's row stands for, and why they cannot
// be read.
func (r Reader) readable(v []byte) (int64, error) {
	chunk, at, placed, err := decodeChunk(v)
	if !placed {
		return int64(len(chunk)), err
	}
	if r.Log != nil {
		_, err = r.Log.Chunk(at)
	}
	return int64(at.Len), err
}

// putChunk keeps a chunk that this command has brought.
func (k Keeper) putChunk(id ID, n int, chunk []byte) error {
	if k.Place == nil || len(chunk) < MinPlaced {
		return k.Tx.Set(chunkKey(id, n), chunkRow(chunk))
	}
	at := k.Place(chunk)
	if n > 0 { // the first chunk came in the entry that the body is named after
		if err := k.Tx.Set(laterKey(at.Index, id, n), nil); err != nil {
			return err
		}
	}
	return k.Tx.Set(chunkKey(id, n), at.encode())
}

// chunk gives the bytes of a chunk, which are not to be changed; nil: there is none.
// The log may be cut between the look at the row and the look at the log; then the
// row is read again. So R must not be an unchanging state where there is a Log.
func (r Reader) chunk(id ID, n int) ([]byte, error) {
	for again := false; ; again = true {
		v, err := r.R.Get(chunkKey(id, n))
		if err != nil || v == nil {
			return nil, err
		}
		chunk, at, placed, err := decodeChunk(v)
		if err != nil {
			return nil, broken(fmt.Sprintf("chunk %d of body %s", n, id), err)
		}
		if !placed {
			return chunk, nil
		}
		if r.Log == nil {
			return nil, broken(fmt.Sprintf("chunk %d of body %s", n, id), fmt.Errorf("it is stored in Raft log entry %d, but the log is unavailable", at.Index))
		}
		chunk, err = r.Log.Chunk(at)
		if mail.KindOf(err) != mail.NotFound {
			return chunk, err
		}
		if again {
			return nil, broken(fmt.Sprintf("chunk %d of body %s", n, id), err)
		}
	}
}

// Canonical is a row as every replica has it: for a chunk its bytes, wherever they
// stand. Other rows are as they are.
func (r Reader) Canonical(key, value []byte) ([]byte, error) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return value, nil
	}
	chunk, at, placed, derr := decodeChunk(value)
	switch {
	case derr != nil:
		return value, nil // a row that nobody can read is the same everywhere
	case !placed:
		return chunk, nil
	case r.Log == nil:
		return nil, broken(fmt.Sprintf("record %q", key), errors.New("its data is stored in the Raft log, but the log is unavailable"))
	}
	chunk, err := r.Log.Chunk(at)
	if mail.KindOf(err) != mail.NotFound {
		return chunk, err
	}
	// A scan sees the rows of its beginning. The log may have been cut since, and then
	// the row of now has the bytes.
	now, rerr := r.R.Get(key)
	if rerr != nil || now == nil {
		return nil, errors.Join(err, rerr)
	}
	if chunk, _, placed, derr = decodeChunk(now); derr != nil || placed {
		return nil, err
	}
	return chunk, nil
}
