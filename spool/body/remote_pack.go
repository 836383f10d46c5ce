package body

import (
	"bytes"

	"bsmtpd/mail"
)

// A pack is uploaded between two commands, BeginPack and CommitPack. Commands never read chunk records, which differ
// between replicas, so CommitPack cannot see whether a body was deleted during the upload. BeginPack therefore
// reserves the chunks, and deleting a body removes its reservations. The uploader must read each chunk after its node
// has applied BeginPack, and leave out those that do not exist. A chunk that it has read and that is still reserved at
// CommitPack is then alive.

// Limits of the pack commands.
const (
	MaxPackChunks   = 16384
	MaxSummaryBytes = 16 << 10
	MaxDamageBytes  = 500
)

// BeginPack is the command that creates a pending pack and reserves local chunks for it. It takes over the
// reservations of other packs, and skips chunks that are remote or belong to a staged body.
type BeginPack struct {
	ID     [16]byte  `cbor:"1,keyasint"`
	Key    [32]byte  `cbor:"2,keyasint"`
	Chunks []ChunkID `cbor:"3,keyasint,omitempty"` // none for a pack that only rewrites remote chunks
}

// Result marks the command as returning the pack's number.
func (BeginPack) Result() (_ PackNumber) { return }

// Apply applies the command.
func (c BeginPack) Apply(w Writer) (PackNumber, error) {
	if err := w.checkUpload(len(c.Chunks)); err != nil {
		return 0, err
	}
	p := Pack{Number: w.NewID(), ID: c.ID, Key: c.Key, State: PackPending, Since: w.Now}
	for _, id := range c.Chunks {
		if err := w.reserve(id, p.Number); err != nil {
			return 0, err
		}
	}
	if err := reservations.Put(w.Tx, reservedKey(p.Number), c.Chunks); err != nil {
		return 0, err
	}
	return p.Number, w.replacePack(nil, &p)
}

func (w Writer) checkUpload(chunks int) error {
	store, err := w.reader().ObjectStore()
	switch {
	case err != nil:
		return err
	case store.Mode != StoreOn:
		return conflictf("the object store is disabled or draining")
	case chunks > MaxPackChunks:
		return invalidf("a pack has %d chunks; the limit is %d", chunks, MaxPackChunks)
	}
	return nil
}

// CanUpload reports whether BeginPack would reserve a local chunk.
func (r Reader) CanUpload(id ChunkID) (bool, error) {
	count, err := readRefCount(r.R, id.Body)
	if mail.IsUndecodable(err) {
		return false, nil
	}
	return err == nil && count.StagedUntil == 0 && id.N >= 0 && id.N < count.Chunks, err
}

func (w Writer) reserve(id ChunkID, p PackNumber) error {
	if ok, err := w.reader().CanUpload(id); !ok {
		return err
	}
	v, err := w.Tx.Get(remoteKey(id))
	if err != nil || v != nil && len(v) != reservationLen {
		return err
	}
	return w.Tx.Set(remoteKey(id), encodeReservation(p))
}

func (w Writer) isReserved(id ChunkID, p PackNumber) (bool, error) {
	v, err := w.Tx.Get(remoteKey(id))
	return bytes.Equal(v, encodeReservation(p)), err
}

// PutSummaries is the command that stores what listings need to know about bodies, so that they read no object. It
// skips a body unless its first chunk is remote or reserved. The summary is deleted with that record.
type PutSummaries struct {
	Summaries []Summary `cbor:"1,keyasint"`
}

// Summary describes a body in a format that this package does not interpret.
type Summary struct {
	Body ID     `cbor:"1,keyasint"`
	Data []byte `cbor:"2,keyasint"` // 1 to MaxSummaryBytes
}

// NoResult marks the command as having no result.
func (PutSummaries) NoResult() {}

// Apply applies the command.
func (c PutSummaries) Apply(w Writer) error {
	for _, s := range c.Summaries {
		if len(s.Data) == 0 || len(s.Data) > MaxSummaryBytes {
			return invalidf("the summary of body %s has %d bytes; expected 1 to %d", s.Body, len(s.Data), MaxSummaryBytes)
		}
		v, err := w.Tx.Get(remoteKey(ChunkID{Body: s.Body}))
		if err == nil && v != nil {
			err = w.Tx.Set(summaryKey(s.Body), s.Data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CommitPack is the command that records an uploaded and verified pack, and deletes the local copies of its chunks.
// Repeating it changes nothing. It fails for an aborted pack.
type CommitPack struct {
	Pack PackNumber `cbor:"1,keyasint"`
	Size int64      `cbor:"2,keyasint"`

	// Chunks are the contents of the pack. Their Pack field is zero for a reserved chunk. For a rewritten chunk it is
	// the pack that held it. A chunk that is no longer reserved, or no longer in that pack, is skipped.
	Chunks []RemoteChunk `cbor:"3,keyasint"`
}

// Result marks the command as returning the number of remote chunks in the pack.
func (CommitPack) Result() (_ int64) { return }

// Apply applies the command.
func (c CommitPack) Apply(w Writer) (int64, error) {
	old, err := w.reader().Pack(c.Pack)
	switch {
	case err != nil:
		return 0, err
	case c.Size <= 0:
		return 0, invalidf("pack %s has no size", c.Pack)
	case old == nil || old.State == PackDead && old.Size == 0:
		return 0, conflictf("pack %s was aborted", c.Pack)
	case old.State != PackPending:
		return old.Chunks, nil
	}
	if err := w.checkUpload(len(c.Chunks)); err != nil {
		return 0, err
	}
	p, end := *old, int64(0)
	p.State, p.Since, p.Size = PackStored, w.Now, c.Size
	for _, chunk := range c.Chunks {
		if int64(chunk.Offset) < end || chunk.Size == 0 || int64(chunk.Offset)+int64(chunk.Size) > c.Size {
			return 0, invalidf("the chunks of pack %s overlap, are out of order or exceed its size", c.Pack)
		}
		end = int64(chunk.Offset) + int64(chunk.Size)
		if err := w.enterPack(&p, chunk); err != nil {
			return 0, err
		}
	}
	if p.Chunks == 0 {
		p.State = PackDead
	}
	if err := w.dropReservations(p.Number); err != nil {
		return 0, err
	}
	return p.Chunks, w.replacePack(old, &p)
}

// enterPack moves a chunk of CommitPack into p, unless it has been deleted or moved elsewhere.
func (w Writer) enterPack(p *Pack, c RemoteChunk) error {
	released, err := w.releaseSource(c, p.Number)
	if err != nil || !released {
		p.FirstDeletion = w.Now
		return err
	}
	c.Pack = p.Number
	p.count(c, 1)
	if err := w.Tx.Set(packIndexKey(c.Pack, c.Offset), c.encodeIndex()); err != nil {
		return err
	}
	return w.Tx.Set(remoteKey(c.ChunkID), c.encode())
}

// releaseSource releases the copy from which a chunk of CommitPack was read, if that is still the chunk's location.
func (w Writer) releaseSource(c RemoteChunk, target PackNumber) (released bool, err error) {
	if c.Pack == 0 {
		if reserved, err := w.isReserved(c.ChunkID, target); err != nil || !reserved {
			return false, err
		}
		return true, w.Tx.Delete(chunkKey(c.Body, c.N))
	}
	old, err := w.reader().RemoteChunk(c.ChunkID)
	switch {
	case err != nil || old == nil || old.Pack != c.Pack || old.Pack == target:
		return false, err
	case old.Len != c.Len || old.Checksum != c.Checksum:
		return false, invalidf("the rewritten chunk %d of body %s has the wrong length or checksum", c.N, c.Body)
	}
	return true, w.leavePack(*old)
}

func (w Writer) dropReservations(p PackNumber) error {
	ids, err := reservations.GetOrZero(w.Tx, reservedKey(p))
	if err != nil {
		return err
	}
	for _, id := range ids {
		reserved, err := w.isReserved(id, p)
		if reserved {
			err = w.removeRemote(id)
		}
		if err != nil {
			return err
		}
	}
	return w.Tx.Delete(reservedKey(p))
}

// AbortPack is the command that makes a pending pack dead, so that it can never be committed. It has no effect on
// other packs.
type AbortPack struct {
	Pack PackNumber `cbor:"1,keyasint"`
}

// NoResult marks the command as having no result.
func (AbortPack) NoResult() {}

// Apply applies the command.
func (c AbortPack) Apply(w Writer) error {
	old, err := w.reader().Pack(c.Pack)
	if old == nil || old.State != PackPending {
		return err
	}
	if err := w.dropReservations(c.Pack); err != nil {
		return err
	}
	p := *old
	p.State, p.Since = PackDead, w.Now
	return w.replacePack(old, &p)
}

// ForgetPacks is the command that deletes the records of dead packs, once their objects are deleted. It has no effect
// on other packs.
type ForgetPacks struct {
	Packs []PackNumber `cbor:"1,keyasint"`
}

// NoResult marks the command as having no result.
func (ForgetPacks) NoResult() {}

// Apply applies the command.
func (c ForgetPacks) Apply(w Writer) error {
	for _, number := range c.Packs {
		p, err := w.reader().Pack(number)
		if p != nil && p.State == PackDead {
			err = w.replacePack(p, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// MarkPackDamaged is the command that records that a stored pack's object is missing or corrupt. The mark is only a
// report: reads still try the object. The command has no effect on other packs.
type MarkPackDamaged struct {
	Pack   PackNumber `cbor:"1,keyasint"`
	Reason string     `cbor:"2,keyasint,omitempty"` // at most MaxDamageBytes; empty to clear the mark
}

// NoResult marks the command as having no result.
func (MarkPackDamaged) NoResult() {}

// Apply applies the command.
func (c MarkPackDamaged) Apply(w Writer) error {
	if len(c.Reason) > MaxDamageBytes {
		return invalidf("the reason has %d bytes; the limit is %d", len(c.Reason), MaxDamageBytes)
	}
	old, err := w.reader().Pack(c.Pack)
	if old == nil || old.State != PackStored {
		return err
	}
	p := *old
	p.Damage = c.Reason
	return w.replacePack(old, &p)
}
