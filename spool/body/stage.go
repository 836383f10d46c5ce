package body

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A body that is too large for one command is staged: it arrives in several commands, before anything refers to it.
// Its envelope may never arrive, so staged bodies are indexed by expiry and eventually deleted.

// Stage stores chunk n of a staged body and returns the body's ID. For the first chunk, both id and n are 0. A
// repeated chunk of an existing body is acknowledged but not stored again.
func (w Writer) Stage(id ID, n int, chunk []byte) (ID, error) {
	if len(chunk) == 0 || len(chunk) > ChunkBytes {
		return 0, invalidf("a staged chunk has %d bytes; expected 1 to %d", len(chunk), ChunkBytes)
	}
	if id == 0 {
		if n != 0 {
			return 0, invalidf("chunk %d has no body ID", n)
		}
		id = w.NewID()
		c := refCount{Chunks: 1, Size: int64(len(chunk)), StagedUntil: w.Now.Add(w.StageTTL)}
		if err := w.Tx.Set(stagedKey(c.StagedUntil, id), nil); err != nil {
			return 0, err
		}
		if err := w.putRefCount(id, c); err != nil {
			return 0, err
		}
		return id, w.putChunk(id, 0, chunk)
	}
	c, err := w.readStaged(id)
	switch {
	case err != nil:
		return 0, err
	case n < c.Chunks:
		return id, nil
	case n > c.Chunks:
		return 0, invalidf("chunk %d of body %s came before chunk %d", n, id, c.Chunks)
	case c.Size+int64(len(chunk)) > MaxBytes:
		return 0, invalidf("body %s is larger than %d bytes", id, int64(MaxBytes))
	}
	c.Chunks++
	c.Size += int64(len(chunk))
	if err := w.putRefCount(id, c); err != nil {
		return 0, err
	}
	return id, w.putChunk(id, n, chunk)
}

func (w Writer) readStaged(id ID) (refCount, error) {
	c, err := readRefCount(w.Tx, id)
	if err == nil && c.StagedUntil == 0 {
		err = invalidf("body %s is not staged", id)
	}
	return c, err
}

// StagedSize returns the current size of a staged body, or an error of kind mail.Invalid if the body is not staged.
func (w Writer) StagedSize(id ID) (int64, error) {
	c, err := w.readStaged(id)
	return c.Size, err
}

// CommitStaged turns a staged body into an ordinary one with refs references.
func (w Writer) CommitStaged(id ID, refs int) error {
	c, err := w.readStaged(id)
	if err != nil {
		return err
	}
	if err := w.Tx.Delete(stagedKey(c.StagedUntil, id)); err != nil {
		return err
	}
	c.Refs, c.StagedUntil = refs, 0
	return w.putRefCount(id, c)
}

// ExpireResult is the result of Writer.Expire.
type ExpireResult struct {
	Scanned int     // index entries processed
	Dropped int     // intact bodies deleted
	Damaged []error // one error for each deleted body whose undecodable count record was set aside
}

// Expire deletes at most limit staged bodies that were not committed in time.
func (w Writer) Expire(limit int) (ExpireResult, error) {
	var res ExpireResult
	var keys [][]byte
	var err error
	for key := range w.Tx.Scan([]byte(stagedPrefix), stagedUpperBound(w.Now), &err) {
		if keys = append(keys, bytes.Clone(key)); len(keys) == limit {
			break
		}
	}
	for _, key := range keys {
		if err == nil {
			err = w.expire(key, &res)
		}
	}
	res.Scanned = len(keys)
	return res, err
}

func (w Writer) expire(key []byte, res *ExpireResult) error {
	if err := w.Tx.Delete(key); err != nil {
		return err
	}
	if len(key) < len(stagedPrefix)+8+8 {
		return nil // a malformed key refers to no body
	}
	id := ID(binary.BigEndian.Uint64(key[len(stagedPrefix)+8:]))
	c, err := readRefCount(w.Tx, id)
	switch {
	case mail.IsUndecodable(err): // safe to delete: a body in the staged index has no references
		res.Damaged = append(res.Damaged, err)
		return w.dropDamaged(id)
	case err == nil && c.StagedUntil != 0:
		res.Dropped++
		return w.remove(id, c)
	}
	return err
}

// dropDamaged sets aside the undecodable count record of a staged body and deletes its chunks.
func (w Writer) dropDamaged(id ID) error {
	if err := kv.SetAside(w.Tx, refCountKey(id), int64(w.Now)); err != nil {
		return err
	}
	var chunks [][]byte
	var err error
	prefix := appendUint64([]byte(chunkPrefix), uint64(id))
	for key := range w.Tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		chunks = append(chunks, bytes.Clone(key))
	}
	for _, key := range chunks {
		if err == nil {
			err = w.Tx.Delete(key)
		}
	}
	return err
}

// Staged yields the IDs of the staged bodies, in no particular order. A read error ends the sequence and is stored
// in *err.
func (r Reader) Staged(err *error) iter.Seq[ID] {
	return func(yield func(ID) bool) {
		for key := range r.R.Scan([]byte(stagedPrefix), kv.PrefixEnd([]byte(stagedPrefix)), err) {
			if len(key) >= len(stagedPrefix)+8+8 && !yield(ID(binary.BigEndian.Uint64(key[len(stagedPrefix)+8:]))) {
				return
			}
		}
	}
}

// HasExpired reports whether any staged body has expired at now.
func (r Reader) HasExpired(now mail.Time) (found bool, err error) {
	for range r.R.Scan([]byte(stagedPrefix), stagedUpperBound(now), &err) {
		return true, nil
	}
	return false, err
}

// FutureChunkKeys returns the key ranges of the chunks that only the log entries after applied can create, in order:
// the next chunks of each staged body and, last, all chunks of later bodies.
func (r Reader) FutureChunkKeys(applied uint64) (keys []kv.Range, err error) {
	later := ID(mail.NewID(applied+1, 0))
	for key := range r.R.Scan([]byte(stagedPrefix), kv.PrefixEnd([]byte(stagedPrefix)), &err) {
		if len(key) != len(stagedKey(0, 0)) {
			continue
		}
		id := ID(binary.BigEndian.Uint64(key[len(stagedPrefix)+8:]))
		c, err := readRefCount(r.R, id)
		if err != nil && !mail.IsUndecodable(err) {
			return nil, err
		}
		if c.StagedUntil != 0 && id < later {
			keys = append(keys, kv.Range{From: chunkKey(id, c.Chunks), To: Keys(id).To})
		}
	}
	if err != nil {
		return nil, err
	}
	slices.SortFunc(keys, func(a, b kv.Range) int { return bytes.Compare(a.From, b.From) })
	return append(keys, KeysAfter(applied)), nil
}
