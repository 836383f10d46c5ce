package kv

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
)

// filterGuard keeps records readable if a table's Bloom filter is damaged. Pebble's Get would fail for every key in
// the table's range, although no record is lost. Iterators and compactions do not read filters, so the next compaction
// of the table removes the damage.
type filterGuard struct {
	damaged atomic.Bool // stays set, because pebble analyzes a bad block at length each time it reads it
}

// get reads one record as Reader.Get does.
func (g *filterGuard) get(r pebble.Reader, key []byte) ([]byte, error) {
	if g.damaged.Load() {
		return getByScan(r, key)
	}
	value, err := get(r, key)
	if IsDamage(err) {
		if value, err := getByScan(r, key); err == nil {
			g.damaged.Store(true)
			return value, nil
		}
	}
	return value, err
}

// getByScan is like get, but uses an iterator.
func getByScan(r iterSource, key []byte) (value []byte, err error) {
	for _, v := range scan(r, key, successor(key), &err) {
		value = append([]byte{}, v...) // distinguishes an empty value from a missing record
		break
	}
	return value, err
}

// HasDamagedFilter reports whether file is a current table whose Bloom filter cannot be read.
func (s *Store) HasDamagedFilter(file string) bool {
	runs, release := sortedRuns(s)
	defer release()
	return slices.ContainsFunc(slices.Concat(runs...), func(t sortedTable) bool { return t.file == file && t.hasDamagedFilter() })
}

func (t sortedTable) hasDamagedFilter() bool {
	r, err := t.open()
	if err != nil {
		return false
	}
	defer r.close()
	layout, err := r.reader.Layout()
	if err != nil || len(layout.Filter) == 0 {
		return false
	}
	b, err := r.reader.BlockReader().Read(context.Background(), block.NoReadEnv, nil, layout.Filter[0].Handle, blockkind.Filter,
		func(*block.Metadata, []byte) error { return nil })
	if err == nil {
		b.Release()
	}
	return pebble.IsCorruptionError(err)
}
