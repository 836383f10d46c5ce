package body

import (
	"bytes"
	"encoding/binary"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Before part of the Raft log is deleted, the chunks in it that are still needed are copied out into their records.
// This is not a replicated command, because each replica truncates its log independently. The caller gets a batch
// from Reader.LogChunks, fills in the data from the log, writes it with CopyOut, and repeats until no chunks
// remain.
//
// A chunk whose record holds a LogPos is log-resident. Almost all such chunks are the only chunk of their body. The
// body ID contains the index of the first chunk's entry, so first chunks are found by a key range scan. Later
// chunks of large bodies are in later entries, and are indexed by entry under logIndexPrefix.

// LogChunk is a log-resident chunk that must be copied out, or a stale index record under logIndexPrefix.
type LogChunk struct {
	Body  ID
	N     int
	Pos   LogPos
	Stale bool // the chunk is deleted or already inline; only its index record must be deleted

	// Bytes is the chunk's data, filled in by the caller, or nil if it is unreadable. In that case the record is
	// left unchanged, so that later reads return an error.
	Bytes []byte
}

// LogChunkBatch is one batch of chunks to copy out of the Raft log.
type LogChunkBatch struct {
	Chunks    []LogChunk
	LastIndex uint64 // this and earlier batches cover the first chunks of all entries up to this index
	More      bool   // another batch follows
}

// maxBatchChunks limits the number of chunks in a batch, in addition to the byte limit.
const maxBatchChunks = 4096

// LogChunks returns the next batch of log-resident chunks in the entries (after, through]. A batch may slightly
// exceed maxBytes. lastIndex is the LastIndex of the previous batch, or 0 for the first. The previous batch must
// have been passed to CopyOut.
func (r Reader) LogChunks(after, through, lastIndex uint64, maxBytes int) (batch LogChunkBatch, err error) {
	bytes := 0
	full := func() bool { return bytes >= maxBytes || len(batch.Chunks) >= maxBatchChunks }
	batch.LastIndex = max(after, lastIndex)
	for c := range r.firstChunks(batch.LastIndex, through, &err) {
		// A batch must end at an entry boundary, because LastIndex cannot point inside an entry.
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
	for c := range r.laterChunks(after, through, &err) { // no cursor is needed, because CopyOut deletes their index records
		if full() {
			batch.More = true
			return batch, nil
		}
		batch.Chunks = append(batch.Chunks, c)
		bytes += int(c.Pos.Len)
	}
	return batch, err
}

// BytesInLog returns the total size of the log-resident chunks in the entries (after, through].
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

// firstChunks yields the log-resident first chunks of the bodies created in the entries (after, through].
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

// laterChunks yields the chunks other than first chunks in the entries (after, through], using the index under
// logIndexPrefix.
func (r Reader) laterChunks(after, through uint64, err *error) iter.Seq[LogChunk] {
	return func(yield func(LogChunk) bool) {
		keys := LogIndexKeys(after, through)
		for k := range r.R.Scan(keys.From, keys.To, err) {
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

// CopyOut writes the data of a batch into the chunk records. It skips chunks that were deleted after the batch was
// read.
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

// A Raft log position is meaningless to a replica that receives a full copy of the records. Package cluster/consensus/dump
// uses the following functions to convert chunk records for such a transfer.

// DecodeLogPos reports whether a record is a log-resident chunk and, if so, returns its position.
func DecodeLogPos(key, value []byte) (LogPos, bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return LogPos{}, false
	}
	_, pos, logResident, err := decodeChunk(value)
	return pos, logResident && err == nil
}

// DecodeInline reports whether a record is an inline chunk and, if so, returns its data.
func DecodeInline(key, value []byte) (chunk []byte, ok bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return nil, false
	}
	chunk, _, logResident, err := decodeChunk(value)
	return chunk, !logResident && err == nil && len(value) > 0
}

// EncodeInline returns the record value for an inline chunk. It is one byte longer than the chunk.
func EncodeInline(chunk []byte) []byte { return encodeChunk(chunk) }

// EncodeLost returns the record value for a chunk whose data is lost, in a state whose Raft log begins after the
// entry that created the body. Reading the body then returns an error.
func EncodeLost(id ID, length int, checksum uint32) []byte {
	return LogPos{Index: uint64(id) / (mail.MaxPlace + 1), Len: uint32(length), Checksum: checksum}.encode()
}

// AppendInline appends the result of EncodeInline to b.
func AppendInline(b, chunk []byte) []byte { return append(append(b, tagInline), chunk...) }

// LogPosBytes is the length of the record value of a log-resident chunk.
const LogPosBytes = logPosLen
