package body

import (
	"bytes"
	"encoding/binary"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bringing chunks home is what happens before a part of the log goes: what is still
// needed of its entries is written into the rows. It is no command, for each replica
// cuts its own log when it likes. The caller asks for a part (Strays), fills in the
// bytes from the log, and writes them (CopyOut) until there is no more.
//
// A chunk whose row holds a Place is a stray. Almost all are the first and only one
// of a body, and the body's ID says in which entry that came: they are found by
// their keys. Later chunks of large bodies came in later entries and have a row each
// below logIndexPrefix, by entry.

// LogChunk is a chunk that has to be brought home, or a row below logIndexPrefix of one
// that does not have to any more.
type LogChunk struct {
	Body  ID
	N     int
	Pos   LogPos
	Stale bool // nobody needs it, or it is at home: only the row below logIndexPrefix goes

	// Bytes is filled in by the caller; nil: it cannot be read, and its row stays
	// as it is, so that whoever wants it hears so.
	Bytes []byte
}

// LogChunkBatch is a part of what has to be brought home.
type LogChunkBatch struct {
	Chunks    []LogChunk
	LastIndex uint64 // the first chunks of entries up to this one are among them, or were before
	More      bool   // there are others
}

// maxBatchChunks bounds one part, beside its bytes.
const maxBatchChunks = 4096

// LogChunks gives the chunks in entries of the log behind one and up to another, about
// maxBytes of them or a little more. done is that of the part before, or 0. What it gave
// must have been brought home.
func (r Reader) LogChunks(after, through, lastIndex uint64, maxBytes int) (batch LogChunkBatch, err error) {
	bytes := 0
	full := func() bool { return bytes >= maxBytes || len(batch.Chunks) >= maxBatchChunks }
	batch.LastIndex = max(after, lastIndex)
	for c := range r.firstChunks(batch.LastIndex, through, &err) {
		// A part ends with an entry, for that is what Done can say.
		if full() && c.Pos.Index != batch.LastIndex {
			batch.More = true
			return batch, nil
		}
		batch.LastIndex = c.Pos.Index
		batch.Chunks = append(batch.Chunks, c)
		bytes += int(c.Pos.Len)
	}
	if err != nil {
		return batch, err
	}
	batch.LastIndex = through
	for c := range r.laterChunks(after, through, &err) { // their rows go when they are brought home
		if full() {
			batch.More = true
			return batch, nil
		}
		batch.Chunks = append(batch.Chunks, c)
		bytes += int(c.Pos.Len)
	}
	return batch, err
}

// BytesInLog is how many bytes of chunks stand in entries of the log behind one and up to
// another.
func (r Reader) BytesInLog(after, through uint64) (bytes int64, err error) {
	for c := range r.firstChunks(after, through, &err) {
		bytes += int64(c.Pos.Len)
	}
	if err != nil {
		return 0, err
	}
	for c := range r.laterChunks(after, through, &err) {
		if !c.Stale {
			bytes += int64(c.Pos.Len)
		}
	}
	return bytes, err
}

// firstChunks are the first chunks of bodies that came in those entries.
func (r Reader) firstChunks(after, through uint64, err *error) iter.Seq[LogChunk] {
	return func(yield func(LogChunk) bool) {
		lower, upper := chunkKey(ID(mail.NewID(after+1, 0)), 0), chunkKey(ID(mail.NewID(through+1, 0)), 0)
		for k, v := range r.R.Scan(lower, upper, err) {
			id, n, ok := parseChunkKey(k)
			if !ok || n != 0 {
				continue
			}
			if _, pos, logResident, derr := decodeChunk(v); derr == nil && logResident && !yield(LogChunk{Body: id, Pos: pos}) {
				return
			}
		}
	}
}

// laterChunks are the later chunks that came in those entries, by their rows below
// logIndexPrefix.
func (r Reader) laterChunks(after, through uint64, err *error) iter.Seq[LogChunk] {
	return func(yield func(LogChunk) bool) {
		for k := range r.R.Scan(appendUint64([]byte(logIndexPrefix), after+1), appendUint64([]byte(logIndexPrefix), through+1), err) {
			c, ok := parseLogIndexKey(k)
			if !ok {
				continue
			}
			v, gerr := r.R.Get(chunkKey(c.Body, c.N))
			if gerr != nil {
				*err = gerr
				return
			}
			_, pos, logResident, derr := decodeChunk(v)
			if c.Stale = derr != nil || !logResident || pos.Index != c.Pos.Index; !c.Stale {
				c.Pos = pos
			}
			if !yield(c) {
				return
			}
		}
	}
}

// CopyOut writes chunks into their rows. Those that have left the spool since
// they were read stay away.
func CopyOut(tx kv.Tx, batch LogChunkBatch) error {
	for _, c := range batch.Chunks {
		if c.N > 0 {
			if err := tx.Delete(logIndexKey(c.Pos.Index, c.Body, c.N)); err != nil {
				return err
			}
		}
		if c.Stale || c.Bytes == nil {
			continue
		}
		key := chunkKey(c.Body, c.N)
		v, err := tx.Get(key)
		if err != nil {
			return err
		}
		if !bytes.Equal(v, c.Pos.encode()) {
			continue
		}
		if err := tx.Set(key, encodeChunk(c.Bytes)); err != nil {
			return err
		}
	}
	return nil
}

func parseChunkKey(k []byte) (id ID, n int, ok bool) {
	k = k[len(chunkPrefix):]
	if len(k) != 8+4 {
		return 0, 0, false
	}
	return ID(binary.BigEndian.Uint64(k)), int(binary.BigEndian.Uint32(k[8:])), true
}

func parseLogIndexKey(k []byte) (c LogChunk, ok bool) {
	k = k[len(logIndexPrefix):]
	if len(k) != 8+8+4 {
		return c, false
	}
	c.Pos.Index = binary.BigEndian.Uint64(k)
	c.Body = ID(binary.BigEndian.Uint64(k[8:]))
	c.N = int(binary.BigEndian.Uint32(k[16:]))
	return c, true
}

// Rows that another replica is sent whole have no place in its log: Placed and EncodeInline
// are for whoever sends and takes them (cluster/dump).

// DecodeLogPos reports whether a row is that of a chunk which stands in the log, and where.
func DecodeLogPos(key, value []byte) (LogPos, bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return LogPos{}, false
	}
	_, pos, logResident, err := decodeChunk(value)
	return pos, logResident && err == nil
}

// DecodeInline is what the row of a chunk holds that is at home; ok false: it is no such
// row.
func DecodeInline(key, value []byte) (chunk []byte, ok bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return nil, false
	}
	chunk, _, logResident, err := decodeChunk(value)
	return chunk, !logResident && err == nil && len(value) > 0
}

// EncodeInline is the row of a chunk that is at home. It has one byte more than the chunk.
func EncodeInline(chunk []byte) []byte { return encodeChunk(chunk) }

// LogPosBytes is the length of the row of a chunk that stands in the log.
const LogPosBytes = logPosLen
