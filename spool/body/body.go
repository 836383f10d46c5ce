// Package body keeps the texts of messages: in chunks, each text once for all who need it, and
// in the log for as long as that has it. It knows nothing of messages and queues.
//
// It is pure, as package spool is.
package body

import (
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ID names a body: the ID of the command that brought its first chunk.
type ID = mail.ID

// Bounds of a body.
const (
	ChunkBytes = 240 << 10 // in one row and one command
	MaxBytes   = 1 << 30
)

// Writer keeps bodies for one command, in whose Tx all of it happens or nothing.
//
// An error of Kind Broken that is no kv.DamageError: the row that counts a body does not decode.
// The body then stays, and its users come and go uncounted: whoever uses it tells somebody
// and goes on.
type Writer struct {
	Tx  kv.Tx
	Now mail.Time

	// NewID gives the IDs of this command, each once.
	NewID func() mail.ID

	// Locate says where in the log a chunk stands that the command has brought;
	// nil: there is no log, and rows hold all chunks.
	Locate func(chunk []byte) LogPos

	// StageTTL is how long a staged body waits for who needs it.
	StageTTL time.Duration
}

// refCount is the row that says who needs a body and how it is cut. A body without a row has
// one chunk and one user: the common case of a small message to one account costs no row.
type refCount struct {
	Refs        int       `cbor:"1,keyasint,omitempty"`
	Chunks      int       `cbor:"2,keyasint"`
	Size        int64     `cbor:"3,keyasint,omitempty"`
	StagedUntil mail.Time `cbor:"4,keyasint,omitempty"` // nobody needs it yet; dropped at this time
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

// Put keeps a text of at most ChunkBytes, which came with this command, for so many users.
// id is one of NewID's.
func (w Writer) Put(id ID, data []byte, refs int) error {
	if err := w.putChunk(id, 0, data); err != nil {
		return err
	}
	if refs == 1 {
		return nil // no row, see count; and none to delete
	}
	return w.putRefCount(id, refCount{Refs: refs, Chunks: 1})
}

// AddRef counts one more user of a body.
func (w Writer) AddRef(id ID) error {
	c, err := readRefCount(w.Tx, id)
	if err != nil {
		return err
	}
	c.Refs++
	return w.putRefCount(id, c)
}

// Release counts one user less; the last one takes the body along, and so does who drops a
// staged one.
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
	}
	if c.StagedUntil != 0 {
		if err := w.Tx.Delete(stagedKey(c.StagedUntil, id)); err != nil {
			return err
		}
	}
	return w.Tx.Delete(refCountKey(id))
}

// corruptError is the error for a row that does not decode.
func corruptError(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func isCorrupt(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

func invalidf(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}
