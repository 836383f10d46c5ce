// Package kv is an ordered key-value store with atomic batches, built on pebble. [Store] is the database. Code
// reads it through [Reader] and changes it through [Tx], which [Batch] and [Overlay] implement. [Table] provides
// typed records.
//
// Pebble's write-ahead log is disabled, because the Raft log takes its place. After a crash, the disk therefore
// holds the complete state as of some earlier batch. The caller stores the index of the last command in every batch
// and replays the Raft log from there. [Store.Flush] makes all earlier batches durable.
package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Reader reads records. The values returned by Get and Last belong to the caller.
type Reader interface {
	// Get returns the value for key, or nil and no error if there is no such record.
	Get(key []byte) ([]byte, error)

	// Scan yields the records with lower <= key < upper, in order. Each key and value is valid only until the next
	// iteration. A read error ends the sequence and is stored in *err.
	Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte]

	// Last returns the record with the greatest key in [lower, upper), or a nil key if there is none.
	Last(lower, upper []byte) (key, value []byte, err error)
}

// Tx is an atomic transaction whose reads see its own writes. Set and Delete do not retain key.
type Tx interface {
	Reader
	Set(key, value []byte) error
	Delete(key []byte) error
}

// Options configures a Store. A zero value selects the default.
type Options struct {
	FS              vfs.FS // required
	CacheBytes      int64  // default 64 MiB
	MemTableBytes   uint64 // default 16 MiB
	OpenFiles       int    // default 1000; pebble uses at least 64
	Logger          pebble.Logger
	ReadOnly        bool
	MustExist       bool // fail instead of creating a new database
	AllowIncomplete bool // open even if files are missing or truncated, for Salvage

	// Splits are sorted keys at which a new file begins, so that one damaged block never
	// holds records from both sides.
	Splits [][]byte

	// OnDamage is called whenever a read or a compaction finds a bad block or a missing file, which may be often.
	// It must not block.
	OnDamage func(*DamageError)
}

// maxMemTables is the number of unflushed memtables at which writes stall.
const maxMemTables = 4

// With many accounts, each flush spans all keys, so each compaction of level 0 rewrites the whole next level. The
// thresholds make that rarer, and Bloom filters keep the additional tables from slowing down lookups.
const (
	l0CompactionThreshold = 8
	l0StopWritesThreshold = 48
	bloomBitsPerKey       = 10
)

// targetTableBytes is the target size of a table, including the blob values to which it refers.
const targetTableBytes = 64 << 20

// MinBlobBytes is the size in bytes from which a value is stored in a blob file, apart from its key.
const MinBlobBytes = 1 << 10

// formatVersion is pebble's on-disk format. Raise it only if a feature requires that, because older builds would
// refuse the data directory and the change cannot be undone.
const formatVersion = pebble.FormatValueSeparation

// compression returns the Snappy profile, which every release can read. It shrinks records to a third and messages
// to half, and spends little time on incompressible attachments (doc/design/storage.md).
func compression() *sstable.CompressionProfile { return sstable.SnappyCompression }

// Store is a pebble database with the write-ahead log disabled.
type Store struct {
	engine   opaque // *engine
	recent   recordCache
	buffers  sync.Pool // of *batchBuffers
	fs       vfs.FS
	dir      string
	splits   [][]byte
	onDamage func(*DamageError) // from Options.OnDamage; may be nil
}

// Open opens the database in dir, creating it if necessary.
//
// Background errors are reported in three ways:
//   - A recoverable error, such as a full disk during a flush, goes to Logger.Errorf, and pebble retries until it
//     succeeds.
//   - An unrecoverable error, a failed write or fsync of the manifest, goes to Logger.Fatalf, which must stop the
//     node and not return.
//   - A damaged file is reported to Options.OnDamage, and as a *DamageError to the caller that tried to read it.
func Open(dir string, o Options) (*Store, error) {
	if o.CacheBytes == 0 {
		o.CacheBytes = 64 << 20
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = 16 << 20
	}
	// Pebble reserves the memory for its memtables from the cache. Without this addition, a busy node would have no
	// cache left, and would read the same few account records from disk for every recipient.
	cache := pebble.NewCache(o.CacheBytes + maxMemTables*int64(o.MemTableBytes))
	defer cache.Unref()
	blobs := &blobPolicy{}
	db, err := pebble.Open(dir, pebbleOptions(o, cache, blobs))
	if errors.Is(err, syscall.EAGAIN) { // the directory is locked
		return nil, fmt.Errorf("the state store in %s is in use by another bsmtpd process; stop it, or specify another data directory: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open the state store in %s: %w", dir, wrapDamage(err))
	}
	if err := checkBlobFiles(db, o.FS, dir); err != nil && !o.AllowIncomplete {
		return nil, errors.Join(fmt.Errorf("open the state store in %s: %w", dir, err), db.Close())
	}
	e := &engine{db: db, live: liveView{db: db}, blobs: blobs}
	e.sparse = newSparseIndex(&e.live)
	s := &Store{engine: e, recent: newRecordCache(o.CacheBytes), fs: o.FS, dir: dir, splits: o.Splits, onDamage: o.OnDamage}
	blobs.enabled.Store(!o.ReadOnly && s.canOpenBlobFiles())
	return s, nil
}

func pebbleOptions(o Options, cache *pebble.Cache, blobs *blobPolicy) *pebble.Options {
	opts := &pebble.Options{
		FS:                          markerSyncFS{preallocFS{o.FS}},
		Cache:                       cache,
		DisableWAL:                  true,
		MemTableSize:                o.MemTableBytes,
		MemTableStopWritesThreshold: maxMemTables,
		L0CompactionThreshold:       l0CompactionThreshold,
		L0StopWritesThreshold:       l0StopWritesThreshold,
		MaxOpenFiles:                o.OpenFiles,
		FormatMajorVersion:          formatVersion,
		ReadOnly:                    o.ReadOnly,
		ErrorIfNotExists:            o.MustExist,
		Logger:                      o.Logger,
		EventListener:               newEventListener(o),
		DisableConsistencyCheck:     o.AllowIncomplete,
	}
	opts.Experimental.SpanPolicyFunc = func(key []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{}, nextSplit(o.Splits, key), nil
	}
	// Without pebble's write-ahead log, an ingested table that is queued behind the memtables would be lost in a
	// crash, so Replace would return before its result is durable.
	opts.Experimental.DisableIngestAsFlushable = func() bool { return true }
	opts.EventListener.BlobFileRewriteEnd = blobs.onRewrite
	compactions := newScheduler()
	opts.Experimental.CompactionScheduler = compactions
	opts.AddEventListener(pebble.EventListener{BackgroundError: compactions.onBackgroundError})
	opts.CompactionConcurrencyRange = func() (lower, upper int) { return 1, 1 } // see newScheduler
	// Bodies copied out of the Raft log (spool/body/copyout.go) are large, written once and deleted once. In blob
	// files they are not rewritten by every compaction. A small MaxBlobReferenceDepth would rewrite them as soon as
	// their keys are compacted. A large one costs only locality, and bodies are read one at a time.
	opts.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           MinBlobBytes,
			MaxBlobReferenceDepth: 1000,
			TargetGarbageRatio:    blobs.garbageRatio(),
			RewriteMinimumAge:     0,
		}
	}
	// Pebble counts the blob values that a table refers to toward its size. With the default of 2 MiB, each flush
	// of bodies would create a dozen tables with a few records each, and fsync every one.
	for i := range opts.TargetFileSizes {
		opts.TargetFileSizes[i] = targetTableBytes
	}
	opts.Levels[0].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)    // the lower levels inherit it
	opts.Levels[len(opts.Levels)-1].FilterPolicy = pebble.NoFilterPolicy // pebble's Get ignores filters in the last level
	opts.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.UniformDBCompressionSettings(compression()) })
	return opts
}

// Close closes the database without flushing it. Unflushed changes are replayed from the Raft log.
func (s *Store) Close() (err error) {
	defer recoverLeakPanic(&err)
	s.recent.suspend()
	return engineOf(s).db.Close()
}

// Flush returns when everything committed before the call is durable.
func (s *Store) Flush() error { return engineOf(s).db.Flush() }

// Compact rewrites the records between two keys to reclaim the disk space of deleted ones.
func (s *Store) Compact(ctx context.Context, from, to []byte) error {
	return engineOf(s).db.Compact(ctx, from, to, false)
}

// Checkpoint copies the database to dir using hard links. Call Flush first, because there is no write-ahead log to
// carry unflushed changes.
func (s *Store) Checkpoint(dir string) error { return engineOf(s).db.Checkpoint(dir) }

// Metrics returns pebble's statistics for a store.
func Metrics(s *Store) *pebble.Metrics { return engineOf(s).db.Metrics() }

var _ Reader = (*Store)(nil)

// Get implements Reader on the newest committed state.
func (s *Store) Get(key []byte) ([]byte, error) {
	if engineOf(s).sparse.excludes(key) {
		return nil, nil
	}
	v, err := s.recent.get(key, engineOf(s).live.get)
	s.reportDamage(err)
	return v, err
}

// Scan implements Reader. It sees the state at the start of the iteration.
func (s *Store) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		if engineOf(s).sparse.excludesRange(Range{lower, upper}) {
			return
		}
		scan(&engineOf(s).live, lower, upper, err)(yield)
		s.reportDamage(*err)
	}
}

// Last implements Reader.
func (s *Store) Last(lower, upper []byte) ([]byte, []byte, error) {
	return last(&engineOf(s).live, lower, upper)
}

// Snapshot is an immutable view of a Store. Close it promptly, because it keeps deleted records on disk.
type Snapshot struct {
	store    *Store
	snapshot opaque // *pebble.Snapshot
}

var _ Reader = (*Snapshot)(nil)

// Snapshot returns a snapshot of the latest committed state.
func (s *Store) Snapshot() *Snapshot { return &Snapshot{s, engineOf(s).db.NewSnapshot()} }

// Get implements Reader.
func (s *Snapshot) Get(key []byte) ([]byte, error) {
	return engineOf(s.store).live.filters.get(snapshotOf(s), key)
}

// Scan implements Reader.
func (s *Snapshot) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return scan(snapshotOf(s), lower, upper, err)
}

// Last implements Reader.
func (s *Snapshot) Last(lower, upper []byte) ([]byte, []byte, error) {
	return last(snapshotOf(s), lower, upper)
}

// Close releases the snapshot.
func (s *Snapshot) Close() error { return snapshotOf(s).Close() }

func get(r pebble.Reader, key []byte) (out []byte, err error) {
	defer func() {
		if d, ok := err.(*DamageError); ok { // set by recoverBlobPanic
			d.Key = bytes.Clone(key)
		}
	}()
	defer recoverBlobPanic(&err)
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read record %q: %w", key, wrapDamage(err))
	}
	out = bytes.Clone(v)
	if out == nil {
		out = []byte{} // distinguish an empty value from a missing record
	}
	if err := closer.Close(); err != nil { // an error in reading a blob value is returned here
		return nil, fmt.Errorf("read record %q: %w", key, wrapValueDamage(key, err))
	}
	return out, nil
}

// iterSource is the part of pebble.Reader that scan and last use.
type iterSource interface {
	NewIter(*pebble.IterOptions) (*pebble.Iterator, error)
}

func scan(r iterSource, lower, upper []byte, errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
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
			v, err := valueOf(it)
			if err != nil {
				*errp = fmt.Errorf("read record %q: %w", it.Key(), wrapDamage(err))
				return
			}
			if !yield(it.Key(), v) {
				return
			}
		}
	}
}

func last(r iterSource, lower, upper []byte) ([]byte, []byte, error) {
	it, err := r.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return nil, nil, fmt.Errorf("read the last record below %q: %w", upper, wrapDamage(err))
	}
	defer it.Close()
	if !it.Last() {
		return nil, nil, wrapDamage(it.Error())
	}
	v, err := valueOf(it)
	if err != nil {
		return nil, nil, fmt.Errorf("read record %q: %w", it.Key(), wrapDamage(err))
	}
	return bytes.Clone(it.Key()), bytes.Clone(v), nil
}

// valueOf returns the value at the iterator's position. It reports an unreadable value as a *DamageError.
func valueOf(it *pebble.Iterator) (v []byte, err error) {
	key := it.Key()
	defer func() { err = wrapValueDamage(key, err) }()
	defer recoverBlobPanic(&err)
	return it.ValueAndErr()
}

// PrefixEnd returns the smallest key greater than every key that begins with prefix, which is the upper bound for a
// Scan of the prefix. The prefix must not be all 0xff.
func PrefixEnd(prefix []byte) []byte {
	end := bytes.Clone(prefix)
	for i := len(end) - 1; i >= 0; i-- {
		if end[i] != 0xff {
			end[i]++
			return end[:i+1]
		}
	}
	panic("kv: PrefixEnd of a prefix that is all 0xff; row prefixes are ASCII")
}
