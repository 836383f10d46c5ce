package delivery

// genCache is a bounded map that evicts entries that were not used recently. It keeps two generations. When the
// current one is full, it replaces the previous one.
type genCache[K comparable, V any] struct {
	limit             int // maximum entries per generation
	current, previous map[K]V
}

func newGenCache[K comparable, V any](limit int) genCache[K, V] {
	return genCache[K, V]{limit: limit, current: map[K]V{}}
}

func (c *genCache[K, V]) get(k K) (v V, ok bool) {
	if v, ok = c.current[k]; ok {
		return v, true
	}
	if v, ok = c.previous[k]; ok {
		c.put(k, v)
	}
	return v, ok
}

func (c *genCache[K, V]) put(k K, v V) {
	if len(c.current) >= c.limit {
		c.current, c.previous = map[K]V{}, c.current
	}
	c.current[k] = v
}
