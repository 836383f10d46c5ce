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

// Keeper keeps bodies for one command, in whose Tx all of it happens or nothing.
//
// An error of Kind Broken that is no kv.Damage: the row that counts a body does not decode.
// The body then stays, and its users come and go uncounted: whoever uses it tells somebody
// and goes on.
type Keeper struct {
	Tx  kv.Tx
	Now mail.Time

	// NewID gives the IDs of this command, each once.
	NewID func() mail.ID

	// Place says where in the log a chunk stands that the command has brought;
	// nil: there is no log, and rows hold all chunks.
	Place func(chunk []byte) Place

	// StageLife is how long a staged body waits for who needs it.
	StageLife time.Duration
}

// count is the row that says who needs a body and how it is cut. A body without a row has
// one chunk and one user: the common case of a small message to one account costs no row.
type count struct {
	Refs   int       `cbor:"1,keyasint,omitempty"`
	Chunks int       `cbor:"2,keyasint"`
	Size   int64     `cbor:"3,keyasint,omitempty"`
	Staged mail.Time `cbor:"4,keyasint,omitempty"` // nobody needs it yet; dropped at this time
}

func readCount(r kv.Reader, id ID) (count, error) {
	v, err := r.Get(countKey(id))
	if err != nil {
		return count{}, err
	}
	if v == nil {
		return count{Refs: 1, Chunks: 1}, nil
	}
	var c count
	if err := kv.Decode(v, &c); err != nil {
		return count{}, broken(fmt.Sprintf("body %s", id), err)
	}
	return c, nil
}

func (k Keeper) putCount(id ID, c count) error {
	if c.Refs == 1 && c.Chunks == 1 && c.Staged == 0 {
		return k.Tx.Delete(countKey(id))
	}
	return k.Tx.Set(countKey(id), kv.Encode(c))
}

// Keep keeps a text of at most ChunkBytes, which came with this command, for so many users.
// id is one of NewID's.
func (k Keeper) Keep(id ID, text []byte, users int) error {
	if err := k.putChunk(id, 0, text); err != nil {
		return err
	}
	if users == 1 {
		return nil // no row, see count; and none to delete
	}
	return k.putCount(id, count{Refs: users, Chunks: 1})
}

// Share counts one more user of a body.
func (k Keeper) Share(id ID) error {
	c, err := readCount(k.Tx, id)
	if err != nil {
		return err
	}
	c.Refs++
	return k.putCount(id, c)
}

// Drop counts one user less; the last one takes the body along, and so does who drops a
// staged one.
func (k Keeper) Drop(id ID) error {
	c, err := readCount(k.Tx, id)
	if err != nil {
		return err
	}
	if c.Refs--; c.Refs > 0 {
		return k.putCount(id, c)
	}
	return k.remove(id, c)
}

func (k Keeper) remove(id ID, c count) error {
	for n := range c.Chunks {
		if err := k.Tx.Delete(chunkKey(id, n)); err != nil {
			return err
		}
	}
	if c.Staged != 0 {
		if err := k.Tx.Delete(stagedKey(c.Staged, id)); err != nil {
			return err
		}
	}
	return k.Tx.Delete(countKey(id))
}

// broken is the error for a row that does not decode.
func broken(what string, err error) error {
	return &mail.Error{Op: "spool", Kind: mail.Broken, Err: fmt.Errorf("%s is damaged: %w", what, err)}
}

func isBroken(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

func invalid(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Invalid, Err: fmt.Errorf(format, args...)}
}
