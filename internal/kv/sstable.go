package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// A pebble iterator ends at the first damaged block. This file reads the sorted tables
// directly, without the block cache, and continues after damaged blocks.

// sortedTable is one sorted table of the database.
type sortedTable struct {
	store *Store
	file  string
	keys  Range // for a virtual table, this is only part of the file

	size         int64 // bytes on disk, without blob files
	rawSize      int64 // uncompressed bytes of its keys and of the values that are not in blob files
	noTombstones bool  // false if that is not known
	isClean      bool  // the file has one version of each key, and nothing outside keys

	// blobs prepares the reading of values that are stored in blob files.
	blobs func() (*blob.ValueFetcher, sstable.TableBlobContext)
}

// sortedRuns returns the current tables, grouped into sorted runs. The tables of a run do not
// overlap, and a key in one run overrides the same key in the later runs. The tables can be read
// until release is called.
func sortedRuns(s *Store) (runs [][]sortedTable, release func()) {
	version, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	for level := range version.Levels {
		var run []sortedTable
		for m := range version.Levels[level].All() {
			t := sortedTable{store: s, file: s.fs.PathJoin(s.dir, m.TableBacking.DiskFileNum.String()+".sst"),
				keys: Range{bytes.Clone(m.Smallest().UserKey), successor(m.Largest().UserKey)}}
			t.size, t.rawSize = int64(m.Size), int64(m.Size)
			t.isClean = m.LargestSeqNum == 0 && !m.Virtual // a compaction zeroes the number of a key's only version
			if m.StatsValid() {                            // pebble loads the statistics in the background
				t.noTombstones = m.Stats.NumDeletions == 0
				t.rawSize = int64(m.Stats.RawKeySize + m.Stats.RawValueSize)
				for _, ref := range m.BlobReferences {
					t.rawSize -= int64(ref.ValueSize)
				}
				t.rawSize = max(t.rawSize, t.size)
			}
			if m.Largest().IsExclusiveSentinel() { // the end of a range tombstone
				t.keys.To = bytes.Clone(m.Largest().UserKey)
			}
			t.blobs = func() (*blob.ValueFetcher, sstable.TableBlobContext) {
				return sstable.LoadValBlobContext(&version.BlobFiles, newBlobOpener(s, m.TableBacking.DiskFileNum), &m.BlobReferences)
			}
			if level == 0 { // level 0 tables overlap, and the oldest is listed first
				runs = slices.Insert(runs, 0, []sortedTable{t})
			} else {
				run = append(run, t)
			}
		}
		if run != nil {
			runs = append(runs, run)
		}
	}
	return runs, release
}

// blobOpener implements blob.ReaderProvider. N is pebble's type for file numbers, which is not exported.
type blobOpener[N fmt.Stringer] struct{ store *Store }

func newBlobOpener[N fmt.Stringer](s *Store, _ N) blobOpener[N] { return blobOpener[N]{s} }

// GetValueReader implements blob.ReaderProvider.
func (o blobOpener[N]) GetValueReader(ctx context.Context, number N) (blob.ValueReader, func(), error) {
	f, err := openFile(o.store, o.store.fs.PathJoin(o.store.dir, number.String()+".blob"))
	if err != nil {
		return nil, nil, err
	}
	r, err := blob.NewFileReader(ctx, f, blob.FileReaderOptions{})
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return r, func() { r.Close() }, nil
}

// canOpenBlobFiles reports whether all blob files have a readable footer. Pebble 2.1.7 panics in the background
// when it rewrites a file with a damaged footer, so rewriting must then be disabled.
func (s *Store) canOpenBlobFiles() bool {
	version, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	defer release()
	for f := range version.BlobFiles.All() {
		_, done, err := newBlobOpener(s, f.Physical.FileNum).GetValueReader(context.Background(), f.Physical.FileNum)
		if err == nil {
			done()
		} else if IsDamage(wrapDamage(err)) {
			return false
		}
	}
	return true
}

func openFile(s *Store, name string) (objstorage.Readable, error) {
	f, err := s.fs.Open(name)
	if err != nil {
		return nil, err
	}
	r, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return r, nil
}

// isTransient reports whether err is a permission or resource error, which does not imply that the file is damaged.
func isTransient(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

// tableReader is an open table.
type tableReader struct {
	sstable.Iterator
	keys   Range
	reader *sstable.Reader
	values *blob.ValueFetcher

	tombstones []rangeTombstone
}

// rangeTombstone deletes the records in a range that are in older tables, or have a lower sequence number. Only
// Store.ReplaceAround writes one, and it stays only if that call is interrupted.
type rangeTombstone struct {
	Range
	seq pebble.SeqNum
}

func (t sortedTable) open() (*tableReader, error) {
	f, err := openFile(t.store, t.file)
	if err != nil {
		return nil, err
	}
	var o pebble.Options
	o.EnsureDefaults()
	r := &tableReader{keys: t.keys}
	if r.reader, err = sstable.NewReader(context.Background(), f, o.MakeReaderOptions()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if err := r.readTombstones(); err != nil {
		return nil, errors.Join(err, r.reader.Close())
	}
	var blobs sstable.TableBlobContext
	r.values, blobs = t.blobs()
	if r.Iterator, err = r.reader.NewIter(sstable.NoTransforms, t.keys.From, t.keys.To, blobs); err != nil {
		return nil, errors.Join(err, r.reader.Close())
	}
	return r, nil
}

// readTombstones fills r.tombstones.
func (r *tableReader) readTombstones() error {
	it, err := r.reader.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err
	}
	defer it.Close()
	span, err := it.First()
	for ; span != nil; span, err = it.Next() {
		from, to := slices.MaxFunc([][]byte{span.Start, r.keys.From}, bytes.Compare), slices.MinFunc([][]byte{span.End, r.keys.To}, bytes.Compare)
		r.tombstones = append(r.tombstones, rangeTombstone{Range{bytes.Clone(from), bytes.Clone(to)}, span.LargestSeqNum()})
	}
	return err
}

// close closes the table. It ignores errors, because nothing was written and read errors have already been handled.
func (r *tableReader) close() {
	r.Iterator.Close()
	r.values.Close()
	r.reader.Close()
}

// version is one version of a key in a table. It is valid until the next one is read.
type version struct {
	key     []byte
	deleted bool
	value   func() ([]byte, error)
}

// walk passes the newest readable version of each key to visit, in order, until visit returns false. It returns the
// gaps that it skipped.
func (t sortedTable) walk(visit func(version) bool) (gaps []Gap, err error) {
	r, err := t.open()
	if isTransient(err) {
		return nil, err
	}
	if err != nil {
		return []Gap{{t.keys, t.file}}, nil
	}
	defer r.close()
	var last []byte
	for from := t.keys.From; from != nil; {
		for kv := r.SeekGE(from, 0); kv != nil; kv = r.Next() {
			if bytes.Equal(kv.K.UserKey, last) {
				continue
			}
			last = append(last[:0], kv.K.UserKey...)
			live := kv.Kind() == pebble.InternalKeyKindSet || kv.Kind() == pebble.InternalKeyKindSetWithDelete
			live = live && !slices.ContainsFunc(r.tombstones, func(t rangeTombstone) bool { return t.seq > kv.SeqNum() && t.Contains(last) })
			value := func() ([]byte, error) { v, _, err := kv.Value(nil); return v, err }
			if !visit(version{last, !live, value}) {
				return gaps, nil
			}
		}
		if err := r.Error(); err == nil || isTransient(err) {
			return gaps, err
		}
		gap := Gap{t.keys, t.file}
		if last != nil {
			gap.From = bytes.Clone(last)
		}
		var next []byte
		if from, next = r.resume(slices.MaxFunc([][]byte{from, last}, bytes.Compare)); from != nil {
			gap.To = successor(next)
		}
		gaps = append(gaps, gap)
	}
	return gaps, nil
}

// resume finds the first readable key beyond the damage that follows after. It returns the key to seek to and the
// readable key that this reaches, or nil if the rest of the table is unreadable.
func (r *tableReader) resume(after []byte) (seek, first []byte) {
	failed := false
	for _, separator := range r.separators() {
		if seek = successor(separator); bytes.Compare(seek, after) <= 0 || !r.keys.Contains(seek) {
			continue
		}
		if kv := r.SeekGE(seek, 0); kv != nil {
			return seek, bytes.Clone(kv.K.UserKey)
		}
		failed = true
	}
	if failed {
		return nil, nil
	}
	// Without an index, only the part after the last damaged block can be found.
	for kv := r.SeekLT(r.keys.To, 0); kv != nil && bytes.Compare(kv.K.UserKey, after) > 0; kv = r.Prev() {
		first = append(first[:0], kv.K.UserKey...)
	}
	return first, first
}

// separators returns an upper bound for the keys of each data block, or nil if the index is damaged.
func (r *tableReader) separators() (all [][]byte) {
	layout, err := r.reader.Layout()
	if err != nil || !layout.Format.BlockColumnar() {
		return nil
	}
	for _, handle := range layout.Index {
		b, err := r.reader.BlockReader().Read(context.Background(), block.NoReadEnv, nil, handle, blockkind.SSTableIndex,
			func(*block.Metadata, []byte) error { return nil })
		if err != nil {
			return nil
		}
		var index colblk.IndexIter
		for ok := index.Init(r.reader.Comparer, b.BlockData(), sstable.NoTransforms) == nil && index.First(); ok; ok = index.Next() {
			all = append(all, bytes.Clone(index.Separator()))
		}
		b.Release()
	}
	return all
}

// gaps reads all keys of the table and returns the ranges that cannot be read.
func (t sortedTable) gaps() ([]Gap, error) { return t.walk(func(version) bool { return true }) }

// canExcise reports whether the keys next to a range are readable in this table. Excise seeks to them, and pebble
// 2.1.7 treats a read error there as the end of the table, so it would silently drop the rest.
func (t sortedTable) canExcise(cut Range) bool {
	before, after := bytes.Compare(t.keys.From, cut.From) < 0, bytes.Compare(cut.To, t.keys.To) < 0
	if !t.keys.Overlaps(cut) || !before && !after {
		return true
	}
	r, err := t.open()
	if err != nil {
		return false
	}
	defer r.close()
	return (!before || r.SeekLT(cut.From, 0) != nil || r.endsInTombstone()) && (!after || r.SeekGE(cut.To, 0) != nil || r.endsInTombstone())
}

// endsInTombstone reports whether a seek found no record because the rest of the table is only a range tombstone.
func (r *tableReader) endsInTombstone() bool {
	return len(r.tombstones) > 0 && r.Error() == nil
}
