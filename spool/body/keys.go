package body

import (
	"bytes"
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func appendUint64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

func refCountKey(id ID) []byte { return appendUint64([]byte(refCountPrefix), uint64(id)) }

func chunkKey(id ID, n int) []byte {
	return binary.BigEndian.AppendUint32(appendUint64([]byte(chunkPrefix), uint64(id)), uint32(n))
}

// ChunkKeyRange returns the key range [from, to) of all chunk records.
func ChunkKeyRange() (from, to []byte) { return []byte(chunkPrefix), kv.PrefixEnd([]byte(chunkPrefix)) }

func logIndexKey(index uint64, id ID, n int) []byte {
	b := appendUint64(appendUint64([]byte(logIndexPrefix), index), uint64(id))
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

// KeysAfter returns the range of the chunks of all bodies that begin in a log entry after index.
func KeysAfter(index uint64) kv.Range {
	return kv.Range{From: chunkKey(mail.NewID(index+1, 0), 0), To: kv.PrefixEnd([]byte(chunkPrefix))}
}

// LogIndexKeys returns the range of the index records for the log entries in (after, through].
func LogIndexKeys(after, through uint64) kv.Range {
	return kv.Range{From: appendUint64([]byte(logIndexPrefix), after+1), To: appendUint64([]byte(logIndexPrefix), through+1)}
}

func stagedKey(expiry mail.Time, id ID) []byte {
	return appendUint64(appendUint64([]byte(stagedPrefix), uint64(expiry)), uint64(id))
}

// stagedUpperBound returns the exclusive upper key bound for the staged bodies that expire at or before expiry.
func stagedUpperBound(expiry mail.Time) []byte {
	return appendUint64([]byte(stagedPrefix), uint64(expiry)+1)
}

// ChunkKey returns the key of chunk n of a body.
func ChunkKey(id ID, n int) []byte { return chunkKey(id, n) }

// ParseChunkKey returns the body and chunk number in a key. ok is false if it is not the key of a chunk.
func ParseChunkKey(key []byte) (id ID, n int, ok bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return 0, 0, false
	}
	return parseChunkKey(key)
}
