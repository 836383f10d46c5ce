package objcache

import (
	"context"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/spool/body"
)

const (
	callShare        = 4         // one call of Load or Prefetch fills at most one part in this many of the cache
	maxPrefetchCount = 4096      // bodies that one call of Prefetch looks up
	minStreak        = 128 << 10 // bytes read in order before read-ahead starts
	maxReadAhead     = 2 << 20
)

// IsRemote reports whether any chunk of a body is in the object store.
func (c *Cache) IsRemote(id body.ID) bool {
	state := c.deps.State()
	if !hasStore(state) {
		return false
	}
	for range state.RemoteChunksOf(id, new(error)) { // reading the body reports an error
		return true
	}
	return false
}

// hasStore reports whether chunks may be remote. It is cheaper than looking for them.
func hasStore(state body.Reader) bool {
	store, err := state.ObjectStore()
	return err != nil || store.Mode != body.StoreOff
}

// Load waits until the remote chunks of a body are cached, so that reading it will probably not block. Of a body that
// is too large for the cache, it loads the beginning. If ctx ends first, the requests continue; if it has already
// ended, none are made. A missing or corrupt object is reported only when the body is read.
func (c *Cache) Load(ctx context.Context, id body.ID) error {
	spans := c.locate([]body.ID{id})
	if len(spans) == 0 {
		return nil
	}
	c.mu.Lock()
	blocks, err := c.demand(ctx, spans)
	c.mu.Unlock()
	for i, b := range blocks {
		blocks[i] = nil // an evicted block must not stay in memory until the last one arrives
		if err := b.wait(ctx); err != nil && !isDamage(err) {
			return err
		}
	}
	return err
}

// IsLoaded reports whether the remote chunks that Load would wait for are cached. If so, it marks them as used.
func (c *Cache) IsLoaded(id body.ID) bool {
	spans := c.locate([]body.ID{id})
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range spans {
		for i := s.first; i <= s.last; i++ {
			if b := c.blocks.get(blockKey{s.pack, i}); b == nil || b.request != nil || b.err != nil {
				return false
			}
		}
	}
	_, err := c.demand(context.Background(), spans)
	return err == nil
}

// Prefetch implements body.Remote. It ignores what exceeds a quarter of the cache, and does nothing while half of the
// cache holds prefetched data that has not been read.
func (c *Cache) Prefetch(bodies []body.ID) {
	if !hasStore(c.deps.State()) {
		return
	}
	spans := c.locate(bodies[:min(len(bodies), maxPrefetchCount)])
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mayPrefetch() {
		return
	}
	var created []*block
	room := c.blocks.prefetchRoom(c.size())
	for _, s := range spans {
		for i := s.first; i <= s.last && len(created) < room; i++ {
			if key := (blockKey{s.pack, i}); c.blocks.get(key) == nil {
				created = append(created, c.blocks.add(key, true))
			}
		}
	}
	c.request(created, false)
}

// locate returns the spans of the remote chunks of bodies, up to the limit of one call.
func (c *Cache) locate(bodies []body.ID) (spans []span) {
	state := c.deps.State()
	var p *body.Pack
	budget := c.size() / callShare
	for _, id := range bodies {
		for chunk := range state.RemoteChunksOf(id, new(error)) { // reading the body reports all errors
			if p == nil || p.Number != chunk.Pack {
				p, _ = state.Pack(chunk.Pack)
			}
			if budget -= int64(chunk.Size); budget < 0 {
				return spans
			}
			if p != nil && (pack.Location{Offset: chunk.Offset, Size: chunk.Size}).Valid() {
				spans = append(spans, spanOf(p, chunk))
			}
		}
	}
	return spans
}

// readAhead requests the blocks that follow a chunk if its pack is being read in order. The amount grows with the
// number of bytes read so far. c.mu must be held.
func (c *Cache) readAhead(p *body.Pack, chunk body.RemoteChunk, blocks []*block) {
	first, last := blocks[0], blocks[len(blocks)-1]
	if last.streak > 0 { // not the first read of this block
		return
	}
	streak := first.streak
	if before := c.blocks.get(blockKey{p.ID, first.index - 1}); before != nil {
		streak = max(streak, before.streak)
	}
	last.streak = streak + max(int64(chunk.Size), blockSize)
	if streak < minStreak || last.prefetched || !c.mayPrefetch() { // a reader that prefetches knows better what it needs
		return
	}
	count := int(min(2*streak, maxReadAhead, c.size()/callShare) / blockSize)
	if c.blocks.get(blockKey{p.ID, last.index + count/2}) != nil {
		return // wait until a large request is worthwhile
	}
	var created []*block
	for i := last.index + 1; i <= last.index+count && int64(i)*blockSize < p.Size; i++ {
		if key := (blockKey{p.ID, i}); c.blocks.get(key) == nil {
			created = append(created, c.blocks.add(key, false))
		}
	}
	c.request(created, false)
}
