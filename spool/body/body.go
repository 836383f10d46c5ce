// Package body stores message bodies. Each body is stored once, in chunks, with a reference count. A chunk is read
// from the Raft log for as long as the log contains it, and may later move to an object store (remote.go). The package
// does not depend on messages or queues.
//
// [Writer] stores and releases bodies, [Reader] reads and verifies them, and [Recount] rebuilds the reference
// counts during a salvage. Like spool, this is a deterministic state package.
package body

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ID identifies a body. It is assigned by the command that carried the first chunk.
type ID = mail.ID

// Size limits for chunks and bodies.
const (
	ChunkBytes = 240 << 10 // maximum body bytes in one record or command
	MaxBytes   = 1 << 30
)

// Writer stores and releases bodies for one command. All changes are made atomically in Tx.
//
// An error of kind mail.Broken that is not a kv.DamageError means that a body's reference count is undecodable. The
// body is then kept, and its references are no longer counted. The caller should report the damage and continue.
type Writer struct {
	Tx  kv.Tx
	Now mail.Time

	// NewID returns the next of the unique IDs that this command may use.
	NewID func() mail.ID

	// Locate returns the Raft log position of a chunk that came with this command. It is nil if there is no log, in
	// which case all chunks are stored in their records.
	Locate func(chunk []byte) LogPos

	// StageTTL is how long a staged body is kept if it is not committed.
	StageTTL time.Duration
}

// refCount is the record that counts a body's references and chunks. A body without this record has one of each,
// which saves a record in the common case of a small message to one account.
type refCount struct {
	Refs        int       `cbor:"1,keyasint,omitempty"`
	Chunks      int       `cbor:"2,keyasint"`
	Size        int64     `cbor:"3,keyasint,omitempty"`
	StagedUntil mail.Time `cbor:"4,keyasint,omitempty"` // expiry of a staged body; 0 once it is committed
}

func readRefCount(r kv.Reader, id ID) (refCount, error) {
	v, err := r.Get(refCountKey(id))
	if err != nil {
		return refCount{}, err
	}
	if v == nil {
		return refCount{Refs: 1, Chunks: 1}, nil
	}
	var c refCount
	if err := kv.Decode(v, &c); err != nil {
		return refCount{}, corruptError(fmt.Sprintf("body %s", id), err)
	}
	return c, nil
}

func (w Writer) putRefCount(id ID, c refCount) error {
	if c.Refs == 1 && c.Chunks == 1 && c.StagedUntil == 0 {
		return w.Tx.Delete(refCountKey(id))
	}
	return w.Tx.Set(refCountKey(id), kv.Encode(c))
}

// Put stores a body of at most ChunkBytes that came with this command, with refs references. id must come from
// NewID.
func (w Writer) Put(id ID, data []byte, refs int) error {
	if err := w.putChunk(id, 0, data); err != nil {
		return err
	}
	if refs == 1 {
		return nil // no record is needed (see refCount), and there is none to delete
	}
	return w.putRefCount(id, refCount{Refs: refs, Chunks: 1})
}

// AddRef adds a reference to a body.
func (w Writer) AddRef(id ID) error {
	c, err := readRefCount(w.Tx, id)
	if err != nil {
		return err
	}
	c.Refs++
	return w.putRefCount(id, c)
}

// Release drops a reference to a body. It deletes the body if that was the last reference or if the body is only
// staged.
func (w Writer) Release(id ID) error {
	c, err := readRefCount(w.Tx, id)
	if err != nil {
		return err
	}
	if c.Refs--; c.Refs > 0 {
		return w.putRefCount(id, c)
	}
	return w.remove(id, c)
}

func (w Writer) remove(id ID, c refCount) error {
	for n := range c.Chunks {
		if err := w.Tx.Delete(chunkKey(id, n)); err != nil {
			return err
		}
		if err := w.removeRemote(ChunkID{id, n}); err != nil {
			return err
		}
	}
	if c.StagedUntil != 0 {
		if err := w.Tx.Delete(stagedKey(c.StagedUntil, id)); err != nil {
			return err
		}
	}
	return w.Tx.Delete(refCountKey(id))
}

// corruptError returns the error for an undecodable record.
func corruptError(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func invalidf(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}
