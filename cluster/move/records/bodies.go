package records

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"io"

	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// MaxChunks is the most chunks in one StageBodies.
const MaxChunks = 512

// pin records a body that a move has brought. A complete body is an ordinary one, and the pin holds a reference to
// it. Until then it is staged, and expires like any other staged body.
type pin struct {
	Body     spool.BodyID `cbor:"1,keyasint"`
	Size     int64        `cbor:"2,keyasint"`
	Complete bool         `cbor:"3,keyasint,omitempty"`
	Chunks   int          `cbor:"4,keyasint,omitempty"` // received so far
	Checksum uint32       `cbor:"5,keyasint,omitempty"` // of those chunks
}

// pinTable treats a damaged record as absent. The body is then sent again, and its first copy is leaked.
var pinTable = kv.Table[pin]{Prefix: pinPrefix}

func pinKey(ref move.Ref, source spool.BodyID) []byte {
	return binary.BigEndian.AppendUint64(moveKey(pinPrefix, ref), uint64(source))
}

// Chunk describes a part of a body. All but the last chunk of a body have body.ChunkBytes.
type Chunk struct {
	Body     Body   `cbor:"1,keyasint"`
	N        int    `cbor:"2,keyasint,omitempty"`
	Checksum uint32 `cbor:"3,keyasint"` // see UpdateChecksum; covers the body up to the end of this chunk
}

// UpdateChecksum adds data to the CRC-32C of a body, which starts at 0.
func UpdateChecksum(sum uint32, data []byte) uint32 {
	return crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), data)
}

// Len returns the length of the chunk's data, or an error if the body has no such chunk.
func (c *Chunk) Len() (int, error) {
	size := c.Body.Size
	if size < 0 || size > body.MaxBytes || c.N < 0 || int64(c.N) > max(size-1, 0)/body.ChunkBytes {
		return 0, mail.Failf(mail.Invalid, "a body of %d bytes has no chunk %d", size, c.N)
	}
	return int(min(size-int64(c.N)*body.ChunkBytes, body.ChunkBytes)), nil
}

// IsLast reports whether the chunk completes its body.
func (c *Chunk) IsLast() bool { return int64(c.N+1)*body.ChunkBytes >= c.Body.Size }

// StageBodies is the command that stores body chunks for a move. Their concatenation accompanies the command. Chunks
// that have been stored are ignored, except that a first chunk restarts an incomplete body.
type StageBodies struct {
	Move   move.Ref `cbor:"1,keyasint"`
	Chunks []Chunk  `cbor:"2,keyasint"`
}

// Apply returns mail.Limit if the command shares its log entry with so many others that it must be repeated.
func (c StageBodies) Apply(tx *Txn, data []byte) error {
	if _, err := move.CheckStaging(tx.Tx, c.Move); err != nil {
		return err
	}
	if len(c.Chunks) > min(MaxChunks, tx.MaxIDs) {
		return mail.Failf(mail.Limit, "the cluster cannot store %d bodies in one command now; try again", len(c.Chunks))
	}
	bodies, offset := tx.BodyStore(), 0
	if locate := bodies.Locate; locate != nil { // it assumes that a chunk begins where the command's data begins
		bodies.Locate = func(chunk []byte) body.LogPos {
			pos := locate(chunk)
			pos.Offset += uint32(offset)
			return pos
		}
	}
	for _, chunk := range c.Chunks {
		n, err := chunk.Len()
		if err == nil && n > len(data)-offset {
			err = mail.Failf(mail.Invalid, "the data of body %s is missing", chunk.Body.ID)
		}
		if err == nil {
			err = chunk.store(bodies, pinKey(c.Move, chunk.Body.ID), data[offset:offset+n])
		}
		if err != nil {
			return err
		}
		offset += n
	}
	key := moveKey(progressPrefix, c.Move)
	if v, err := tx.Tx.Get(key); err != nil || v != nil {
		return err
	}
	return progressTable.Put(tx.Tx, key, progress{})
}

func (c *Chunk) store(bodies body.Writer, key, data []byte) error {
	p, err := pinTable.GetOrZero(bodies.Tx, key)
	switch {
	case err != nil || p.Size == c.Body.Size && (p.Complete || c.N > 0 && c.N < p.Chunks):
		return err
	case c.N == 0:
		if err := p.release(bodies); err != nil {
			return err
		}
		p = pin{Size: c.Body.Size}
	case c.N != p.Chunks || p.Size != c.Body.Size:
		return mail.Failf(mail.Conflict, "chunk %d of body %s is out of order; send the body again", c.N, c.Body.ID)
	}
	if p.Checksum = UpdateChecksum(p.Checksum, data); p.Checksum != c.Checksum {
		return mail.Failf(mail.Invalid, "body %s was corrupted in transit", c.Body.ID)
	}
	p.Chunks, p.Complete = c.N+1, c.IsLast()
	if c.N == 0 && p.Complete {
		p.Body = bodies.NewID()
		return cmp.Or(bodies.Put(p.Body, data, 1), pinTable.Put(bodies.Tx, key, p))
	}
	if p.Body, err = bodies.Stage(p.Body, c.N, data); mail.KindOf(err) == mail.Invalid {
		return mail.Failf(mail.Conflict, "the first chunks of body %s have expired; send the body again", c.Body.ID)
	}
	if err == nil && p.Complete {
		err = bodies.CommitStaged(p.Body, 1)
	}
	return cmp.Or(err, pinTable.Put(bodies.Tx, key, p))
}

// release drops the pin's reference to its body, if it has one.
func (p *pin) release(bodies body.Writer) error {
	if p.Body == 0 {
		return nil
	}
	if !p.Complete {
		if _, err := bodies.StagedSize(p.Body); mail.KindOf(err) == mail.Invalid { // it has expired
			return nil
		}
	}
	return mail.IgnoreUndecodable(bodies.Release(p.Body))
}

// releasePins deletes one batch of a move's pins, and reports whether none are left.
func releasePins(tx *Txn, ref move.Ref) (done bool, err error) {
	keys, err := kv.Keys(tx.Tx, kv.Prefix(moveKey(pinPrefix, ref)), purgeBatch)
	for i := 0; err == nil && i < len(keys); i++ {
		var p pin
		if p, err = pinTable.GetOrZero(tx.Tx, keys[i]); err == nil {
			err = cmp.Or(p.release(tx.BodyStore()), tx.Tx.Delete(keys[i]))
		}
	}
	return len(keys) < purgeBatch, err
}

// LocalBody returns the ID of this cluster's copy of a body, or 0 if the move has not staged all of it.
func (r Reader) LocalBody(ref move.Ref, b Body) (spool.BodyID, error) {
	p, err := pinTable.GetOrZero(r.R, pinKey(ref, b.ID))
	if !p.Complete || p.Size != b.Size {
		return 0, err
	}
	return p.Body, nil
}

// PinnedBodies calls visit for each complete body that a move has staged, account by account.
func (r Reader) PinnedBodies(visit func(login mail.Login, id spool.BodyID, size int64)) (err error) {
	keys := kv.Prefix(pinPrefix)
	for key, value := range r.R.Scan(keys.From, keys.To, &err) {
		if p, _ := pinTable.Decode(key, value); p != nil && p.Complete {
			login, _, _ := bytes.Cut(key[len(pinPrefix):], []byte{0})
			visit(mail.Login(login), p.Body, p.Size)
		}
	}
	return err
}

// VisitBodyRefs implements spool.BodyRefs for the bodies that moves have staged.
func (r Reader) VisitBodyRefs(addRef func(id spool.BodyID, size int64, owner string)) error {
	return r.PinnedBodies(func(login mail.Login, id spool.BodyID, size int64) {
		addRef(id, size, "a message that is moving here with account "+string(login))
	})
}

// DropUnreadable deletes the pins whose body a salvage could not read, so that the source sends it again.
func DropUnreadable(tx kv.Tx) error {
	return kv.Each(tx, kv.Prefix(pinPrefix), func(key, value []byte) error {
		p, _ := pinTable.Decode(key, value)
		if p == nil || !p.Complete {
			return tx.Delete(key)
		}
		var size int64
		r, err := body.Reader{R: tx}.Open(p.Body)
		if err == nil {
			size, err = io.Copy(io.Discard, r)
		}
		switch {
		case mail.IsUndecodable(err), err == nil && size != p.Size:
			return tx.Delete(key)
		case mail.KindOf(err) == mail.Unavailable: // the body is in the object store
			return nil
		}
		return err
	})
}
