package objcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
)

const (
	maxRequests         = 64   // in progress
	maxPrefetchRequests = 56   // prefetching starts no request while this many are in progress
	maxQueuedPrefetches = 2048 // requests
	maxRequestBlocks    = 128
	maxGapBlocks        = 4 // unwanted blocks that are read to save a request

	// stallTimeout is how long a request may take for each block, including the retries of the store's client.
	stallTimeout = 10 * time.Second
)

var errStalled = fmt.Errorf("no data from the store for %s", stallTimeout)

// request reads consecutive blocks of a pack.
type request struct {
	blocks  []*block // the unfinished blocks
	urgent  bool     // a reader is waiting
	started bool     // or failed while it was queued
}

// requestQueue holds the requests that have not started, oldest first. A prefetch that a reader needs is in both lists.
type requestQueue struct {
	urgent, prefetch []*request
	running          int
}

// next removes and returns the request to start now, or nil if there is none.
func (q *requestQueue) next() *request {
	for {
		var r *request
		switch {
		case len(q.urgent) > 0 && q.running < maxRequests:
			r, q.urgent[0], q.urgent = q.urgent[0], nil, q.urgent[1:]
		case len(q.prefetch) > 0 && q.running < maxPrefetchRequests:
			r, q.prefetch[0], q.prefetch = q.prefetch[0], nil, q.prefetch[1:]
		default:
			return nil
		}
		if !r.started {
			return r
		}
	}
}

// refusal returns why no request may be made now, or nil. c.mu must be held.
func (c *Cache) refusal() error {
	if c.ctx.Err() != nil {
		return errClosed
	}
	return c.breaker.cause
}

func (c *Cache) mayPrefetch() bool {
	return c.refusal() == nil && len(c.requests.prefetch) < maxQueuedPrefetches
}

// demand returns the blocks of spans for a reader that will wait for them. If ctx has ended, it fails instead of
// making a request. c.mu must be held.
func (c *Cache) demand(ctx context.Context, spans []span) ([]*block, error) {
	refusal := cmp.Or(c.refusal(), ctx.Err()) // decided once, because each created block must be requested
	var blocks, created []*block
	for _, s := range spans {
		for i := s.first; i <= s.last; i++ {
			key := blockKey{s.pack, i}
			b := c.blocks.get(key)
			if b == nil {
				if refusal != nil {
					c.breaker.failed = key
					return nil, refusal
				}
				b = c.blocks.add(key, false)
				created = append(created, b)
			}
			if r := b.request; r != nil && !r.urgent && !r.started {
				r.urgent, c.requests.urgent = true, append(c.requests.urgent, r)
			}
			c.blocks.touch(b)
			blocks = append(blocks, b)
		}
	}
	c.request(created, true)
	return blocks, nil
}

// request requests new blocks, with one request for each run of neighbors. Packs are requested in the order of their
// first block in the list. c.mu must be held.
func (c *Cache) request(created []*block, urgent bool) {
	rank := map[pack.ID]int{}
	for _, b := range created {
		if rank[b.pack] == 0 {
			rank[b.pack] = len(rank) + 1
		}
	}
	slices.SortFunc(created, func(a, b *block) int { return cmp.Or(rank[a.pack]-rank[b.pack], a.index-b.index) })
	queue := &c.requests.prefetch
	if urgent {
		queue = &c.requests.urgent
	}
	var r *request
	for _, b := range created {
		if r == nil || !c.extend(r, b.blockKey) {
			r = &request{urgent: urgent}
			*queue = append(*queue, r)
		}
		b.request, r.blocks = r, append(r.blocks, b)
	}
	c.blocks.trim(c.size())
	c.deps.Metrics.cached.Set(float64(c.blocks.bytes()))
	c.startRequests()
}

// extend adds the blocks between the end of r and next to r, and reports whether next can follow them.
func (c *Cache) extend(r *request, next blockKey) bool {
	last := r.blocks[len(r.blocks)-1]
	gap := next.index - last.index - 1
	if next.pack != last.pack || gap > maxGapBlocks || len(r.blocks)+gap >= maxRequestBlocks {
		return false
	}
	for i := range gap {
		if c.blocks.get(blockKey{last.pack, last.index + 1 + i}) != nil {
			return false
		}
	}
	for i := range gap {
		b := c.blocks.add(blockKey{last.pack, last.index + 1 + i}, false)
		b.request, r.blocks = r, append(r.blocks, b)
	}
	return true
}

// startRequests starts queued requests up to the limits. c.mu must be held.
func (c *Cache) startRequests() {
	for r := c.requests.next(); r != nil; r = c.requests.next() {
		r.started = true
		c.requests.running++
		c.wg.Go(func() { c.run(r) })
	}
}

// failQueued fails the requests that have not started. c.mu must be held.
func (c *Cache) failQueued(err error) {
	for _, r := range slices.Concat(c.requests.urgent, c.requests.prefetch) {
		if !r.started {
			r.started = true
			c.fail(r, err)
		}
	}
	c.requests.urgent, c.requests.prefetch = nil, nil
}

// fail ends the remaining blocks of r with an error. Only the absence of the object is cached. c.mu must be held.
func (c *Cache) fail(r *request, err error) {
	for len(r.blocks) > 0 {
		if !errors.Is(err, objstore.ErrNotFound) {
			c.blocks.remove(r.blocks[0])
		}
		c.finishBlock(r, nil, err)
	}
}

// finishBlock ends the first remaining block of r. c.mu must be held.
func (c *Cache) finishBlock(r *request, data []byte, err error) {
	b := r.blocks[0]
	b.data, b.err, b.loaded, b.request, r.blocks = data, err, time.Now(), nil, r.blocks[1:]
	close(b.done)
	if b.list == nil { // evicted meanwhile
		c.blocks.remove(b)
	}
}

func (c *Cache) run(r *request) {
	first, start := r.blocks[0].blockKey, time.Now()
	err := c.download(first, len(r.blocks), func(data []byte) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.finishBlock(r, data, nil)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail(r, err)
	c.requests.running--
	c.recordResult(first, start, err)
	c.startRequests()
}

// download reads count blocks with one request, and passes each to deliver as it arrives.
func (c *Cache) download(first blockKey, count int, deliver func([]byte)) (err error) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	watchdog := time.AfterFunc(stallTimeout, cancel)
	defer watchdog.Stop()
	defer func(start time.Time) {
		switch {
		case err != nil && c.ctx.Err() != nil:
			err = errClosed
			return
		case errors.Is(err, context.Canceled):
			if cause, ok := errors.AsType[*objstore.Error](err); ok {
				err = fmt.Errorf("%w: %v", errStalled, cause)
			} else {
				err = errStalled
			}
		}
		c.deps.Metrics.countRequest(err, time.Since(start))
	}(time.Now())
	store, err := c.deps.Store()
	if err != nil {
		return err
	}
	r, err := store.Get(ctx, first.pack.Object(), int64(first.index)*blockSize, int64(count)*blockSize)
	if err != nil {
		return err
	}
	defer r.Close()
	for range count {
		data := make([]byte, blockSize)
		n, err := io.ReadFull(r, data)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF { // the object may end in any block
			return err
		}
		watchdog.Reset(stallTimeout)
		c.deps.Metrics.bytes.Add(float64(n))
		deliver(data[:n])
	}
	return nil
}
