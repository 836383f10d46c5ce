package kv

import (
	"bytes"
	"hash/maphash"
	"sync"
)

// A recordCache has one slot for each blockBytesPerSlot of the block cache, up to maxRecordCacheSlots.
const (
	blockBytesPerSlot   = 4 << 10
	maxRecordCacheSlots = 1 << 16
)

// maxSlotBytes is the size of the largest record, key included, that a recordCache holds.
const maxSlotBytes = 512

// recordCache holds recently read and written records, and recently read keys that have no record. Each message
// reads the same few settings, and a pebble lookup searches every memtable and level for them.
//
// A cached record is always the newest committed one. A writer empties and blocks the slots of its keys before it
// commits, so readers also see each batch atomically. Each key maps to one slot.
type recordCache struct {
	seed  maphash.Seed
	slots []cacheSlot
}

func newRecordCache(blockCacheBytes int64) recordCache {
	return recordCache{maphash.MakeSeed(), make([]cacheSlot, min(1+blockCacheBytes/blockBytesPerSlot, maxRecordCacheSlots))}
}

type cacheSlot struct {
	mu      sync.Mutex
	data    []byte // the key, followed by the value; empty if the slot is unused
	version uint64 // incremented by each write, so that a value that was read before it is not cached
	writers int32  // writes in progress; the slot stays empty meanwhile
	keyLen  uint16
	exists  bool // false if the key has no record
}

func (c *recordCache) slot(key []byte) *cacheSlot {
	return &c.slots[uint32(maphash.Bytes(c.seed, key))%uint32(len(c.slots))]
}

// get returns the value for key as Reader.Get does. It calls read if the key is not cached.
func (c *recordCache) get(key []byte, read func(key []byte) ([]byte, error)) (value []byte, err error) {
	s := c.slot(key)
	s.mu.Lock()
	version, hit := s.version, len(s.data) > 0 && bytes.Equal(s.data[:s.keyLen], key)
	if hit && s.exists {
		value = bytes.Clone(s.data[s.keyLen:])
	}
	s.mu.Unlock()
	if hit {
		return value, nil
	}
	if value, err = read(key); err == nil {
		s.mu.Lock()
		s.fill(version, key, value)
		s.mu.Unlock()
	}
	return value, err
}

// update calls commit, which must store the written entries, and caches them.
func (c *recordCache) update(entries []batchEntry, commit func() error) error {
	type write struct {
		slot    *cacheSlot
		version uint64
		entry   *batchEntry
	}
	var key []byte
	writes := make([]write, 0, len(entries))
	for i := range entries {
		if e := &entries[i]; e.written {
			key = append(key[:0], e.key...)
			s := c.slot(key)
			writes = append(writes, write{s, s.beginWrite(), e})
		}
	}
	err := commit()
	for _, w := range writes {
		w.slot.mu.Lock()
		w.slot.endWrite()
		if key = append(key[:0], w.entry.key...); err == nil && !w.entry.batchOnly {
			w.slot.fill(w.version+1, key, w.entry.value)
		}
		w.slot.mu.Unlock()
	}
	return err
}

// suspend empties the cache and keeps it empty until resume. It must enclose every change that is not a Batch.
func (c *recordCache) suspend() {
	for i := range c.slots {
		c.slots[i].beginWrite()
	}
}

func (c *recordCache) resume() {
	for i := range c.slots {
		s := &c.slots[i]
		s.mu.Lock()
		s.endWrite()
		s.mu.Unlock()
	}
}

// beginWrite empties and blocks the slot, and returns its version.
func (s *cacheSlot) beginWrite() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.data = s.data[:0]
	s.writers++
	return s.version
}

// endWrite reverses beginWrite. The caller holds s.mu.
func (s *cacheSlot) endWrite() {
	s.writers--
	s.version++
}

// fill stores a record that was current at the given version, unless a write has overlapped. The caller holds s.mu.
func (s *cacheSlot) fill(version uint64, key, value []byte) {
	if s.version == version && s.writers == 0 && len(key)+len(value) <= maxSlotBytes {
		s.data, s.keyLen, s.exists = append(append(s.data[:0], key...), value...), uint16(len(key)), value != nil
	}
}
