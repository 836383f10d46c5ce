// Package lru provides a bounded in-memory cache that evicts the entries that were not used recently.
package lru

import (
	"iter"
	"sync"
	"time"
)

// Cache is a bounded map that is safe for concurrent use. It keeps two generations of entries. New and used entries
// go to the current one. When that is full it replaces the previous one, whose entries are evicted. A Cache therefore
// holds up to twice its limit, and a hit in the current generation needs only a read lock.
//
// Entries can also expire, or depend on a version of their source. Fill a Cache with only one of Put, PutFor and
// Load, and in the last case do not call Get.
type Cache[K comparable, V any] struct {
	limit  int            // of the total size of a generation
	sizeOf func(K, V) int // the size of an entry

	mu                sync.RWMutex     // guards the fields below; never held while a value is loaded
	current, previous generation[K, V] // a key is in at most one of them
	version           uint64           // of all entries; see Load
}

type generation[K comparable, V any] struct {
	entries map[K]entry[V]
	size    int       // total size of entries; maintained only while the generation is current
	expires time.Time // when the last entry expires
}

type entry[V any] struct {
	value   V
	expires time.Time // zero if the entry does not expire
}

// New returns a Cache with at most limit entries in each generation.
func New[K comparable, V any](limit int) *Cache[K, V] {
	return NewSized(limit, func(K, V) int { return 1 })
}

// NewSized returns a Cache in which the sizes of a generation's entries add up to at most limit. A larger entry gets
// a generation of its own. The size of an entry must not change.
func NewSized[K comparable, V any](limit int, sizeOf func(K, V) int) *Cache[K, V] {
	return &Cache[K, V]{limit: limit, sizeOf: sizeOf}
}

// Get returns the value for key, unless it is absent or has expired. The cache may keep key.
func (c *Cache[K, V]) Get(key K) (V, bool) { return c.get(0, key) }

// Put stores a value that does not expire.
func (c *Cache[K, V]) Put(key K, value V) { c.put(0, key, entry[V]{value: value}) }

// PutFor stores a value that expires after ttl.
func (c *Cache[K, V]) PutFor(key K, value V, ttl time.Duration) {
	c.put(0, key, entry[V]{value, time.Now().Add(ttl)})
}

// Load returns the value for key at a version of its source. On a miss it calls read, and caches the result if read
// returns keep and no error. Caching a value of a newer version drops all other entries.
//
// The version must increase after each change to the source. The caller gets it before read runs, so the value is at
// least that new, and a value that is newer is dropped with that version.
func (c *Cache[K, V]) Load(version uint64, key K, read func() (value V, keep bool, err error)) (V, error) {
	if value, ok := c.get(version, key); ok {
		return value, nil
	}
	value, keep, err := read()
	if keep && err == nil {
		c.put(version, key, entry[V]{value: value})
	}
	return value, err
}

// Delete removes the entry for key, if there is one.
func (c *Cache[K, V]) Delete(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(key)
}

// All iterates over the entries in random order, including expired ones. The loop body must not use the cache.
func (c *Cache[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		c.mu.RLock()
		defer c.mu.RUnlock()
		for _, entries := range [...]map[K]entry[V]{c.current.entries, c.previous.entries} {
			for key, e := range entries { //deterministic: callers sort the result
				if !yield(key, e.value) {
					return
				}
			}
		}
	}
}

func (c *Cache[K, V]) get(version uint64, key K) (value V, ok bool) {
	c.mu.RLock()
	e, ok := c.current.entries[key]
	isOld := !ok
	if isOld {
		e, ok = c.previous.entries[key]
	}
	ok = ok && c.version == version
	c.mu.RUnlock()
	if !ok || !e.expires.IsZero() && time.Until(e.expires) <= 0 {
		return value, false
	}
	if isOld {
		c.promote(key)
	}
	return e.value, true
}

// promote moves an entry to the current generation, unless it has been replaced or removed since it was read.
func (c *Cache[K, V]) promote(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.previous.entries[key]; ok {
		c.store(key, e)
	}
}

func (c *Cache[K, V]) put(version uint64, key K, e entry[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if version > c.version {
		c.current, c.previous, c.version = generation[K, V]{}, generation[K, V]{}, version
	}
	if version == c.version { // otherwise the source changed while the value was being read
		c.store(key, e)
	}
}

// store adds an entry to the current generation. It starts a new generation early if the previous one has expired,
// so that a quiet cache does not fill up with expired entries. c.mu must be held.
func (c *Cache[K, V]) store(key K, e entry[V]) {
	c.remove(key)
	size := c.sizeOf(key, e.value)
	if c.current.entries == nil || c.current.size+size > c.limit || !e.expires.IsZero() && time.Until(c.previous.expires) <= 0 {
		c.current, c.previous = generation[K, V]{entries: map[K]entry[V]{}}, c.current
	}
	c.current.entries[key] = e
	c.current.size += size
	if e.expires.After(c.current.expires) {
		c.current.expires = e.expires
	}
}

// remove removes an entry from either generation. c.mu must be held.
func (c *Cache[K, V]) remove(key K) {
	if e, ok := c.current.entries[key]; ok {
		c.current.size -= c.sizeOf(key, e.value)
		delete(c.current.entries, key)
	}
	delete(c.previous.entries, key)
}
