package kv

import (
	"bytes"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
)

// Batch is a Tx on a Store. Its writes are invisible to other readers until Commit.
//
// Most transactions only get and set single records, for which a map of the accessed keys is enough. Pebble's batch
// index doubles the cost of a batch, so it is built only for a scan of the batch's own writes. Until then, a
// record that is set repeatedly, such as a queue record for each new message, is written only once.
type Batch struct {
	store         *Store
	batch         opaque // *pebble.Batch
	indexed       bool
	*batchBuffers // nil after Commit
}

// batchBuffers holds the records of a Batch. Later batches reuse it.
type batchBuffers struct {
	entries []batchEntry   // the accessed records
	byKey   map[string]int // positions in entries
	values  []byte         // backing array for the values in entries
}

// batchEntry is a record that a Batch has read or written.
type batchEntry struct {
	key       string
	value     []byte // nil if the record does not exist
	batchOnly bool   // the value is too large to cache, and is only in the pebble batch
	written   bool   // the batch sets or deletes the record
	dirty     bool   // that change is not in the pebble batch yet
}

// maxCachedValueBytes is the size of the largest value that a Batch caches.
const maxCachedValueBytes = 1 << 10

// valueBufferBytes is the size of each buffer for cached values.
const valueBufferBytes = 32 << 10

var _ Tx = (*Batch)(nil)

// maxRetainedBatchBytes is the size of the largest batch buffer that is kept for reuse.
const maxRetainedBatchBytes = 2 << 20

// maxSmallBatch is the number of records up to which a batch's buffers are reused, and a scan searches them for writes.
const maxSmallBatch = 2048

// Begin starts a transaction, which the caller must end with Commit or Discard.
func (s *Store) Begin() *Batch { return s.BeginSized(0) }

// BeginSized is like Begin, but preallocates the expected number of bytes, because a batch that grows gradually
// copies its bodies repeatedly. Pebble reuses earlier batches with their buffers, however small, unless a size is
// requested. The size is rounded up to a power of two, so that the next transaction can reuse the buffer.
func (s *Store) BeginSized(bytes int) *Batch {
	capacity := 1 << bits.Len(uint(max(bytes, 1<<10)-1))
	b := engineOf(s).db.NewBatchWithSize(capacity, pebble.WithMaxRetainedSizeBytes(maxRetainedBatchBytes))
	buffers, _ := s.buffers.Get().(*batchBuffers)
	if buffers == nil {
		buffers = &batchBuffers{byKey: map[string]int{}}
	}
	return &Batch{store: s, batch: b, batchBuffers: buffers}
}

// ensureIndexed converts the pebble batch to an indexed one, which supports reading its own writes.
func (tx *Batch) ensureIndexed() error {
	if tx.indexed {
		return nil
	}
	if err := tx.writeDirty(); err != nil {
		return err
	}
	b := engineOf(tx.store).db.NewIndexedBatch()
	if err := b.Apply(batchOf(tx), nil); err != nil {
		return fmt.Errorf("index a change: %w", err)
	}
	old := batchOf(tx)
	tx.batch, tx.indexed = b, true
	return old.Close()
}

// Get implements Reader.
func (tx *Batch) Get(key []byte) ([]byte, error) {
	i, ok := tx.byKey[string(key)]
	if ok && !tx.entries[i].batchOnly {
		return bytes.Clone(tx.entries[i].value), nil
	}
	if !ok { // the batch has not written this key
		if engineOf(tx.store).sparse.excludes(key) {
			return nil, nil
		}
		v, err := tx.store.recent.get(key, engineOf(tx.store).live.get)
		if err == nil && len(v) <= maxCachedValueBytes {
			tx.entry(key).value = tx.copyValue(v)
		}
		return v, err
	}
	if err := tx.ensureIndexed(); err != nil {
		return nil, err
	}
	return get(batchOf(tx), key)
}

// Scan implements Reader.
func (tx *Batch) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		if engineOf(tx.store).sparse.excludesRange(Range{lower, upper}) {
			return
		}
		if source, e := sourceFor(tx, lower, upper); e != nil {
			*err = e
		} else {
			scan(source, lower, upper, err)(yield)
		}
	}
}

// sourceFor returns the store if the batch is known to have no write in a range, and otherwise the indexed batch.
func sourceFor(tx *Batch, lower, upper []byte) (iterSource, error) {
	isInRange := func(e batchEntry) bool {
		return e.written && e.key >= string(lower) && (upper == nil || e.key < string(upper))
	}
	if !tx.indexed && len(tx.entries) <= maxSmallBatch && !slices.ContainsFunc(tx.entries, isInRange) {
		return engineOf(tx.store).db, nil
	}
	err := tx.ensureIndexed()
	return batchOf(tx), err
}

// Last implements Reader.
func (tx *Batch) Last(lower, upper []byte) ([]byte, []byte, error) {
	source, err := sourceFor(tx, lower, upper)
	if err != nil {
		return nil, nil, err
	}
	return last(source, lower, upper)
}

// Set implements Tx; it copies key and value.
func (tx *Batch) Set(key, value []byte) error {
	engineOf(tx.store).sparse.add(key)
	if len(value) > maxCachedValueBytes {
		e := tx.entry(key)
		*e = batchEntry{key: e.key, batchOnly: true, written: true}
		return batchOf(tx).Set(key, value, nil)
	}
	if value == nil {
		value = []byte{}
	}
	return tx.putCached(key, tx.copyValue(value))
}

// Delete implements Tx.
func (tx *Batch) Delete(key []byte) error { return tx.putCached(key, nil) }

// entry returns the entry for key, adding one if necessary. The pointer is valid until the next call.
func (tx *Batch) entry(key []byte) *batchEntry {
	i, ok := tx.byKey[string(key)]
	if !ok {
		i = len(tx.entries)
		tx.entries = append(tx.entries, batchEntry{key: string(key)})
		tx.byKey[tx.entries[i].key] = i
	}
	return &tx.entries[i]
}

// copyValue is like bytes.Clone, but many values share one allocation.
func (tx *Batch) copyValue(v []byte) []byte {
	if v == nil {
		return nil
	}
	if len(v) >= cap(tx.values)-len(tx.values) {
		tx.values = make([]byte, 0, valueBufferBytes)
	}
	tx.values = append(tx.values, v...)
	return slices.Clip(tx.values[len(tx.values)-len(v):])
}

func (tx *Batch) putCached(key, value []byte) error {
	e := tx.entry(key)
	*e = batchEntry{key: e.key, value: value, written: true, dirty: !tx.indexed}
	if tx.indexed {
		return tx.write(key, value)
	}
	return nil
}

func (tx *Batch) write(key, value []byte) error {
	if value == nil {
		return batchOf(tx).Delete(key, nil)
	}
	return batchOf(tx).Set(key, value, nil)
}

// writeDirty writes the dirty entries to the pebble batch. It sorts them, because pebble applies sorted keys faster.
func (tx *Batch) writeDirty() error {
	dirty := make([]*batchEntry, 0, len(tx.entries))
	for i := range tx.entries {
		if e := &tx.entries[i]; e.dirty {
			dirty = append(dirty, e)
		}
	}
	slices.SortFunc(dirty, func(a, b *batchEntry) int { return strings.Compare(a.key, b.key) })
	var key []byte
	for _, e := range dirty {
		key = append(key[:0], e.key...)
		if err := tx.write(key, e.value); err != nil {
			return err
		}
		e.dirty = false
	}
	return nil
}

// Commit makes the batch's writes visible atomically. It does not make them durable; see Store.Flush.
func (tx *Batch) Commit() error {
	if err := tx.writeDirty(); err != nil {
		return fmt.Errorf("write a change: %w", err)
	}
	if err := tx.store.recent.update(tx.entries, func() error { return batchOf(tx).Commit(pebble.NoSync) }); err != nil {
		return fmt.Errorf("commit to the state store: %w", err)
	}
	if len(tx.entries) <= maxSmallBatch {
		clear(tx.byKey)
		clear(tx.entries)
		tx.entries, tx.values = tx.entries[:0], tx.values[:0]
		tx.store.buffers.Put(tx.batchBuffers)
	}
	tx.batchBuffers = nil
	return batchOf(tx).Close()
}

// Discard abandons the batch's writes.
func (tx *Batch) Discard() error { return batchOf(tx).Close() }
