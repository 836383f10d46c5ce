package objcache

import (
	"container/list"
	"context"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/spool/body"
)

const (
	blockSize = 16 << 10

	// prefetchLifetime is how long a prefetched block is protected from eviction while it is not read.
	prefetchLifetime = 30 * time.Second
)

// blockKey identifies the bytes of a pack from index*blockSize.
type blockKey struct {
	pack  pack.ID
	index int
}

// span is the range of blocks that hold a chunk, including last.
type span struct {
	pack        pack.ID
	first, last int
}

func spanOf(p *body.Pack, c body.RemoteChunk) span {
	return span{p.ID, int(c.Offset / blockSize), int((c.Offset + c.Size - 1) / blockSize)}
}

// block is a part of a pack that is cached or requested.
type block struct {
	blockKey
	created    time.Time
	prefetched bool // requested by Prefetch

	done   chan struct{} // closed when the following fields are final
	data   []byte        // shorter than blockSize at the end of the object
	err    error
	loaded time.Time

	// Cache.mu guards the remaining fields.
	request *request      // nil once done is closed
	list    *list.List    // blockSet.recent or blockSet.unread; nil after eviction or removal
	element *list.Element // in list
	streak  int64         // bytes that were read in order up to this block; 0 if no chunk that ends here was read
}

// wait waits until the block's request has ended, and returns its error.
func (b *block) wait(ctx context.Context) error {
	select {
	case <-b.done:
		return b.err
	default:
	}
	timer := time.NewTimer(waitTimeout)
	defer timer.Stop()
	select {
	case <-b.done:
		return b.err
	case <-timer.C:
		return errBusy
	case <-ctx.Done():
		return ctx.Err()
	}
}

// blockSet holds the blocks of a Cache and decides which to evict. Prefetched blocks are kept apart until they are
// read. Otherwise many concurrent readers would evict each other's data before using it.
//
// An evicted block stays in byKey until its request ends, so that a reader that retries makes no second request.
type blockSet struct {
	byKey  map[blockKey]*block
	recent list.List // least recently used first
	unread list.List // oldest first
}

// get returns a block, or nil if it must be requested.
func (s *blockSet) get(key blockKey) *block {
	b := s.byKey[key]
	if b != nil && b.err != nil && time.Since(b.loaded) >= recheckAfter {
		s.remove(b)
		return nil
	}
	return b
}

// add creates a block, which the caller must request.
func (s *blockSet) add(key blockKey, prefetched bool) *block {
	b := &block{blockKey: key, created: time.Now(), prefetched: prefetched, done: make(chan struct{}), list: &s.recent}
	if prefetched {
		b.list = &s.unread
	}
	s.byKey[key], b.element = b, b.list.PushBack(b)
	return b
}

// touch marks a block as the most recently used.
func (s *blockSet) touch(b *block) {
	b.unlink()
	b.list, b.element = &s.recent, s.recent.PushBack(b)
}

func (b *block) unlink() {
	if b.list != nil {
		b.list.Remove(b.element)
		b.list, b.element = nil, nil
	}
}

// remove removes a block, unless that has already happened. Its readers can still use it.
func (s *blockSet) remove(b *block) {
	if b.unlink(); s.byKey[b.blockKey] == b {
		delete(s.byKey, b.blockKey)
	}
}

// bytes returns the size of the blocks that are not evicted.
func (s *blockSet) bytes() int64 { return int64(s.recent.Len()+s.unread.Len()) * blockSize }

// trim evicts blocks until the rest fit in size bytes.
func (s *blockSet) trim(size int64) {
	for s.bytes() > size {
		victim := s.recent.Front()
		if int64(s.unread.Len())*blockSize > size/2 { // the size was reduced
			victim = s.unread.Front()
		}
		if b := victim.Value.(*block); b.request != nil {
			b.unlink()
		} else {
			s.remove(b)
		}
	}
}

// prefetchRoom returns how many more blocks may be prefetched into a cache of size bytes.
func (s *blockSet) prefetchRoom(size int64) int {
	for e := s.unread.Front(); e != nil && time.Since(e.Value.(*block).created) >= prefetchLifetime; e = s.unread.Front() {
		s.touch(e.Value.(*block))
	}
	return int(size/2/blockSize) - s.unread.Len()
}
