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
func (k Keeper) Stage(id ID, n int, chunk []byte) (ID, error) {
	if len(chunk) == 0 || len(chunk) > ChunkBytes {
		return 0, invalid("a staged chunk has %d bytes; expected 1 to %d", len(chunk), ChunkBytes)
	}
	if id == 0 {
		if n != 0 {
			return 0, invalid("chunk %d has no body ID", n)
		}
		id = k.NewID()
		c := count{Chunks: 1, Size: int64(len(chunk)), Staged: k.Now.Add(k.StageLife)}
		if err := k.Tx.Set(stagedKey(c.Staged, id), nil); err != nil {
			return 0, err
		}
		if err := k.putCount(id, c); err != nil {
			return 0, err
		}
		return id, k.putChunk(id, 0, chunk)
	}
	c, err := k.staged(id)
	switch {
	case err != nil:
		return 0, err
	case n < c.Chunks:
		return id, nil
	case n > c.Chunks:
		return 0, invalid("chunk %d of body %s came before chunk %d", n, id, c.Chunks)
	case c.Size+int64(len(chunk)) > MaxBytes:
		return 0, invalid("body %s is larger than %d bytes", id, int64(MaxBytes))
	}
	c.Chunks++
	c.Size += int64(len(chunk))
	if err := k.putCount(id, c); err != nil {
		return 0, err
	}
	return id, k.putChunk(id, n, chunk)
}

func (k Keeper) staged(id ID) (count, error) {
	c, err := readCount(k.Tx, id)
	if err == nil && c.Staged == 0 {
		err = invalid("body %s is not staged", id)
	}
	return c, err
}

// Staged is the size of a staged body so far. An error of Kind Invalid: it is not staged.
func (k Keeper) Staged(id ID) (int64, error) {
	c, err := k.staged(id)
	return c.Size, err
}

// KeepStaged keeps a staged body for so many users.
func (k Keeper) KeepStaged(id ID, users int) error {
	c, err := k.staged(id)
	if err != nil {
		return err
	}
	if err := k.Tx.Delete(stagedKey(c.Staged, id)); err != nil {
		return err
	}
	c.Refs, c.Staged = users, 0
	return k.putCount(id, c)
}

// Expired is what an Expire has done.
type Expired struct {
	Rows    int     // of the list
	Dropped int     // bodies
	Damaged []error // of others, which were dropped, too: their rows did not decode and were set aside
}

// Expire drops staged bodies that nobody came for in time, at most so many.
func (k Keeper) Expire(most int) (Expired, error) {
	var out Expired
	var keys [][]byte
	var err error
	for key := range k.Tx.Scan([]byte(stagedPrefix), stagedUntil(k.Now), &err) {
		if keys = append(keys, bytes.Clone(key)); len(keys) == most {
			break
		}
	}
	for _, key := range keys {
		if err == nil {
			err = k.expire(key, &out)
		}
	}
	out.Rows = len(keys)
	return out, err
}

func (k Keeper) expire(key []byte, out *Expired) error {
	if err := k.Tx.Delete(key); err != nil {
		return err
	}
	if len(key) < len(stagedPrefix)+8+8 {
		return nil // no body has such a key
	}
	id := ID(binary.BigEndian.Uint64(key[len(stagedPrefix)+8:]))
	c, err := readCount(k.Tx, id)
	switch {
	case isBroken(err): // nobody uses a body that is still on this list
		out.Damaged = append(out.Damaged, err)
		return k.dropDamaged(id)
	case err == nil && c.Staged != 0:
		out.Dropped++
		return k.remove(id, c)
	}
	return err
}

// dropDamaged drops a staged body whose row does not decode.
func (k Keeper) dropDamaged(id ID) error {
	if err := kv.SetAside(k.Tx, countKey(id), int64(k.Now)); err != nil {
		return err
	}
	var chunks [][]byte
	var err error
	all := u64([]byte(chunkPrefix), uint64(id))
	for key := range k.Tx.Scan(all, kv.PrefixEnd(all), &err) {
		chunks = append(chunks, bytes.Clone(key))
	}
	for _, key := range chunks {
		if err == nil {
			err = k.Tx.Delete(key)
		}
	}
	return err
}

// Expirable reports whether an Expire at that time would find anything.
func (r Reader) Expirable(now mail.Time) (found bool, err error) {
	for range r.R.Scan([]byte(stagedPrefix), stagedUntil(now), &err) {
		return true, nil
	}
	return false, err
}
