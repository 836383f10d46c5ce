package body

import (
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of bodies. Numbers are big-endian, so that keys sort as they do.
//
//	B/<body>                  count, where the body has other than one chunk and one user
//	b/<body><n>               chunk n of a body, or its Place (place.go)
//	g/<time><body>            nothing: staged bodies by the time at which they are dropped
//	own/s/<entry><body><n>    nothing: chunk n, not the first, stands in an entry
//
// The last are the replica's own (spool.Own), for so is where a chunk stands.
const (
	countPrefix  = "B/"
	chunkPrefix  = "b/"
	stagedPrefix = "g/"
	laterPrefix  = "own/s/"
)

func u64(b []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(b, n) }

func countKey(id ID) []byte { return u64([]byte(countPrefix), uint64(id)) }

func chunkKey(id ID, n int) []byte {
	return binary.BigEndian.AppendUint32(u64([]byte(chunkPrefix), uint64(id)), uint32(n))
}

// ChunkRows are the first key of all rows with chunks, and the first after them.
func ChunkRows() (from, to []byte) { return []byte(chunkPrefix), kv.PrefixEnd([]byte(chunkPrefix)) }

func laterKey(index uint64, id ID, n int) []byte {
	b := u64(u64([]byte(laterPrefix), index), uint64(id))
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

func stagedKey(at mail.Time, id ID) []byte {
	return u64(u64([]byte(stagedPrefix), uint64(at)), uint64(id))
}

// stagedUntil is the first key after those of bodies that are dropped at a time or before.
func stagedUntil(at mail.Time) []byte { return u64([]byte(stagedPrefix), uint64(at)+1) }
