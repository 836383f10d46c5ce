package dump

import (
	"bytes"
	"encoding/binary"
	"iter"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// ChunkRef identifies a body chunk without its data.
type ChunkRef struct {
	Body body.ID
	N    int // chunk number within the body
	Len  int // length of the data in bytes

	// Checksum is the CRC-32C of the data, if HasChecksum is set. A node knows it without reading the data only for
	// a log-resident chunk.
	Checksum    uint32
	HasChecksum bool
}

// Key returns the key of the chunk's record.
func (r ChunkRef) Key() []byte { return body.ChunkKey(r.Body, r.N) }

// Matches reports whether data has the chunk's length and, if it is known, its checksum.
func (r ChunkRef) Matches(data []byte) bool {
	return len(data) == r.Len && (!r.HasChecksum || body.LogPos{Len: uint32(r.Len), Checksum: r.Checksum}.Matches(data))
}

// encode returns the value of a kindRef record: the length and, if it is known, the checksum, both big-endian.
func (r ChunkRef) encode() []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 8), uint32(r.Len))
	if r.HasChecksum {
		b = binary.BigEndian.AppendUint32(b, r.Checksum)
	}
	return b
}

// decodeRef decodes a kindRef record.
func decodeRef(key, value []byte) (r ChunkRef, ok bool) {
	if r.Body, r.N, ok = body.ParseChunkKey(key); !ok || len(value) != 4 && len(value) != 8 {
		return r, false
	}
	r.Len = int(binary.BigEndian.Uint32(value))
	if r.HasChecksum = len(value) == 8; r.HasChecksum {
		r.Checksum = binary.BigEndian.Uint32(value[4:])
	}
	return r, r.Len >= 0 && r.Len < maxValueBytes
}

// RefOf returns the reference to a chunk record, as yielded by ScanSizes with a limit of body.LogPosBytes. ok is
// false for any other record.
func RefOf(key []byte, v kv.SizedValue) (r ChunkRef, ok bool) {
	if r.Body, r.N, ok = body.ParseChunkKey(key); !ok {
		return r, false
	}
	if pos, inLog := body.DecodeLogPos(key, v.Bytes); inLog {
		r.Len, r.Checksum, r.HasChecksum = int(pos.Len), pos.Checksum, true
		return r, pos.Len < maxValueBytes
	}
	_, inline := body.DecodeInline(key, v.Bytes)
	r.Len = v.Len - 1
	return r, inline || v.Len > body.LogPosBytes
}

// Chunks yields the chunks of a state in key order, starting at the key from, or at the first chunk if from is nil.
// It does not read their data. Like a Stream, it skips prefetched chunks (package prefetch). A read error ends the
// sequence and is stored in *err.
func Chunks(state *kv.Snapshot, from []byte, err *error) iter.Seq[ChunkRef] {
	return func(yield func(ChunkRef) bool) {
		prefetched, findErr := prefetch.Find(state)
		if findErr != nil {
			*err = findErr
			return
		}
		for ref := range StoredChunks(state, from, err) {
			if (len(prefetched) == 0 || !prefetched.Contains(ref.Key())) && !yield(ref) {
				return
			}
		}
	}
}

// StoredChunks is like Chunks, but includes prefetched chunks.
func StoredChunks(state *kv.Snapshot, from []byte, err *error) iter.Seq[ChunkRef] {
	return func(yield func(ChunkRef) bool) {
		lower, upper := body.ChunkKeyRange()
		if bytes.Compare(from, lower) > 0 {
			lower = from
		}
		if bytes.Compare(lower, upper) >= 0 {
			return
		}
		for k, v := range state.ScanSizes(lower, upper, body.LogPosBytes, err) {
			if ref, ok := RefOf(k, v); ok && !yield(ref) {
				return
			}
		}
	}
}

// ReadChunk returns the data of a chunk in src.Snapshot, which the caller must not modify. It returns nil and no
// error if the chunk is missing or damaged, or does not match ref.
func (src Source) ReadChunk(ref ChunkRef) ([]byte, error) {
	key := ref.Key()
	v, err := src.Snapshot.Get(key)
	if err != nil && !kv.IsDamage(err) {
		return nil, err
	}
	data, ok := body.DecodeInline(key, v)
	if pos, inLog := body.DecodeLogPos(key, v); inLog {
		if data, err = src.readFromLog(key, pos); err != nil {
			return nil, err
		}
		ok = data != nil
	}
	if !ok || !ref.Matches(data) {
		return nil, nil
	}
	return data, nil
}

// record is a record of the state or, if omitted is set, the key and encoded reference of an omitted chunk.
type record struct {
	key, value []byte
	omitted    bool
	lost       bool // the value stands for an unreadable remote chunk
}

// omits returns the encoded reference for a record that the stream omits, and nil for any other.
func (src Source) omits(key []byte, v kv.SizedValue) []byte {
	if src.Omit == nil {
		return nil
	}
	if ref, ok := RefOf(key, v); ok && src.Omit(ref) {
		return ref.encode()
	}
	return nil
}

// records yields the records of src.Snapshot in key order, without reading the data of omitted or prefetched chunks.
func (src Source) records(prefetched prefetch.Keys, err *error) iter.Seq[record] {
	return func(yield func(record) bool) {
		scan := func(keys kv.Range) bool {
			for k, v := range src.Snapshot.Scan(keys.From, keys.To, err) {
				if !yield(record{key: k, value: v}) {
					return false
				}
			}
			return *err == nil
		}
		scanChunks := func(keys kv.Range) bool {
			if src.Omit == nil {
				return scan(keys)
			}
			for k, v := range src.Snapshot.ScanSizes(keys.From, keys.To, body.LogPosBytes, err) {
				r := record{key: k, value: src.omits(k, v)}
				if r.omitted = r.value != nil; !r.omitted {
					r.value, *err = src.Snapshot.Get(k)
				}
				if *err != nil || !yield(r) {
					return false
				}
			}
			return *err == nil
		}
		from, to := body.ChunkKeyRange()
		if !scan(kv.Range{From: []byte{0}, To: from}) {
			return
		}
		for _, keys := range prefetched.Outside(kv.Range{From: from, To: to}) {
			if !scanChunks(keys) {
				return
			}
		}
		scan(kv.Range{From: to, To: []byte{0xff}})
	}
}
