package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// All keys are in [firstKey, endKey), because their prefixes are ASCII.
var (
	firstKey = []byte{0}
	endKey   = []byte{0xff}
)

// ingestTableBytes is the approximate size of each table that Replace creates. A table's index stays in memory
// until the table is complete.
const ingestTableBytes = 64 << 20

// Replace replaces all records with the ones that fill passes to put, in ascending key order. It is atomic and
// durable: readers, and a restart after a crash, see either the old records or the new ones, and always the new
// ones once Replace has returned nil. If fill fails, nothing changes. There must be no concurrent writes.
//
// The new records are first written to scratchDir, which must be on the Store's file system and used for nothing
// else. Its contents are deleted. Replace invalidates existing snapshots, so close them all first.
func (s *Store) Replace(scratchDir string, fill func(put func(key, value []byte) error) error) error {
	if err := s.fs.RemoveAll(scratchDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clear %s: %w", scratchDir, err)
	}
	if err := s.fs.MkdirAll(scratchDir, 0o700); err != nil {
		return fmt.Errorf("create %s: %w", scratchDir, err)
	}
	t := tableWriter{fs: s.fs, dir: scratchDir, format: s.db.TableFormat(), splits: s.splits}
	err := errors.Join(fill(t.put), t.finish())
	if err == nil {
		span := pebble.KeyRange{Start: firstKey, End: endKey}
		err = s.live.withFrozen(func() error {
			_, err := s.db.IngestAndExcise(context.Background(), t.names, nil, nil, span)
			return err
		})
	}
	if err != nil {
		err = fmt.Errorf("replace the contents of the state store: %w", err)
	}
	if rerr := s.fs.RemoveAll(scratchDir); rerr != nil && !errors.Is(rerr, fs.ErrNotExist) && err == nil {
		return fmt.Errorf("clear %s: %w", scratchDir, rerr)
	}
	return err
}

// tableWriter writes sorted records to tables that pebble can ingest.
type tableWriter struct {
	fs     vfs.FS
	dir    string
	format sstable.TableFormat
	splits [][]byte

	names   []string
	w       *sstable.Writer // nil if no table is open
	bytes   int
	lastKey []byte
}

func (t *tableWriter) put(key, value []byte) error {
	if bytes.Compare(key, firstKey) < 0 || bytes.Compare(key, endKey) >= 0 || bytes.Compare(key, t.lastKey) <= 0 {
		return fmt.Errorf("record %q does not sort after record %q", key, t.lastKey)
	}
	if split := nextSplit(t.splits, t.lastKey); split != nil && bytes.Compare(key, split) >= 0 {
		if err := t.finish(); err != nil {
			return err
		}
	}
	if t.w == nil {
		name := t.fs.PathJoin(t.dir, fmt.Sprintf("%06d.sst", len(t.names)))
		f, err := t.fs.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		t.names = append(t.names, name)
		t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{TableFormat: t.format, Compression: compression()})
	}
	if err := t.w.Set(key, value); err != nil {
		return err
	}
	t.lastKey = append(t.lastKey[:0], key...)
	if t.bytes += len(key) + len(value); t.bytes >= ingestTableBytes {
		return t.finish()
	}
	return nil
}

// finish completes and syncs the open table, if there is one.
func (t *tableWriter) finish() error {
	if t.w == nil {
		return nil
	}
	err := t.w.Close()
	t.w, t.bytes = nil, 0
	return err
}

// SizedValue is a value as yielded by Snapshot.ScanSizes.
type SizedValue struct {
	Len   int    // length in bytes
	Bytes []byte // nil if Len exceeds maxLen
}

// ScanSizes is like Scan, but yields only the length of values longer than maxLen, so they need not be read from
// blob files.
func (s *Snapshot) ScanSizes(lower, upper []byte, maxLen int, errp *error) iter.Seq2[[]byte, SizedValue] {
	return func(yield func(k []byte, v SizedValue) bool) {
		it, err := s.sn.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
		if err != nil {
			*errp = fmt.Errorf("scan records from %q: %w", lower, wrapDamage(err))
			return
		}
		defer func() {
			if err := it.Close(); err != nil && *errp == nil {
				*errp = fmt.Errorf("scan records from %q: %w", lower, wrapDamage(err))
			}
		}()
		for ok := it.First(); ok; ok = it.Next() {
			lazy := it.LazyValue()
			v := SizedValue{Len: lazy.Len()}
			if v.Len <= maxLen {
				if v.Bytes, err = valueOf(it); err != nil {
					*errp = fmt.Errorf("read record %q: %w", it.Key(), wrapDamage(err))
					return
				}
			}
			if !yield(it.Key(), v) {
				return
			}
		}
	}
}
