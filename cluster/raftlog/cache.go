package raftlog

import (
	"sync"

	"github.com/hashicorp/raft"
)

// entryCache keeps the entries that were written last: raft reads each again for every
// follower and, where this node follows, to apply it. An entry that is read from the
// files is copied twice. Of what is kept the data is shared with chunks.
type entryCache struct {
	mu      sync.Mutex // guards what follows
	entries []raft.Log // side by side in the log
	bytes   int
}

// Bounds of what recent keeps; the last entry always.
const (
	maxCacheBytes   = 4 << 20 // bytes
	maxCacheEntries = 1024
)

// add keeps entries that are durable, and are not changed any more.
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

// evict forgets the first entries; mu is held.
func (c *entryCache) evict(n int) {
	for i := range n {
		c.bytes -= len(c.entries[i].Data)
		c.entries[i] = raft.Log{} // the rest of the array may live long
	}
	if c.entries = c.entries[n:]; len(c.entries) == 0 {
		c.entries = nil
	}
}

// reset is called before entries are cut off.
func (c *entryCache) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evict(len(c.entries))
}

// get gives an entry that is kept.
func (c *entryCache) get(index uint64, dst *raft.Log) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.entries) == 0 || index < c.entries[0].Index || index-c.entries[0].Index >= uint64(len(c.entries)) {
		return false
	}
	*dst = c.entries[index-c.entries[0].Index]
	return true
}
