package machine

import (
	"bytes"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/test/crashfs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// store is a replica's state store.
type store interface {
	kv.Reader
	// update runs fn in a transaction.
	update(fn func(tx kv.Tx) error) error
	// flush makes everything so far durable.
	flush()
	// crashClone returns the store as it would be found after a power failure now.
	crashClone(rng *rand.Rand) store
	// snapshot returns a new store with this one's state at its last flush.
	snapshot() store
	close()
}

// memStore is an in-memory store. A crash loses everything since the last flush.
type memStore struct {
	sortedMap
	durable sortedMap
}

var _ store = (*memStore)(nil)

func newMemStore() *memStore {
	return &memStore{sortedMap{values: map[string][]byte{}}, sortedMap{values: map[string][]byte{}}}
}

func (m *memStore) update(fn func(kv.Tx) error) error { return fn(&m.sortedMap) }
func (m *memStore) flush()                            { m.durable = m.sortedMap.clone() }
func (m *memStore) crashClone(*rand.Rand) store       { return &memStore{m.durable.clone(), m.durable} }
func (m *memStore) snapshot() store                   { return m.crashClone(nil) }
func (m *memStore) close()                            {}

// sortedMap is an ordered in-memory map that implements kv.Tx.
type sortedMap struct {
	keys   []string
	values map[string][]byte
}

var _ kv.Tx = (*sortedMap)(nil)

func (m *sortedMap) clone() sortedMap { return sortedMap{slices.Clone(m.keys), maps.Clone(m.values)} }

// Get implements kv.Reader.
func (m *sortedMap) Get(key []byte) ([]byte, error) { return bytes.Clone(m.values[string(key)]), nil }

func (m *sortedMap) search(key []byte) int {
	i, _ := slices.BinarySearch(m.keys, string(key))
	return i
}

// Scan implements kv.Reader.
func (m *sortedMap) Scan(lower, upper []byte, _ *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for _, k := range m.keys[m.search(lower):] {
			if k >= string(upper) || !yield([]byte(k), m.values[k]) {
				return
			}
		}
	}
}

// Last implements kv.Reader.
func (m *sortedMap) Last(lower, upper []byte) ([]byte, []byte, error) {
	if i := m.search(upper); i > 0 && m.keys[i-1] >= string(lower) {
		return []byte(m.keys[i-1]), bytes.Clone(m.values[m.keys[i-1]]), nil
	}
	return nil, nil, nil
}

// Set implements kv.Tx.
func (m *sortedMap) Set(key, value []byte) error {
	if value == nil {
		value = []byte{}
	}
	if _, exists := m.values[string(key)]; !exists {
		m.keys = slices.Insert(m.keys, m.search(key), string(key))
	}
	m.values[string(key)] = bytes.Clone(value)
	return nil
}

// Delete implements kv.Tx.
func (m *sortedMap) Delete(key []byte) error {
	if _, exists := m.values[string(key)]; exists {
		i := m.search(key)
		m.keys = slices.Delete(m.keys, i, i+1)
		delete(m.values, string(key))
	}
	return nil
}

// pebbleStore is a store that uses pebble, as a real node does, on a file system that loses unsynced data in a
// crash. It is about a hundred times slower than memStore.
type pebbleStore struct {
	*kv.Store
	fs *crashfs.FS
}

var _ store = (*pebbleStore)(nil)

func newPebbleStore() *pebbleStore { return openPebbleStore(crashfs.New(), stateDir) }

const stateDir = "state"

func openPebbleStore(fs *crashfs.FS, dir string) *pebbleStore {
	db, err := kv.Open(dir, kv.Options{FS: fs, CacheBytes: 1 << 20, MemTableBytes: 256 << 10, Logger: panicLogger{}})
	must(err)
	return &pebbleStore{Store: db, fs: fs}
}

func (s *pebbleStore) update(fn func(kv.Tx) error) error {
	tx := s.Begin()
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func (s *pebbleStore) flush() { must(s.Flush()) }

// crashClone implements store. The result may include changes after the last flush, because pebble also flushes on
// its own.
func (s *pebbleStore) crashClone(rng *rand.Rand) store {
	return openPebbleStore(s.fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}), stateDir)
}

func (s *pebbleStore) snapshot() store {
	s.flush()
	dir := "copy"
	for _, err := s.fs.Stat(dir); err == nil; _, err = s.fs.Stat(dir) {
		dir += "x"
	}
	must(s.Checkpoint(dir))
	fs := crashfs.New()
	copyDir(s.fs, fs, dir)
	return openPebbleStore(fs, stateDir)
}

func copyDir(from, to *crashfs.FS, dir string) {
	must(to.MkdirAll(stateDir, 0o700))
	names, err := from.List(dir)
	must(err)
	for _, name := range names {
		must(vfs.CopyAcrossFS(from, from.PathJoin(dir, name), to, to.PathJoin(stateDir, name)))
	}
}

func (s *pebbleStore) close() { must(s.Store.Close()) }

// panicLogger is a pebble.Logger that panics on any error.
type panicLogger struct{}

func (panicLogger) Infof(string, ...any)      {}
func (panicLogger) Errorf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }
func (panicLogger) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }
func hasPrefix(key []byte, p string) bool     { return strings.HasPrefix(string(key), p) }

// must panics on an error from an operation that cannot fail in memory.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
