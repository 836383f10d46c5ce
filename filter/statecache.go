package filter

import "sync"

// stateCache caches values that are derived from the state store, until Deps.Version changes.
type stateCache[K comparable, V any] struct {
	limit int // the cache is cleared when it has this many entries

	mu      sync.RWMutex // guards the fields below; never held while reading the state store
	version uint64       // the Deps.Version of the entries
	entries map[K]V
}

// get returns the value for key, and calls load if it is not cached. version is the current Deps.Version, so the
// loaded value is at least that new. Errors are not cached.
func (c *stateCache[K, V]) get(version uint64, key K, load func(K) (V, error)) (V, error) {
	c.mu.RLock()
	v, ok := c.entries[key]
	ok = ok && c.version == version
	c.mu.RUnlock()
	if ok {
		return v, nil
	}
	v, err := load(key)
	if err != nil {
		return v, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if version < c.version {
		return v, nil
	}
	if version > c.version || c.entries == nil || len(c.entries) >= c.limit {
		c.version, c.entries = version, map[K]V{}
	}
	c.entries[key] = v
	return v, nil
}
