// Package kv keeps ordered keys that change in one atomic batch, on pebble.
//
// The write-ahead log of pebble is off: the Raft log is the only one. What is
// on disk after a crash is therefore the state after some earlier batch, whole;
// the owner writes the index of the last command into every batch and replays
// from there. Flush makes everything before it durable.
package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Reader reads rows. Values it returns belong to the caller.
type Reader interface {
	// Get returns nil and no error where there is no such row.
	Get(key []byte) ([]byte, error)

	// Scan gives the rows with lower <= key < upper in order. Key and value
	// are only good until the next step. A failing disk ends the sequence and
	// sets *err, which may be nil to begin with.
	Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte]

	// Last returns the row with the greatest key in the range, or nil.
	Last(lower, upper []byte) (key, value []byte, err error)
}

// Tx is one atomic change: its own writes are seen by its reads.
type Tx interface {
	Reader
	Set(key, value []byte) error
	Delete(key []byte) error
}

// Options tune a Store. Zero values mean the defaults beside them.
type Options struct {
	FS              vfs.FS // required
	CacheBytes      int64  // 64 MiB
	MemTableBytes   uint64 // 16 MiB
	OpenFiles       int    // 1000; pebble keeps 64 at least
	Logger          pebble.Logger
	ReadOnly        bool
	MustExist       bool // refuse to make a new database
	AllowIncomplete bool // open it although files are missing or truncated, for Salvage

	// Splits are sorted keys at which a new file begins, so that one damaged block never
	// holds records from both sides.
	Splits [][]byte

	// OnDamage is told of each bad block or lost file that a read or a compaction
	// meets, which may be often. It must not block.
	OnDamage func(*DamageError)
}

// maxMemTables are the tables of changes in memory that may wait to be written to
// files; with that many, writes wait.
const maxMemTables = 4

// targetTableBytes is the size of a table's rows and of the values kept beside them.
const targetTableBytes = 64 << 20

// MinBlobBytes is the size in bytes from which a value is stored in a blob file, apart from its key.
const MinBlobBytes = 1 << 10

// formatVersion is pebble's form of the files. It is not that of a newer pebble unless something
// needs it: the release before would refuse the data directory, and there is no way back.
const formatVersion = pebble.FormatValueSeparation

// compression leaves a third of rows and half of letters, and gives up at once on attachments (doc/design/storage.md).
// Every release reads it.
func compression() *sstable.CompressionProfile { return sstable.SnappyCompression }

// Store is a pebble database without its write-ahead log.
type Store struct {
	db       *pebble.DB
	live     liveView
	fs       vfs.FS
	dir      string
	splits   [][]byte
	onDamage func(*DamageError) // nil: nobody is told
}

// Open opens the database in dir, making it where there is none.
//
// Errors in the background go three ways. What pebble can undo, such as a full
// disk while rows are written to a file, goes to Logger.Errorf and is tried again
// until it succeeds. What it cannot undo, a failed write or fsync of its list of
// files, goes to Logger.Fatalf, which must stop the node and not return. A damaged
// file goes to Options.Damaged and, as *Damage, to whoever wanted to read it.
func Open(dir string, o Options) (*Store, error) {
	if o.CacheBytes == 0 {
		o.CacheBytes = 64 << 20
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = 16 << 20
	}
	// Pebble takes the memory of its tables of changes out of the cache. Without
	// theirs on top, a busy node had no cache at all and read the same few
	// account rows from files for each recipient.
	cache := pebble.NewCache(o.CacheBytes + maxMemTables*int64(o.MemTableBytes))
	defer cache.Unref()
	var rewriteBlobs atomic.Bool // see canOpenBlobFiles
	db, err := pebble.Open(dir, pebbleOptions(o, cache, &rewriteBlobs))
	if errors.Is(err, syscall.EAGAIN) { // what the lock of the directory says
		return nil, fmt.Errorf("the state store in %s is in use by another bsmtpd process; stop it, or specify another data directory: %w", dir, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open the state store in %s: %w", dir, wrapDamage(err))
	}
	if err := checkBlobFiles(db, o.FS, dir); err != nil && !o.AllowIncomplete {
		return nil, errors.Join(fmt.Errorf("open the state store in %s: %w", dir, err), db.Close())
	}
	s := &Store{db: db, live: liveView{db: db}, fs: o.FS, dir: dir, splits: o.Splits, onDamage: o.OnDamage}
	rewriteBlobs.Store(!o.ReadOnly && s.canOpenBlobFiles())
	return s, nil
}

func pebbleOptions(o Options, cache *pebble.Cache, rewriteBlobs *atomic.Bool) *pebble.Options {
	opts := &pebble.Options{
		FS:                          markerSyncFS{preallocFS{o.FS}},
		Cache:                       cache,
		DisableWAL:                  true,
		MemTableSize:                o.MemTableBytes,
		MemTableStopWritesThreshold: maxMemTables,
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
	// Without pebble's own log a table that waits among the changes in memory would be
	// lost with them, and Replace would have to be trusted before it is durable.
	opts.Experimental.DisableIngestAsFlushable = func() bool { return true }
	opts.Experimental.CompactionScheduler = newScheduler()
	opts.CompactionConcurrencyRange = func() (lower, upper int) { return 1, 1 } // see newScheduler
	// Bodies that were brought home from the log (spool/body/copyout.go) are large, written
	// once and deleted once. Kept apart from the rows they are not rewritten by
	// every compaction of the tree; with a small depth they were written once more
	// as soon as their rows were compacted. What a large one costs is locality, and
	// bodies are read one at a time.
	opts.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		garbageRatio := 1.0 // never
		if rewriteBlobs.Load() {
			garbageRatio = 0.3
		}
		return pebble.ValueSeparationPolicy{
			Enabled:               true,
			MinimumSize:           MinBlobBytes,
			MaxBlobReferenceDepth: 1000,
			TargetGarbageRatio:    garbageRatio,
			RewriteMinimumAge:     0,
		}
	}
	// Pebble counts the values that a table refers to as part of its size. With the
	// usual 2 MiB each flush of bodies made a dozen tables of a few rows, and an
	// fsync for each of them.
	for i := range opts.TargetFileSizes {
		opts.TargetFileSizes[i] = targetTableBytes
	}
	opts.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.UniformDBCompressionSettings(compression()) })
	return opts
}

// Close flushes nothing: what was not flushed is replayed from the log.
func (s *Store) Close() (err error) {
	defer recoverLeakPanic(&err)
	return s.db.Close()
}

// Flush returns when everything committed before the call is durable.
func (s *Store) Flush() error { return s.db.Flush() }

// Compact writes the rows between two keys anew without what was deleted, and so gives its
// room back.
func (s *Store) Compact(ctx context.Context, from, to []byte) error {
	return s.db.Compact(ctx, from, to, false)
}

// Checkpoint makes a copy of the database in dir by hard links. Flush first:
// there is no log that would carry what is in memory.
func (s *Store) Checkpoint(dir string) error { return s.db.Checkpoint(dir) }

// Metrics gives pebble's own figures.
func (s *Store) Metrics() *pebble.Metrics { return s.db.Metrics() }

var _ Reader = (*Store)(nil)

// Get implements Reader on the newest committed state.
func (s *Store) Get(key []byte) ([]byte, error) {
	v, err := s.live.get(key)
	s.reportDamage(err)
	return v, err
}

// Scan implements Reader on the state at the first step.
func (s *Store) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		scan(&s.live, lower, upper, err)(yield)
		s.reportDamage(*err)
	}
}

// Last implements Reader.
func (s *Store) Last(lower, upper []byte) ([]byte, []byte, error) {
	return last(&s.live, lower, upper)
}

// Snapshot is one unchanging state of a Store; Close it soon, it keeps deleted
// rows on disk.
type Snapshot struct{ sn *pebble.Snapshot }

var _ Reader = (*Snapshot)(nil)

// Snapshot freezes the newest committed state.
func (s *Store) Snapshot() *Snapshot { return &Snapshot{s.db.NewSnapshot()} }

// Get implements Reader.
func (s *Snapshot) Get(key []byte) ([]byte, error) { return get(s.sn, key) }

// Scan implements Reader.
func (s *Snapshot) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	return scan(s.sn, lower, upper, err)
}

// Last implements Reader.
func (s *Snapshot) Last(lower, upper []byte) ([]byte, []byte, error) { return last(s.sn, lower, upper) }

// Close releases the state.
func (s *Snapshot) Close() error { return s.sn.Close() }

// Batch is a Tx of a Store: nothing of it is seen by others before Commit.
//
// Most changes only get and set single rows. For those a map of what the batch
// has touched is enough; pebble's index over the batch costs as much as the rest
// of it, and is made when somebody scans. Until then what is set again and again,
// as a queue's row is by each message for it, is written once.
type Batch struct {
	db      *pebble.DB
	b       *pebble.Batch
	indexed bool
	cache   map[string]cacheEntry
}

// cacheEntry is a row that a Batch has read or written.
type cacheEntry struct {
	value     []byte // nil: there is none
	batchOnly bool   // the value is large and only in the batch
	dirty     bool   // the value, or that there is none, is not in the batch yet
}

// maxCachedValueBytes bounds the values that a Batch keeps a second time.
const maxCachedValueBytes = 1 << 10

var _ Tx = (*Batch)(nil)

// maxRetainedBatchBytes is the memory of a batch that is kept for the next one.
const maxRetainedBatchBytes = 2 << 20

// Begin starts a change. End it with Commit or Discard.
func (s *Store) Begin() *Batch { return s.BeginSized(0) }

// BeginSized starts a change of about so many bytes: a batch that grows step by
// step copies bodies again and again. Pebble hands out batches that were used
// before, whose memory is kept however small it is: it has to be told to look, and
// only powers of two let the next change use what this one leaves.
func (s *Store) BeginSized(bytes int) *Batch {
	capacity := 1 << bits.Len(uint(max(bytes, 1<<10)-1))
	b := s.db.NewBatchWithSize(capacity, pebble.WithMaxRetainedSizeBytes(maxRetainedBatchBytes))
	return &Batch{db: s.db, b: b, cache: map[string]cacheEntry{}}
}

// ensureIndexed lets reads see the batch itself.
func (tx *Batch) ensureIndexed() error {
	if tx.indexed {
		return nil
	}
	if err := tx.writeDirty(); err != nil {
		return err
	}
	b := tx.db.NewIndexedBatch()
	if err := b.Apply(tx.b, nil); err != nil {
		return fmt.Errorf("index a change: %w", err)
	}
	old := tx.b
	tx.b, tx.indexed = b, true
	return old.Close()
}

// Get implements Reader.
func (tx *Batch) Get(key []byte) ([]byte, error) {
	entry, ok := tx.cache[string(key)]
	if ok && !entry.batchOnly {
		return bytes.Clone(entry.value), nil
	}
	if !ok { // so the batch does not have it
		v, err := get(tx.db, key)
		if err == nil && len(v) <= maxCachedValueBytes {
			tx.cache[string(key)] = cacheEntry{value: bytes.Clone(v)}
		}
		return v, err
	}
	if err := tx.ensureIndexed(); err != nil {
		return nil, err
	}
	return get(tx.b, key)
}

// Scan implements Reader.
func (tx *Batch) Scan(lower, upper []byte, err *error) iter.Seq2[[]byte, []byte] {
	if e := tx.ensureIndexed(); e != nil {
		*err = e
		return func(func(k, v []byte) bool) {}
	}
	return scan(tx.b, lower, upper, err)
}

// Last implements Reader.
func (tx *Batch) Last(lower, upper []byte) ([]byte, []byte, error) {
	if err := tx.ensureIndexed(); err != nil {
		return nil, nil, err
	}
	return last(tx.b, lower, upper)
}

// Set implements Tx; it copies key and value.
func (tx *Batch) Set(key, value []byte) error {
	if len(value) > maxCachedValueBytes {
		tx.cache[string(key)] = cacheEntry{batchOnly: true}
		return tx.b.Set(key, value, nil)
	}
	return tx.putCached(key, append([]byte{}, value...))
}

// Delete implements Tx.
func (tx *Batch) Delete(key []byte) error { return tx.putCached(key, nil) }

func (tx *Batch) putCached(key, value []byte) error {
	tx.cache[string(key)] = cacheEntry{value: value, dirty: !tx.indexed}
	if tx.indexed {
		return tx.write(key, value)
	}
	return nil
}

func (tx *Batch) write(key, value []byte) error {
	if value == nil {
		return tx.b.Delete(key, nil)
	}
	return tx.b.Set(key, value, nil)
}

// writeDirty writes what is owed, in order of keys: pebble takes that faster.
func (tx *Batch) writeDirty() error {
	keys := make([]string, 0, len(tx.cache))
	for k, entry := range tx.cache { // order does not matter: sorted below
		if entry.dirty {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	for _, k := range keys {
		entry := tx.cache[k]
		if err := tx.write([]byte(k), entry.value); err != nil {
			return err
		}
		entry.dirty = false
		tx.cache[k] = entry
	}
	return nil
}

// Commit makes the change visible, all of it or nothing. It does not make it
// durable: see Flush.
func (tx *Batch) Commit() error {
	if err := tx.writeDirty(); err != nil {
		return fmt.Errorf("write a change: %w", err)
	}
	if err := tx.b.Commit(pebble.NoSync); err != nil {
		return fmt.Errorf("commit to the state store: %w", err)
	}
	return tx.b.Close()
}

// Discard drops the change.
func (tx *Batch) Discard() error { return tx.b.Close() }

func get(r pebble.Reader, key []byte) (out []byte, err error) {
	defer func() {
		if d, ok := err.(*DamageError); ok { // from caught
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
		out = []byte{} // an empty row is a row
	}
	if err := closer.Close(); err != nil { // what became of a large value is told here
		return nil, fmt.Errorf("read record %q: %w", key, wrapValueDamage(key, err))
	}
	return out, nil
}

// iterSource is what scan and last need of a pebble.Reader.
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

// valueOf is the value at the iterator's place.
func valueOf(it *pebble.Iterator) (v []byte, err error) {
	key := it.Key()
	defer func() { err = wrapValueDamage(key, err) }()
	defer recoverBlobPanic(&err)
	return it.ValueAndErr()
}

// PrefixEnd is the smallest key greater than every key that begins with prefix:
// the upper bound for a Scan of the prefix. The prefix must not be all 0xff.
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
