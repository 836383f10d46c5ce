package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"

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
	return s.withScratchDir(scratchDir, func() error {
		t := s.newTableWriter(scratchDir, "")
		if err := errors.Join(fill(t.put), t.finish(endKey)); err != nil {
			return err
		}
		return s.withFrozen(func() error { return s.ingest(t.names, Range{firstKey, endKey}) })
	})
}

// withFrozen calls replace, and shows readers the previous state until it returns.
func (s *Store) withFrozen(replace func() error) error {
	s.recent.suspend()
	defer s.recent.resume()
	return engineOf(s).live.withFrozen(replace)
}

// withScratchDir calls replace with an empty directory, and removes it afterward.
func (s *Store) withScratchDir(dir string, replace func() error) error {
	if err := s.fs.RemoveAll(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("clear %s: %w", dir, err)
	}
	if err := s.fs.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create %s: %w", dir, err)
	}
	defer s.fs.RemoveAll(dir) // its error is ignored, because an error must mean that nothing has changed
	if err := replace(); err != nil {
		return fmt.Errorf("replace the contents of the state store: %w", wrapDamage(err))
	}
	return nil
}

// ingest atomically and durably drops the records in cut, without reading them, and adds the tables.
func (s *Store) ingest(tables []string, cut Range) error {
	_, err := engineOf(s).db.IngestAndExcise(context.Background(), tables, nil, nil, pebble.KeyRange{Start: cut.From, End: cut.To})
	return err
}

// Replacement receives the new records for Store.ReplaceAround. The keys of all calls must be in ascending order.
type Replacement struct {
	kept    Range
	lastKey []byte

	// Pebble can excise only one range atomically, which is the one below kept. The tables for the keys above kept
	// therefore hide the old records with range tombstones. A copy without tombstones then replaces them in a second
	// step that changes no record, but frees the old files at once, even damaged ones that no compaction could read.
	lower, upper, upperCopy *tableWriter
}

// Put adds a record.
func (r *Replacement) Put(key, value []byte) error {
	if err := checkOrder(&r.lastKey, key); err != nil {
		return err
	}
	if bytes.Compare(key, r.kept.To) < 0 {
		return r.lower.put(key, value)
	}
	return errors.Join(r.upper.put(key, value), r.upperCopy.put(key, value))
}

// Delete deletes a record in the kept range.
func (r *Replacement) Delete(key []byte) error {
	if !r.kept.Contains(key) {
		return fmt.Errorf("record %q is outside the kept range", key)
	}
	if err := checkOrder(&r.lastKey, key); err != nil {
		return err
	}
	return r.lower.delete(key)
}

// ReplaceAround is like Replace, except that a record in the range kept stays unless fill puts or deletes it. Such
// records are neither read nor rewritten. Both ends of kept should be in Options.Splits. The disk space of records
// that are deleted in kept is freed by later compactions.
func (s *Store) ReplaceAround(scratchDir string, kept Range, fill func(*Replacement) error) error {
	below, above := Range{firstKey, kept.From}, Range{kept.To, endKey}
	return s.withScratchDir(scratchDir, func() error {
		if err := s.Flush(); err != nil { // the kept records must be as durable as the new ones
			return err
		}
		r := &Replacement{kept: kept, lower: s.newTableWriter(scratchDir, "lower-"), upper: s.newTableWriter(scratchDir, "upper-"),
			upperCopy: s.newTableWriter(scratchDir, "copy-")}
		r.upper.hideFrom = above.From
		if err := errors.Join(fill(r), r.lower.finish(kept.To), r.upper.finish(endKey), r.upperCopy.finish(endKey)); err != nil {
			return err
		}
		return s.withFrozen(func() error {
			if err := s.checkExcise(below); err != nil {
				return err
			}
			if err := s.ingest(slices.Concat(r.lower.names, r.upper.names), below); err != nil {
				return err
			}
			if s.checkExcise(above) == nil {
				s.ingest(r.upperCopy.names, above) // if this fails, compactions remove the hidden records
			}
			return nil
		})
	})
}

// checkOrder returns an error unless key is valid and sorts after *last. It then copies key to *last.
func checkOrder(last *[]byte, key []byte) error {
	if bytes.Compare(key, firstKey) < 0 || bytes.Compare(key, endKey) >= 0 || bytes.Compare(key, *last) <= 0 {
		return fmt.Errorf("record %q does not sort after record %q", key, *last)
	}
	*last = append((*last)[:0], key...)
	return nil
}

// tableWriter writes sorted records to tables that pebble can ingest.
type tableWriter struct {
	fs     vfs.FS
	prefix string // of the tables' paths
	format sstable.TableFormat
	splits [][]byte

	// hideFrom, if not nil, makes the tables delete all older records from this key on. Each table has a range
	// tombstone up to the first key of the next. The tombstone does not affect the records of its own table.
	hideFrom []byte

	names   []string
	w       sstableWriter // nil if no table is open
	bytes   int
	lastKey []byte
}

// sstableWriter is the part of sstable.Writer that a tableWriter uses. See opaque for why it is an interface.
type sstableWriter interface {
	Set(key, value []byte) error
	Delete(key []byte) error
	DeleteRange(start, end []byte) error
	Close() error
}

func (s *Store) newTableWriter(dir, namePrefix string) *tableWriter {
	return &tableWriter{fs: s.fs, prefix: s.fs.PathJoin(dir, namePrefix+"table-"), format: engineOf(s).db.TableFormat(), splits: s.splits}
}

func (t *tableWriter) put(key, value []byte) error {
	if err := t.advance(key, len(value)); err != nil {
		return err
	}
	return t.w.Set(key, value)
}

func (t *tableWriter) delete(key []byte) error {
	if err := t.advance(key, 0); err != nil {
		return err
	}
	return t.w.Delete(key)
}

// advance prepares the table that receives the next record.
func (t *tableWriter) advance(key []byte, valueLen int) error {
	split := nextSplit(t.splits, t.lastKey)
	if err := checkOrder(&t.lastKey, key); err != nil {
		return err
	}
	if t.w != nil && (t.bytes >= ingestTableBytes || split != nil && bytes.Compare(key, split) >= 0) {
		if err := t.finish(key); err != nil {
			return err
		}
	}
	t.bytes += len(key) + valueLen
	return t.open()
}

// open creates a table, unless one is open.
func (t *tableWriter) open() error {
	if t.w != nil {
		return nil
	}
	name := fmt.Sprintf("%s%06d.sst", t.prefix, len(t.names))
	f, err := t.fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	t.names = append(t.names, name)
	t.w = sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{TableFormat: t.format, Compression: compression()})
	return nil
}

// finish completes and syncs the table for the keys below end.
func (t *tableWriter) finish(end []byte) (err error) {
	if t.hideFrom != nil {
		if err := t.open(); err != nil {
			return err
		}
		end = bytes.Clone(end)
		err, t.hideFrom = t.w.DeleteRange(t.hideFrom, end), end
	}
	if t.w != nil {
		err = errors.Join(err, t.w.Close())
	}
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
		it, err := snapshotOf(s).NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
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
