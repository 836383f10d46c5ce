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

// Every row's key lies between these two: prefixes are ASCII.
var (
	firstKey = []byte{0}
	endKey   = []byte{0xff}
)

// ingestTableBytes is about the size of one of the files that Replace makes. A file's
// index is held in memory until the file is whole.
const ingestTableBytes = 64 << 20

// Replace exchanges all rows for those that fill puts, whose keys must ascend. It
// is atomic and durable: whoever reads, and whoever starts after a crash, finds the
// rows of before or the new ones, and the new ones once Replace has returned nil. If
// fill fails, nothing has changed. Nobody may write meanwhile.
//
// The new rows are written to files in scratch first, a folder that is the Store's
// alone for that and on its file system; what is found there is removed. A Snapshot
// of before does not hold after it: let go of them all first.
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

// tableWriter writes sorted rows to files as pebble takes them in.
type tableWriter struct {
	fs     vfs.FS
	dir    string
	format sstable.TableFormat
	splits [][]byte

	names   []string
	w       *sstable.Writer // nil: none is begun
	bytes   int
	lastKey []byte // key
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

// finish makes the file that is written to whole and durable.
func (t *tableWriter) finish() error {
	if t.w == nil {
		return nil
	}
	err := t.w.Close()
	t.w, t.bytes = nil, 0
	return err
}

// SizedValue is a value as Sizes gives it.
type SizedValue struct {
	Len   int    // bytes
	Bytes []byte // nil where it is not short
}

// ScanSizes gives the rows of a range as Scan does, but only the lengths of values of
// more than short bytes: those that stand in a file of their own are not read.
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
