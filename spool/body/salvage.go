package body

import (
	"bytes"
	"encoding/binary"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Recount rebuilds the reference counts of all bodies after records were lost. Call Reset, then AddRef for each
// reference, then Finish. In between, each body has a count record with its size.
type Recount struct {
	Tx  kv.Tx
	Now mail.Time // needed only by Finish
}

const (
	sizeIncomplete = -1 // the refCount.Size of a body that lacks a chunk

	// parkedExpiry is the expiry of an unused body that is kept for the next Recount.
	parkedExpiry = mail.Time(1 << 62)
)

// IDFromKey returns the body to which a record belongs, if it is a chunk.
func IDFromKey(key []byte) (ID, bool) {
	if !bytes.HasPrefix(key, []byte(chunkPrefix)) {
		return 0, false
	}
	id, _, ok := parseChunkKey(key)
	return id, ok
}

// Keys is the range of a body's chunks.
func Keys(id ID) kv.Range { return kv.Prefix(string(appendUint64([]byte(chunkPrefix), uint64(id)))) }

func (r Recount) put(id ID, c refCount) error { return r.Tx.Set(refCountKey(id), kv.Encode(c)) }

// Reset measures each body and sets its reference count to zero. A log-resident chunk counts as unreadable,
// and a remote chunk as readable.
func (r Recount) Reset() error {
	if err := r.resetRemote(); err != nil {
		return err
	}
	err := kv.Each(r.Tx, kv.Prefix(refCountPrefix), func(key, value []byte) error {
		var c refCount
		if len(key) != len(refCountKey(0)) || kv.Decode(value, &c) != nil {
			return r.Tx.Delete(key)
		}
		return r.Tx.Set(key, kv.Encode(refCount{Chunks: c.Chunks, Size: sizeIncomplete, StagedUntil: c.StagedUntil}))
	})
	if err != nil {
		return err
	}
	var id ID
	var measured refCount
	store := func() error {
		if measured.Chunks == 0 {
			return nil
		}
		stored, err := readRefCount(r.Tx, id)
		if err != nil {
			return err
		}
		if measured.StagedUntil = stored.StagedUntil; stored.Chunks > measured.Chunks {
			measured.Chunks, measured.Size = stored.Chunks, sizeIncomplete
		}
		return r.put(id, measured)
	}
	err = r.eachChunk(func(c ChunkID, size int64) error {
		if c.Body != id {
			if err := store(); err != nil {
				return err
			}
			id, measured = c.Body, refCount{}
		}
		if size == sizeIncomplete || c.N != measured.Chunks || measured.Size == sizeIncomplete {
			measured.Size = sizeIncomplete
		} else {
			measured.Size += size
		}
		measured.Chunks = c.N + 1
		return nil
	})
	if err != nil {
		return err
	}
	if err := store(); err != nil {
		return err
	}
	return kv.DeleteAll(r.Tx, kv.Prefix(stagedPrefix))
}

// eachChunk calls visit for the local and remote chunks in order, with their size or sizeIncomplete. It deletes local
// records with a malformed key.
func (r Recount) eachChunk(visit func(c ChunkID, size int64) error) error {
	var remoteErr error
	next, stop := iter.Pull(Reader{R: r.Tx}.RemoteChunks(ChunkID{}, &remoteErr))
	defer stop()
	remote, more := next()
	visitRemoteBefore := func(key []byte) error {
		for ; more && bytes.Compare(chunkKey(remote.Body, remote.N), key) < 0; remote, more = next() {
			if err := visit(remote.ChunkID, int64(remote.Len)); err != nil {
				return err
			}
		}
		return remoteErr
	}
	err := kv.Each(r.Tx, kv.Prefix(chunkPrefix), func(key, value []byte) error {
		id, n, ok := parseChunkKey(key)
		if !ok {
			return r.Tx.Delete(key)
		}
		if err := visitRemoteBefore(key); err != nil {
			return err
		}
		if chunk, _, logResident, err := decodeChunk(value); err == nil && !logResident {
			return visit(ChunkID{id, n}, int64(len(chunk)))
		}
		return visit(ChunkID{id, n}, sizeIncomplete)
	})
	if err != nil {
		return err
	}
	return visitRemoteBefore(kv.Prefix(chunkPrefix).To)
}

// MayLackChunks reports whether the gaps may have held a local or remote chunk of a body.
func (r Recount) MayLackChunks(gaps kv.Gaps, id ID) bool {
	if gaps.Overlaps(Keys(id)) {
		return true
	}
	store, err := Reader{R: r.Tx}.ObjectStore()
	return (err != nil || store.Mode != StoreOff) && gaps.Overlaps(remoteKeysOf(id))
}

// HasChunks reports whether a body has any local or remote chunk.
func (r Recount) HasChunks(id ID) (bool, error) {
	if found, err := kv.Any(r.Tx, Keys(id)); found || err != nil {
		return found, err
	}
	return kv.Any(r.Tx, remoteKeysOf(id))
}

func remoteKeysOf(id ID) kv.Range {
	return kv.Prefix(appendUint64([]byte(remoteChunkPrefix), uint64(id)))
}

// EachStaged passes the ID of each body that is waiting for its envelope to visit.
func (r Recount) EachStaged(visit func(ID) error) error {
	return kv.Each(r.Tx, kv.Prefix(refCountPrefix), func(key, value []byte) error {
		var c refCount
		if len(key) != len(refCountKey(0)) || kv.Decode(value, &c) != nil || c.StagedUntil == 0 {
			return nil
		}
		return visit(ID(binary.BigEndian.Uint64(key[len(refCountPrefix):])))
	})
}

// Restore writes a lost chunk. The body's size includes it after the next Reset.
func (r Recount) Restore(id ID, n int, chunk []byte) error {
	return r.Tx.Set(chunkKey(id, n), encodeChunk(chunk))
}

// Size returns the size of a body, and reports whether the body exists and is complete.
func (r Recount) Size(id ID) (size int64, ok bool, err error) {
	v, err := r.Tx.Get(refCountKey(id))
	if err != nil || v == nil {
		return 0, false, err
	}
	c, err := readRefCount(r.Tx, id)
	return c.Size, err == nil && c.Size != sizeIncomplete, err
}

// AddRef counts one reference to a body.
func (r Recount) AddRef(id ID) error {
	v, err := r.Tx.Get(refCountKey(id))
	if err != nil || v == nil {
		return err
	}
	c, err := readRefCount(r.Tx, id)
	if err != nil {
		return err
	}
	c.Refs, c.StagedUntil = c.Refs+1, 0
	return r.put(id, c)
}

// OrphanAction is what Recount.Finish does with a body that has no references.
type OrphanAction uint8

// The actions for an unreferenced body.
const (
	Discard OrphanAction = iota
	Park                 // keep it as a staged body until the next Recount
	Adopted              // the caller has created one reference to it
)

// Finish puts the count records into their usual form. It calls onOrphan for each complete body that has no
// reference and is not waiting for its envelope. It discards unreferenced incomplete bodies.
func (r Recount) Finish(onOrphan func(id ID, size int64) (OrphanAction, error)) error {
	w := Writer{Tx: r.Tx, Now: r.Now}
	return kv.Each(r.Tx, kv.Prefix(refCountPrefix), func(key, _ []byte) error {
		id := ID(binary.BigEndian.Uint64(key[len(refCountPrefix):]))
		c, err := readRefCount(r.Tx, id)
		switch {
		case err != nil:
			return err
		case c.Refs > 0:
			return w.putRefCount(id, c)
		case c.Size == sizeIncomplete:
			return w.remove(id, c)
		case c.StagedUntil != 0 && c.StagedUntil != parkedExpiry:
			return r.Tx.Set(stagedKey(c.StagedUntil, id), nil)
		}
		switch action, err := onOrphan(id, c.Size); {
		case err != nil:
			return err
		case action == Park:
			c.StagedUntil = parkedExpiry
		case action == Adopted:
			c.Refs, c.StagedUntil = 1, 0
		default:
			return w.remove(id, c)
		}
		return w.putRefCount(id, c)
	})
}

// RefCountKeys is the range of all count records.
func RefCountKeys() kv.Range { return kv.Prefix(refCountPrefix) }
