package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

// entryCache caches the most recently written entries. Raft rereads each entry once per follower, and a follower
// rereads it to apply it. Reading an entry from a segment would copy it twice. Cached entries share their data with
// the body store's chunks.
type entryCache struct {
	mu      sync.Mutex // guards the fields below
	entries []raft.Log // consecutive entries
	bytes   int
}

// Limits of entryCache. The newest entry is always kept, whatever its size.
const (
	maxCacheBytes   = 4 << 20
	maxCacheEntries = 1024
)

// add caches entries that are durable. The caller must not modify them afterward.
func (c *entryCache) add(logs []*raft.Log) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range logs {
		if n := len(c.entries); n > 0 && c.entries[n-1].Index+1 != l.Index {
			c.evict(n)
		}
		c.entries = append(c.entries, *l)
		c.bytes += len(l.Data)
	}
	n := 0
	for remaining := c.bytes; n < len(c.entries)-1 && (remaining > maxCacheBytes || len(c.entries)-n > maxCacheEntries); n++ {
		remaining -= len(c.entries[n].Data)
	}
	c.evict(n)
}

// evict drops the n oldest entries. The caller holds c.mu.
func (c *entryCache) evict(n int) {
	for i := range n {
		c.bytes -= len(c.entries[i].Data)
		c.entries[i] = raft.Log{} // release the data; the backing array may be long-lived
	}
	if c.entries = c.entries[n:]; len(c.entries) == 0 {
		c.entries = nil
	}
}

// reset empties the cache. It is called before the log is truncated.
func (c *entryCache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evict(len(c.entries))
}

// get copies a cached entry to dst and reports whether it was found.
func (c *entryCache) get(index uint64, dst *raft.Log) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.entries) == 0 || index < c.entries[0].Index || index-c.entries[0].Index >= uint64(len(c.entries)) {
		return false
	}
	*dst = c.entries[index-c.entries[0].Index]
	return true
}
