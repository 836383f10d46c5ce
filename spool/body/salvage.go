package body

import (
	"bytes"
	"encoding/binary"
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Recount rebuilds the reference counts of all bodies after records were lost. Call Reset, then Use
// for each reference, then Finish. In between, each body has a count record with its size.
type Recount struct{ Tx kv.Tx }

const (
	incomplete = -1 // as the size of a body that lacks a chunk

	// parked is the expiry of an unused body that is kept for the next Recount.
	parked = mail.Time(1 << 62)
)

// ChunkOf returns the body to which a record belongs, if it is a chunk.
func ChunkOf(key []byte) (ID, bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return 0, false
	}
	id, _, ok := cutChunkKey(key)
	return id, ok
}

// Keys is the range of a body's chunks.
func Keys(id ID) kv.Range { return kv.Prefix(string(u64([]byte(chunkPrefix), uint64(id)))) }

func (r Recount) put(id ID, c count) error { return r.Tx.Set(countKey(id), kv.Encode(c)) }

// Reset measures each body and sets its count to zero. A chunk that is not in its record counts as unreadable.
func (r Recount) Reset() error {
	err := kv.Each(r.Tx, kv.Prefix(countPrefix), func(key, value []byte) error {
		var c count
		if len(key) != len(countKey(0)) || kv.Decode(value, &c) != nil {
			return r.Tx.Delete(key)
		}
		return r.Tx.Set(key, kv.Encode(count{Chunks: c.Chunks, Size: incomplete, Staged: c.Staged}))
	})
	if err != nil {
		return err
	}
	var id ID
	var seen count
	store := func() error {
		if seen.Chunks == 0 {
			return nil
		}
		known, err := readCount(r.Tx, id)
		if seen.Staged = known.Staged; known.Chunks > seen.Chunks {
			seen.Chunks, seen.Size = known.Chunks, incomplete
		}
		return errors.Join(err, r.put(id, seen))
	}
	err = kv.Each(r.Tx, kv.Prefix(chunkPrefix), func(key, value []byte) error {
		of, n, ok := cutChunkKey(key)
		chunk, _, placed, derr := decodeChunk(value)
		if !ok {
			return r.Tx.Delete(key)
		}
		if of != id {
			if err := store(); err != nil {
				return err
			}
			id, seen = of, count{}
		}
		if placed || derr != nil || n != seen.Chunks || seen.Size == incomplete {
			seen.Size = incomplete
		} else {
			seen.Size += int64(len(chunk))
		}
		seen.Chunks = n + 1
		return nil
	})
	return errors.Join(err, store(), kv.DeleteAll(r.Tx, kv.Prefix(stagedPrefix)))
}

// EachStaged passes the ID of each body that is waiting for its envelope to visit.
func (r Recount) EachStaged(visit func(ID) error) error {
	return kv.Each(r.Tx, kv.Prefix(countPrefix), func(key, value []byte) error {
		var c count
		if len(key) != len(countKey(0)) || kv.Decode(value, &c) != nil || c.Staged == 0 {
			return nil
		}
		return visit(ID(binary.BigEndian.Uint64(key[len(countPrefix):])))
	})
}

// Restore writes a lost chunk. It counts from the next Reset on.
func (r Recount) Restore(id ID, n int, chunk []byte) error {
	return r.Tx.Set(chunkKey(id, n), chunkRow(chunk))
}

// Size returns the size of a body, and whether it is there without a gap.
func (r Recount) Size(id ID) (size int64, ok bool, err error) {
	v, err := r.Tx.Get(countKey(id))
	if err != nil || v == nil {
		return 0, false, err
	}
	c, err := readCount(r.Tx, id)
	return c.Size, err == nil && c.Size != incomplete, err
}

// Use counts one reference to a body.
func (r Recount) Use(id ID) error {
	v, err := r.Tx.Get(countKey(id))
	if err != nil || v == nil {
		return err
	}
	c, err := readCount(r.Tx, id)
	c.Refs, c.Staged = c.Refs+1, 0
	return errors.Join(err, r.put(id, c))
}

// Fate is what becomes of a body without references.
type Fate uint8

// The fates.
const (
	Discard Fate = iota
	Park         // keep it as a staged body until the next Recount
	Adopted      // it has one reference now
)

// Finish puts the count records into their usual form. It calls unused for each complete body that
// has no reference and is not waiting for its envelope. It discards unused incomplete bodies.
func (r Recount) Finish(unused func(id ID, size int64) (Fate, error)) error {
	keeper := Keeper{Tx: r.Tx}
	return kv.Each(r.Tx, kv.Prefix(countPrefix), func(key, _ []byte) error {
		id := ID(binary.BigEndian.Uint64(key[len(countPrefix):]))
		c, err := readCount(r.Tx, id)
		switch {
		case err != nil:
			return err
		case c.Refs > 0:
			return keeper.putCount(id, c)
		case c.Size == incomplete:
			return keeper.remove(id, c)
		case c.Staged != 0 && c.Staged != parked:
			return r.Tx.Set(stagedKey(c.Staged, id), nil)
		}
		switch fate, err := unused(id, c.Size); {
		case err != nil:
			return err
		case fate == Park:
			c.Staged = parked
		case fate == Adopted:
			c.Refs, c.Staged = 1, 0
		default:
			return keeper.remove(id, c)
		}
		return keeper.putCount(id, c)
	})
}

// CountKeys is the range of all count records.
func CountKeys() kv.Range { return kv.Prefix(countPrefix) }
