package kv

import (
	"bytes"
	"maps"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// Limits of a sparseIndex.
const (
	maxSparseKeys   = 4096 // keys per prefix
	maxPrefixes     = 512
	maxPrefixBytes  = 6
	readsBeforeLoad = 256 // a prefix that is read less often is not worth a scan
)

// sparseIndex holds the keys of each prefix that has few records. A prefix ends with the first slash of a key.
//
// Each message and each delivery checks for records that few accounts have, such as a suspension, a POP3 lease or a
// move. The index answers that there is none without a search of every memtable and level. Unlike a Bloom filter, it
// also does so for a range.
//
// A key is added before it is committed and is never removed, so the index cannot hide a record. A prefix that
// exceeds maxSparseKeys is no longer indexed until the store is reopened.
type sparseIndex struct {
	live     *liveView
	mu       sync.Mutex                         // serializes changes to prefixes
	prefixes atomic.Pointer[map[string]*keySet] // the map is replaced, never modified
}

func newSparseIndex(live *liveView) *sparseIndex {
	x := &sparseIndex{live: live}
	x.prefixes.Store(&map[string]*keySet{})
	return x
}

// keySet holds the keys of one prefix.
type keySet struct {
	Range
	abandoned atomic.Bool   // there are too many keys, or they cannot be read
	reads     atomic.Uint64 // reads that found the set incomplete

	mu       sync.RWMutex // guards the fields below
	keys     []string     // sorted
	loaded   bool         // the stored keys have been added
	loadedAt uint64       // liveView.seq before that; a replacement makes the set incomplete again
}

// setOf returns the set for the prefix of key, or nil if that is not indexed.
func (x *sparseIndex) setOf(key []byte) *keySet {
	prefix := key[:bytes.IndexByte(key[:min(len(key), maxPrefixBytes)], '/')+1]
	set := (*x.prefixes.Load())[string(prefix)]
	if set == nil && len(prefix) > 0 {
		set = x.addPrefix(string(prefix))
	}
	if set == nil || set.abandoned.Load() {
		return nil
	}
	return set
}

func (x *sparseIndex) addPrefix(prefix string) *keySet {
	x.mu.Lock()
	defer x.mu.Unlock()
	sets := *x.prefixes.Load()
	if sets[prefix] == nil && len(sets) < maxPrefixes {
		sets = maps.Clone(sets)
		sets[prefix] = &keySet{Range: Prefix(prefix)}
		x.prefixes.Store(&sets)
	}
	return sets[prefix]
}

// add must be called for each key before it is written to a batch.
func (x *sparseIndex) add(key []byte) {
	if set := x.setOf(key); set != nil {
		set.add(key)
	}
}

// excludes reports whether it is certain that neither the store nor an open batch has a record with this key.
func (x *sparseIndex) excludes(key []byte) bool {
	set := x.setOf(key)
	if set == nil {
		return false
	}
	next, complete := set.seek(x.live, key)
	return complete && next != string(key)
}

// excludesRange is like excludes for all keys in a range.
func (x *sparseIndex) excludesRange(r Range) bool {
	set := x.setOf(r.From)
	if set == nil || r.To == nil || !set.Covers(r) {
		return false
	}
	next, complete := set.seek(x.live, r.From)
	return complete && (next == "" || next >= string(r.To))
}

// search returns the position of the first key that is not below key. The caller holds s.mu.
func (s *keySet) search(key []byte) int {
	return sort.Search(len(s.keys), func(i int) bool { return s.keys[i] >= string(key) })
}

func (s *keySet) add(key []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch i := s.search(key); {
	case i < len(s.keys) && s.keys[i] == string(key):
	case len(s.keys) == maxSparseKeys:
		s.abandoned.Store(true)
		s.keys = nil
	default:
		s.keys = slices.Insert(s.keys, i, string(key))
	}
}

// seek returns the first key that is not below key, or "" if there is none. The result is valid only if complete is true.
func (s *keySet) seek(live *liveView, key []byte) (next string, complete bool) {
	s.mu.RLock()
	complete = s.loaded && s.loadedAt == live.seq.Load() && !s.abandoned.Load()
	if i := s.search(key); i < len(s.keys) {
		next = s.keys[i]
	}
	s.mu.RUnlock()
	if !complete && s.reads.Add(1) == readsBeforeLoad {
		s.load(live)
		s.reads.Store(0)
	}
	return next, complete
}

// load adds the stored keys. It ignores a read error, because a read of the damaged records returns it.
func (s *keySet) load(live *liveView) {
	seq := live.seq.Load()
	it, err := live.NewIter(&pebble.IterOptions{LowerBound: s.From, UpperBound: s.To})
	if err == nil {
		for ok := it.First(); ok && !s.abandoned.Load(); ok = it.Next() {
			s.add(it.Key())
		}
		err = it.Close()
	}
	if err != nil {
		s.abandoned.Store(true)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.loaded, s.loadedAt = true, seq
}
