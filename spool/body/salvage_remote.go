package body

import (
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The state has two copies of everything that reading a remote chunk needs, in different files: the location
// under remoteChunkPrefix and packIndexPrefix, and the store and the packs' keys under copyPrefix. A salvage restores
// each from the other.
//
// A location can also be recovered from the object's table of contents, and the store's ID by an adoption.

// RemoteSplitKey returns a key that lies between the two copies of each record that a remote chunk needs. The state
// store must begin a new file there, or one block of a small file would hold both copies.
//
// Files that an earlier release wrote are split at their next compaction.
func RemoteSplitKey() []byte { return []byte(packIndexPrefix) }

// UnknownStoreID is the ObjectStore.ID of a store whose record a salvage could not restore.
const UnknownStoreID = "unknown"

// lostKeyDamage is the Pack.Damage of a pack whose record a salvage could not restore.
const lostKeyDamage = "its name and key were lost to disk damage"

// RemoteSalvage restores the records of the object store after some were lost. Call Prepare before the first Recount,
// and Finish after the last.
type RemoteSalvage struct {
	Tx   kv.Tx // writes through: see kv.Direct
	Now  mail.Time
	Gaps kv.Gaps

	// FromLog returns the command that created a pack, or nil if the log no longer has it.
	FromLog func(PackNumber) *BeginPack

	// Contents returns the readable chunks of a pack's object. It is called only if both copies of their locations may
	// be lost.
	Contents func(Pack) []RemoteChunk

	// ReportLost is called for each pack whose key is lost. Its chunks stay remote, so that a backup can restore them.
	ReportLost func(Pack)
}

// Prepare restores the lost records, and deletes outdated ones.
func (s RemoteSalvage) Prepare() error {
	for _, step := range []func() error{s.restorePacks, s.restoreIndex, s.dropOutdatedChunks, s.restoreChunks, s.restoreLostPacks, s.restoreStore} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// restorePacks replaces each missing or outdated pack record with its copy.
func (s RemoteSalvage) restorePacks() error {
	err := kv.Each(s.Tx, kv.Prefix(packPrefix), func(key, value []byte) error {
		if len(key) != len(packKey(0)) || kv.Decode(value, new(Pack)) != nil {
			return s.Tx.Delete(key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return kv.Each(s.Tx, kv.Prefix(copyKey([]byte(packPrefix))), func(key, value []byte) error {
		var saved Pack
		if len(key) != len(copyKey(packKey(0))) || kv.Decode(value, &saved) != nil {
			return s.Tx.Delete(key)
		}
		number := PackNumber(binary.BigEndian.Uint64(key[len(key)-8:]))
		p, err := Reader{R: s.Tx}.Pack(number)
		if err != nil || p != nil && p.State >= saved.State {
			return err
		}
		return s.Tx.Set(packKey(number), value)
	})
}

// restoreIndex takes the locations of which both copies may be lost from the objects.
func (s RemoteSalvage) restoreIndex() (err error) {
	if !s.Gaps.Overlaps(kv.Prefix(remoteChunkPrefix)) {
		return nil
	}
	for p := range (Reader{R: s.Tx}).Packs(0, &err) {
		if p.State != PackStored || !s.Gaps.Overlaps(packIndexKeys(p.Number)) {
			continue
		}
		for _, c := range s.Contents(p) {
			if key := packIndexKey(p.Number, c.Offset); s.Gaps.Contains(key) && s.Gaps.Contains(remoteKey(c.ChunkID)) {
				if err := s.Tx.Set(key, c.encodeIndex()); err != nil {
					return err
				}
			}
		}
	}
	return err
}

// isOutdated reports whether the intact records show that a chunk has left a location.
func (s RemoteSalvage) isOutdated(c RemoteChunk) (bool, error) {
	p, err := Reader{R: s.Tx}.Pack(c.Pack)
	switch {
	case err != nil:
		return false, err
	case p != nil && p.State == PackDead:
		return true, nil
	case p == nil && !s.Gaps.Contains(packKey(c.Pack)) && !s.Gaps.Contains(copyKey(packKey(c.Pack))):
		return true, nil
	}
	key := packIndexKey(c.Pack, c.Offset)
	indexed, err := s.Tx.Get(key)
	return err == nil && indexed == nil && !s.Gaps.Contains(key), err
}

// dropOutdatedChunks deletes the locations that have reappeared because their deletion or replacement was lost.
func (s RemoteSalvage) dropOutdatedChunks() error {
	return kv.Each(s.Tx, kv.Prefix(remoteChunkPrefix), func(key, value []byte) error {
		id, _ := ParseChunkName(key[len(remoteChunkPrefix):])
		c, _ := decodeRemoteChunk(id, value)
		if c == nil || !s.Gaps.Contains(key) {
			return nil
		}
		if outdated, err := s.isOutdated(*c); !outdated {
			return err
		}
		return s.Tx.Delete(key)
	})
}

// restoreChunks restores the lost locations from the index. A chunk only moves to newer packs, so the last one wins.
func (s RemoteSalvage) restoreChunks() error {
	return kv.Each(s.Tx, kv.Prefix(packIndexPrefix), func(key, value []byte) error {
		c, ok := decodeIndex(key, value)
		if !ok {
			return nil
		}
		current, err := Reader{R: s.Tx}.RemoteChunk(c.ChunkID)
		switch {
		case mail.IsUndecodable(err):
		case err != nil, !s.Gaps.Contains(remoteKey(c.ChunkID)), current != nil && current.Pack >= c.Pack:
			return err
		}
		if outdated, err := s.isOutdated(c); outdated || err != nil {
			return err
		}
		return s.Tx.Set(remoteKey(c.ChunkID), c.encode())
	})
}

// restoreLostPacks gives every remote chunk a stored pack.
func (s RemoteSalvage) restoreLostPacks() error {
	return kv.Each(s.Tx, kv.Prefix(remoteChunkPrefix), func(key, value []byte) error {
		id, ok := ParseChunkName(key[len(remoteChunkPrefix):])
		c, _ := decodeRemoteChunk(id, value)
		if !ok || c == nil {
			return nil
		}
		p, err := Reader{R: s.Tx}.Pack(c.Pack)
		end := int64(c.Offset) + int64(c.Size)
		if err != nil || p != nil && p.State == PackStored && p.Size >= end {
			return err
		}
		if p == nil {
			p = &Pack{Since: s.Now, Damage: lostKeyDamage}
			if begin := s.FromLog(c.Pack); begin != nil {
				p.ID, p.Key, p.Damage = begin.ID, begin.Key, ""
			}
		}
		p.State, p.Size = PackStored, max(p.Size, end)
		return packs.Put(s.Tx, packKey(c.Pack), *p)
	})
}

// restoreStore replaces the record of the store with its copy, if only that is intact.
func (s RemoteSalvage) restoreStore() error {
	keys := [][]byte{[]byte(objectStoreKey), copyKey([]byte(objectStoreKey))}
	if s.Gaps.Contains(keys[0]) && !s.Gaps.Contains(keys[1]) {
		keys[0], keys[1] = keys[1], keys[0]
	}
	w := Writer{Tx: s.Tx}
	for _, key := range keys {
		if store, err := objectStores.Get(s.Tx, key); store != nil {
			return w.putObjectStore(*store)
		} else if err != nil && !mail.IsUndecodable(err) {
			return err
		} else if err == nil && !s.Gaps.Contains(key) {
			break
		}
	}
	if used, err := kv.Any(s.Tx, kv.Prefix(packPrefix)); err != nil {
		return err
	} else if !used {
		return w.putObjectStore(ObjectStore{})
	}
	return w.putObjectStore(ObjectStore{Mode: StoreOn, ID: UnknownStoreID, Since: s.Now})
}

// Finish deletes the records of all packs without chunks, but not their objects. The damage may have hidden why such
// an object is needed, and two records may name the same object.
func (s RemoteSalvage) Finish() (err error) {
	w := Writer{Tx: s.Tx, Now: s.Now}
	for p := range w.reader().Packs(0, &err) {
		if p.Chunks == 0 {
			if err := w.replacePack(&p, nil); err != nil {
				return err
			}
		} else if p.Damage == lostKeyDamage {
			s.ReportLost(p)
		}
	}
	if err != nil {
		return err
	}
	if err := kv.DeleteAll(s.Tx, kv.Prefix(reservedPrefix)); err != nil {
		return err
	}
	return kv.Each(s.Tx, kv.Prefix(remoteChunkPrefix), func(key, value []byte) error {
		if id, _ := ParseChunkName(key[len(remoteChunkPrefix):]); len(value) == reservationLen {
			return w.removeRemote(id)
		}
		return nil
	})
}

// ReplayBeginPack applies a BeginPack during a salvage whose replay may assign other IDs than the original run did. It
// reserves only the chunks without a readable local copy, so that no body is replaced with another one.
func (w Writer) ReplayBeginPack(c BeginPack) (PackNumber, error) {
	number := w.NewID()
	if p, err := w.reader().Pack(number); p != nil || err != nil { // the entry had been applied already
		return number, err
	}
	w.NewID = func() mail.ID { return number }
	var unreadable []ChunkID
	for _, id := range c.Chunks {
		if chunk, _ := w.reader().LocalChunk(id); chunk == nil {
			unreadable = append(unreadable, id)
		}
	}
	c.Chunks = unreadable
	return c.Apply(w)
}

// ReplayCommitPack is like ReplayBeginPack. If the pack has no record, it creates one from begin, unless that is nil.
func (w Writer) ReplayCommitPack(c CommitPack, begin *BeginPack) (int64, error) {
	p, err := w.reader().Pack(c.Pack)
	if err == nil && p == nil && begin != nil {
		w.NewID = func() mail.ID { return c.Pack }
		_, err = w.ReplayBeginPack(*begin)
	}
	if err != nil {
		return 0, err
	}
	return c.Apply(w)
}

// resetRemote makes each chunk either local or remote, and rebuilds the other records of the object store from the
// locations.
func (r Recount) resetRemote() error {
	bodies := Reader{R: r.Tx}
	err := kv.Each(r.Tx, kv.Prefix(remoteChunkPrefix), func(key, value []byte) error {
		id, ok := ParseChunkName(key[len(remoteChunkPrefix):])
		c, err := decodeRemoteChunk(id, value)
		if !ok || err != nil {
			return r.Tx.Delete(key)
		} else if c == nil {
			return nil
		}
		// An intact local copy is preferred, because the location may be outdated.
		if chunk, _ := bodies.LocalChunk(id); chunk != nil && c.Matches(chunk) {
			return r.Tx.Delete(key)
		}
		return errors.Join(r.Tx.Delete(chunkKey(id.Body, id.N)), r.Tx.Set(packIndexKey(c.Pack, c.Offset), c.encodeIndex()))
	})
	if err != nil {
		return err
	}
	err = kv.Each(r.Tx, kv.Prefix(packIndexPrefix), func(key, value []byte) error {
		c, ok := decodeIndex(key, value)
		if current, err := bodies.RemoteChunk(c.ChunkID); err != nil || ok && current != nil && *current == c {
			return err
		}
		return r.Tx.Delete(key)
	})
	if err != nil {
		return err
	}
	err = kv.Each(r.Tx, kv.Prefix(summaryPrefix), func(key, _ []byte) error {
		if len(key) == len(summaryKey(0)) {
			if v, err := r.Tx.Get(remoteKey(ChunkID{Body: ID(binary.BigEndian.Uint64(key[len(summaryPrefix):]))})); err != nil || v != nil {
				return err
			}
		}
		return r.Tx.Delete(key)
	})
	if err != nil {
		return err
	}
	return r.recountPacks()
}

// recountPacks rebuilds the counts of each pack, its copy, and the totals.
func (r Recount) recountPacks() error {
	w := Writer{Tx: r.Tx}
	return errors.Join(r.Tx.Delete([]byte(remoteTotalsKey)), kv.Each(r.Tx, kv.Prefix(packPrefix), func(key, value []byte) (err error) {
		var p Pack
		if len(key) != len(packKey(0)) || kv.Decode(value, &p) != nil {
			return nil // an undecodable record keeps its object
		}
		p.Number = PackNumber(binary.BigEndian.Uint64(key[len(packPrefix):]))
		p.Chunks, p.LiveBytes, p.DataBytes = 0, 0, 0
		for c := range w.reader().PackChunks(p.Number, 0, &err) {
			p.count(c, 1)
		}
		if err != nil {
			return fmt.Errorf("count the chunks of pack %s: %w", p.Number, err)
		}
		if p.Chunks > 0 {
			p.State = PackStored
		}
		return w.replacePack(nil, &p)
	}))
}
