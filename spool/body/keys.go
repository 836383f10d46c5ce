package body

import (
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of bodies. Numbers are big-endian, so that keys sort as they do.
//
//	B/<body>                  count, where the body has other than one chunk and one user
//	b/<body><n>               chunk n of a body, or its Place (chunk.go)
//	g/<time><body>            nothing: staged bodies by the time at which they are dropped
//	own/s/<entry><body><n>    nothing: chunk n, not the first, stands in an entry
//
// The last are the replica's own (spool.IsLocalKey), for so is where a chunk stands.
const (
	refCountPrefix = "B/"
	chunkPrefix    = "b/"
	stagedPrefix   = "g/"
	logIndexPrefix = "own/s/"
)

func appendUint64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

func refCountKey(id ID) []byte { return appendUint64([]byte(refCountPrefix), uint64(id)) }

func chunkKey(id ID, n int) []byte {
	return binary.BigEndian.AppendUint32(appendUint64([]byte(chunkPrefix), uint64(id)), uint32(n))
}

// ChunkKeyRange are the first key of all rows with chunks, and the first after them.
func ChunkKeyRange() (from, to []byte) { return []byte(chunkPrefix), kv.PrefixEnd([]byte(chunkPrefix)) }

func logIndexKey(index uint64, id ID, n int) []byte {
	b := appendUint64(appendUint64([]byte(logIndexPrefix), index), uint64(id))
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

func stagedKey(expiry mail.Time, id ID) []byte {
	return appendUint64(appendUint64([]byte(stagedPrefix), uint64(expiry)), uint64(id))
}

// stagedUpperBound is the first key after those of bodies that are dropped at a time or before.
func stagedUpperBound(expiry mail.Time) []byte {
	return appendUint64([]byte(stagedPrefix), uint64(expiry)+1)
}
