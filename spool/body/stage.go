package body

import (
	"bytes"
	"encoding/binary"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A text that is too long for one command comes in several before it is known who needs it:
// it is staged. Nobody may ever come for it, so it is on a list by the time at which it is
// dropped.

// Stage keeps the chunk number n, from 0, of a body that is still to be needed, and says which
// body that is; at the first chunk id is 0. A chunk that was brought before is answered and not
// kept twice.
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

// StagedSize is the size of a staged body so far. An error of Kind Invalid: it is not staged.
func (w Writer) StagedSize(id ID) (int64, error) {
	c, err := w.readStaged(id)
	return c.Size, err
}

// CommitStaged keeps a staged body for so many users.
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

// ExpireResult is what an Expire has done.
type ExpireResult struct {
	Scanned int     // of the list
	Dropped int     // bodies
	Damaged []error // of others, which were dropped, too: their rows did not decode and were set aside
}

// Expire drops staged bodies that nobody came for in time, at most so many.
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
		return nil // no body has such a key
	}
	id := ID(binary.BigEndian.Uint64(key[len(stagedPrefix)+8:]))
	c, err := readRefCount(w.Tx, id)
	switch {
	case isCorrupt(err): // nobody uses a body that is still on this list
		res.Damaged = append(res.Damaged, err)
		return w.dropDamaged(id)
	case err == nil && c.StagedUntil != 0:
		res.Dropped++
		return w.remove(id, c)
	}
	return err
}

// dropDamaged drops a staged body whose row does not decode.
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

// HasExpired reports whether an Expire at that time would find anything.
func (r Reader) HasExpired(now mail.Time) (found bool, err error) {
	for range r.R.Scan([]byte(stagedPrefix), stagedUpperBound(now), &err) {
		return true, nil
	}
	return false, err
}
