package limit

import "sync"

// Counter counts concurrent work, in total and per key. It is safe for concurrent use, and the zero value is ready.
type Counter[K comparable] struct {
	mu    sync.Mutex // guards the fields below
	total int
	byKey map[K]int
}

// Acquire counts one more for key if allow accepts the current counts, and returns nil otherwise. The caller must call
// release when the work ends, and may call it more than once.
func (c *Counter[K]) Acquire(key K, allow func(total, ofKey int) bool) (release func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !allow(c.total, c.byKey[key]) {
		return nil
	}
	if c.byKey == nil {
		c.byKey = map[K]int{}
	}
	c.total++
	c.byKey[key]++
	return sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.total--
		c.byKey[key]--
		if c.byKey[key] == 0 {
			delete(c.byKey, key)
		}
	})
}
