package body

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"bsmtpd/mail"
)

// A chunk is initially written only to the Raft log, and its record holds its position there. Before the log is
// truncated, the chunks that are still needed are copied into their records (copyout.go). Most mail is delivered
// sooner, and so is never written a second time.
//
// Whether a record holds the position or the data can differ between replicas. The data is the same on all of them.

// LogPos is the position of a chunk in the Raft log.
type LogPos struct {
	Index    uint64 // index of the log entry
	Offset   uint32 // offset of the chunk in the entry's data
	Len      uint32
	Checksum uint32 // CRC-32C of the chunk, because the log has no per-chunk checksum
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// NewLogPos returns the LogPos of a chunk at the given entry index and offset.
func NewLogPos(index uint64, offset uint32, chunk []byte) LogPos {
	return LogPos{Index: index, Offset: offset, Len: uint32(len(chunk)), Checksum: crc32.Checksum(chunk, castagnoli)}
}

// Matches reports whether chunk has the length and checksum recorded in p.
func (p LogPos) Matches(chunk []byte) bool {
	return len(chunk) == int(p.Len) && crc32.Checksum(chunk, castagnoli) == p.Checksum
}

// Log reads chunks from the Raft log.
type Log interface {
	// Chunk returns the data at p, which the caller must not modify. An error of kind mail.NotFound means that the
	// log was truncated, so the data is now in the chunk's record. Any other error means that the data is
	// unreadable or corrupt.
	Chunk(p LogPos) ([]byte, error)
}

// LossReporter is a Log that is notified of lost chunks, whose record names an entry that the log no longer has.
type LossReporter interface {
	ReportLost(p LogPos)
}

// The first byte of a chunk record is a tag.
const (
	tagInline = 0 // the chunk's data follows
	tagLogPos = 1 // a LogPos follows

	logPosLen = 1 + 8 + 4 + 4 + 4
)

// MinLogChunkBytes is the minimum size of a chunk that is left in the Raft log. Storing a smaller chunk inline
// costs little more than storing its position.
const MinLogChunkBytes = 256

func (p LogPos) encode() []byte {
	b := make([]byte, 0, logPosLen)
	b = binary.BigEndian.AppendUint64(append(b, tagLogPos), p.Index)
	b = binary.BigEndian.AppendUint32(b, p.Offset)
	b = binary.BigEndian.AppendUint32(b, p.Len)
	return binary.BigEndian.AppendUint32(b, p.Checksum)
}

// encodeChunk returns a record value that holds chunk inline.
func encodeChunk(chunk []byte) []byte {
	return append(append(make([]byte, 0, 1+len(chunk)), tagInline), chunk...)
}

// decodeChunk decodes a chunk record into either its inline data or, if logResident is set, its Raft log position.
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

// checkChunk returns the size of the chunk that record value v describes, and an error if the chunk is unreadable.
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

// putChunk stores a chunk that came with this command, either inline or as a Raft log position.
func (w Writer) putChunk(id ID, n int, chunk []byte) error {
	if w.Locate == nil || len(chunk) < MinLogChunkBytes {
		return w.Tx.Set(chunkKey(id, n), encodeChunk(chunk))
	}
	pos := w.Locate(chunk)
	if n > 0 { // the first chunk needs no index record, because the body ID contains its entry index
		if err := w.Tx.Set(logIndexKey(pos.Index, id, n), nil); err != nil {
			return err
		}
	}
	return w.Tx.Set(chunkKey(id, n), pos.encode())
}

// readLocalChunk returns chunk n of a body, or nil if it is not local. The caller must not modify the result.
//
// If the Raft log is truncated between reading the record and reading the log, it reads the record again. R
// must therefore not be a snapshot if Log is set.
func (r Reader) readLocalChunk(id ID, n int) ([]byte, error) {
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
			if l, ok := r.Log.(LossReporter); ok {
				l.ReportLost(pos)
			}
			return nil, corruptError(fmt.Sprintf("chunk %d of body %s", n, id), err)
		}
	}
}

// Canonical returns a record's value in the form that is identical on all replicas. For a chunk that is its data,
// whether inline or in the Raft log. Other values are returned unchanged.
func (r Reader) Canonical(key, value []byte) ([]byte, error) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return value, nil
	}
	chunk, pos, logResident, derr := decodeChunk(value)
	switch {
	case derr != nil:
		return value, nil // an undecodable record is identical on all replicas
	case !logResident:
		return chunk, nil
	case r.Log == nil:
		return nil, corruptError(fmt.Sprintf("record %q", key), errors.New("its data is stored in the Raft log, but the log is unavailable"))
	}
	chunk, err := r.Log.Chunk(pos)
	if mail.KindOf(err) != mail.NotFound {
		return chunk, err
	}
	// A scan sees the records as they were when it began. If the log has been truncated since, the current record
	// has the data.
	current, rerr := r.R.Get(key)
	if rerr != nil || current == nil {
		return nil, errors.Join(err, rerr)
	}
	if chunk, _, logResident, derr = decodeChunk(current); derr != nil || logResident {
		return nil, err
	}
	return chunk, nil
}
