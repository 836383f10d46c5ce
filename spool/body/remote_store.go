package body

import (
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SetObjectStore is the command that enables, drains or disables the object store, or changes its owner or tokens.
// It fails unless the record still equals Old. The store can be disabled or replaced only when it has no packs.
type SetObjectStore struct {
	Old ObjectStore `cbor:"1,keyasint"`
	New ObjectStore `cbor:"2,keyasint"` // Since and DrainBytes are ignored
}

// NoResult marks the command as having no result.
func (SetObjectStore) NoResult() {}

// Apply applies the command.
func (c SetObjectStore) Apply(w Writer) error {
	current, err := w.reader().ObjectStore()
	if err != nil {
		return err
	}
	next := c.New
	switch {
	case current != c.Old:
		return conflictf("the state of the object store has changed meanwhile; try again")
	case next.Mode > StoreDraining || next.Mode != StoreOff && next.ID == "":
		return invalidf("the object store needs an ID and a known mode")
	case next.Mode == StoreOff || next.ID != current.ID && current.ID != UnknownStoreID:
		if used, err := kv.Any(w.Tx, kv.Prefix(packPrefix)); err != nil {
			return err
		} else if used {
			return conflictf("the object store still holds packs; drain it first")
		}
	}
	if next.Mode == StoreOff {
		return w.putObjectStore(next)
	}
	if next.Since, next.DrainBytes = current.Since, current.DrainBytes; next.Mode != current.Mode {
		totals, err := w.reader().RemoteTotals()
		if err != nil {
			return err
		}
		if next.Since, next.DrainBytes = w.Now, 0; next.Mode == StoreDraining {
			next.DrainBytes = totals.DataBytes
		}
	}
	return w.putObjectStore(next)
}

// putObjectStore writes the record of the store and its copy. For StoreOff, it deletes them and the totals.
func (w Writer) putObjectStore(store ObjectStore) error {
	key := []byte(objectStoreKey)
	if store.Mode == StoreOff {
		return kv.DeleteKeys(w.Tx, [][]byte{key, copyKey(key), []byte(remoteTotalsKey)})
	}
	return errors.Join(objectStores.Put(w.Tx, key, store), objectStores.Put(w.Tx, copyKey(key), store))
}

// RecallChunks is the command that makes remote chunks local again, to drain the store or to repair a damaged
// object. It skips chunks that are not remote, and fails if any data differs from what was uploaded.
type RecallChunks struct {
	Chunks []ChunkData `cbor:"1,keyasint"`
}

// ChunkData is a chunk with its data.
type ChunkData struct {
	ChunkID
	Data []byte `cbor:"3,keyasint"`
}

// Result marks the command as returning the number of recalled chunks.
func (RecallChunks) Result() (_ int) { return }

// Apply applies the command. It stores the data inline, because log truncation finds a body's first chunk only in the
// entry that created the body.
func (c RecallChunks) Apply(w Writer) (recalled int, err error) {
	for _, chunk := range c.Chunks {
		remote, err := w.reader().RemoteChunk(chunk.ChunkID)
		if err != nil {
			return 0, err
		}
		if remote == nil {
			continue
		}
		if !remote.Matches(chunk.Data) {
			return 0, invalidf("the data for chunk %d of body %s has the wrong length or checksum", chunk.N, chunk.Body)
		}
		if err := w.Tx.Set(chunkKey(chunk.Body, chunk.N), encodeChunk(chunk.Data)); err != nil {
			return 0, err
		}
		if err := w.removeRemote(chunk.ChunkID); err != nil {
			return 0, err
		}
		recalled++
	}
	return recalled, nil
}

// removeRemote deletes the remote record or the reservation of a chunk, if it has one.
func (w Writer) removeRemote(id ChunkID) error {
	key := remoteKey(id)
	v, err := w.Tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	if err := w.Tx.Delete(key); err != nil {
		return err
	}
	if id.N == 0 {
		if err := w.Tx.Delete(summaryKey(id.Body)); err != nil {
			return err
		}
	}
	if c, _ := decodeRemoteChunk(id, v); c != nil { // an undecodable record leaves its pack alive, which is safe
		return w.leavePack(*c)
	}
	return nil
}

// leavePack subtracts a chunk from its pack. The pack dies with its last chunk.
func (w Writer) leavePack(c RemoteChunk) error {
	if err := w.Tx.Delete(packIndexKey(c.Pack, c.Offset)); err != nil {
		return err
	}
	old, err := w.reader().Pack(c.Pack)
	if old == nil {
		if mail.IsUndecodable(err) {
			return nil
		}
		return err
	}
	p := *old
	p.count(c, -1)
	if p.FirstDeletion == 0 {
		p.FirstDeletion = w.Now
	}
	if p.Chunks <= 0 && p.State == PackStored {
		// The count alone must not condemn an object, because a salvage may have left it too low.
		used, err := kv.Any(w.Tx, packIndexKeys(p.Number))
		if err != nil {
			return err
		}
		if !used {
			p.State, p.Since = PackDead, w.Now
		}
	}
	return w.replacePack(old, &p)
}

func (p *Pack) count(c RemoteChunk, sign int64) {
	p.Chunks += sign
	p.LiveBytes += sign * int64(c.Size)
	p.DataBytes += sign * int64(c.Len)
}

// replacePack writes a pack's record and updates the totals. old is nil for a new pack, and next is nil to delete it.
func (w Writer) replacePack(old, next *Pack) error {
	totals, err := w.reader().RemoteTotals()
	if err != nil {
		return err
	}
	if old != nil {
		totals.Add(*old, -1)
	}
	if next != nil {
		totals.Add(*next, 1)
		err = packs.Put(w.Tx, packKey(next.Number), *next)
	} else {
		err = kv.DeleteKeys(w.Tx, [][]byte{packKey(old.Number), copyKey(packKey(old.Number))})
	}
	if err == nil && next != nil && (old == nil || old.State != next.State) {
		err = packs.Put(w.Tx, copyKey(packKey(next.Number)), *next)
	}
	if err != nil {
		return err
	}
	return remoteTotals.Put(w.Tx, []byte(remoteTotalsKey), totals)
}

func (w Writer) reader() Reader { return Reader{R: w.Tx} }

func conflictf(format string, args ...any) error {
	return &mail.Error{Op: "spool", Kind: mail.Conflict, Err: fmt.Errorf(format, args...)}
}
