// Package objcache reads remote chunks from the object store, for a running node. [Cache] implements body.Remote.
//
// The cache holds aligned blocks of packs in memory, still compressed and encrypted (blocks.go). A block exists from
// the moment it is requested, so concurrent readers share the request. Requests for which a reader waits go before
// prefetching (requests.go). While the store fails, reads fail immediately and a probe tests it (breaker.go).
package objcache

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/spool/body"
)

// Sizes of the cache, in bytes.
const (
	DefaultSize = 32 << 20
	MinSize     = 4 << 20
)

const (
	waitTimeout    = 30 * time.Second // for one block, including the time that its request is queued
	clusterTimeout = 5 * time.Second  // for catching up, or for recording damage
	readAttempts   = 3                // bad replies after which an object counts as damaged
	recheckAfter   = 2 * time.Second  // how long the reply for a missing or damaged object is reused
)

var (
	errClosed = fmt.Errorf("the node is shutting down: %w", context.Canceled)
	errBusy   = fmt.Errorf("the store did not deliver the data within %s", waitTimeout)
	errMoved  = errors.New("the data has moved to another object")
)

// Deps are the dependencies of a Cache.
type Deps struct {
	Store    func() (objstore.Store, error) // called for each request; nil if the node has no store
	Size     func() int64                   // bytes; nil for DefaultSize
	State    func() body.Reader
	CatchUp  func(context.Context) error // waits until State has all committed changes
	Proposer command.Proposer            // commits body.MarkPackDamaged
	Log      *slog.Logger
	Metrics  *Metrics
}

// Cache reads remote chunks. It is safe for concurrent use.
type Cache struct {
	deps     Deps
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	decoders sync.Pool // of *decoder

	mu       sync.Mutex // guards the fields below; never held during I/O
	blocks   blockSet
	requests requestQueue
	breaker  breaker
}

var _ body.Remote = (*Cache)(nil)

// New returns an empty Cache. The caller must call Close.
func New(d Deps) *Cache {
	if d.Store == nil {
		d.Store = func() (objstore.Store, error) { return nil, body.ErrNoRemote }
	}
	if d.Size == nil {
		d.Size = func() int64 { return DefaultSize }
	}
	c := &Cache{deps: d, blocks: blockSet{byKey: map[blockKey]*block{}}}
	c.decoders.New = func() any { return new(decoder) }
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// Close cancels all requests. Afterward, reads of uncached chunks fail with an error that wraps context.Canceled. It may
// be called more than once.
func (c *Cache) Close() {
	c.mu.Lock()
	c.cancel()
	c.failQueued(errClosed)
	c.mu.Unlock()
	c.wg.Wait()
}

func (c *Cache) size() int64 { return max(c.deps.Size(), MinSize) }

// Chunk implements body.Remote. The error wraps body.ErrObjectDamaged if the object is missing or corrupt.
func (c *Cache) Chunk(chunk body.RemoteChunk) ([]byte, error) {
	data, err := c.readChunk(chunk)
	c.deps.Metrics.countRead(err)
	return data, err
}

func (c *Cache) readChunk(chunk body.RemoteChunk) ([]byte, error) {
	p, err := c.deps.State().Pack(chunk.Pack)
	if p == nil {
		return nil, errors.Join(err, errMoved)
	}
	for attempt := 1; ; attempt++ {
		blocks, err := c.acquire(p, chunk)
		if err != nil {
			return nil, err
		}
		data, err := c.decode(p, chunk, blocks)
		switch {
		case !isDamage(err):
			return data, err
		case isReported(p) && time.Since(blocks[0].loaded) < recheckAfter:
			return nil, fmt.Errorf("%w: %w", body.ErrObjectDamaged, err)
		}
		c.discard(blocks)
		if attempt == readAttempts {
			return nil, c.confirmDamage(p, chunk, err)
		}
	}
}

// isReported reports whether a pack's damage raises a warning. Accepted damage does not, but its mail can be requeued.
func isReported(p *body.Pack) bool { return p.Damage != "" && p.Damage != objscan.DamageAccepted }

func isDamage(err error) bool {
	return errors.Is(err, pack.ErrCorrupt) || errors.Is(err, objstore.ErrNotFound)
}

// acquire returns the blocks of a chunk, and requests the uncached ones.
func (c *Cache) acquire(p *body.Pack, chunk body.RemoteChunk) ([]*block, error) {
	if !(pack.Location{Offset: chunk.Offset, Size: chunk.Size}).Valid() {
		return nil, fmt.Errorf("%w: the recorded location in %s is invalid", body.ErrObjectDamaged, pack.ID(p.ID).Object())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	blocks, err := c.demand(context.Background(), []span{spanOf(p, chunk)})
	if err == nil {
		c.readAhead(p, chunk, blocks)
	}
	return blocks, err
}

// decoder is a pack.Decoder with a reusable buffer for the record.
type decoder struct {
	pack.Decoder
	record []byte
}

// decode waits for the blocks of a chunk and returns its verified data.
func (c *Cache) decode(p *body.Pack, chunk body.RemoteChunk, blocks []*block) ([]byte, error) {
	for _, b := range blocks {
		if err := b.wait(context.Background()); err != nil {
			return nil, err
		}
	}
	d := c.decoders.Get().(*decoder)
	defer c.decoders.Put(d)
	d.record = slices.Grow(d.record[:0], int(chunk.Size))
	skip := int(chunk.Offset % blockSize)
	for _, b := range blocks {
		part := b.data[min(skip, len(b.data)):]
		d.record, skip = append(d.record, part[:min(len(part), int(chunk.Size)-len(d.record))]...), 0
	}
	data, err := d.Decode(p.ID, p.Key, chunk.Name(), chunk.Offset, d.record)
	if err == nil && !chunk.Matches(data) {
		err = fmt.Errorf("%w: the chunk differs from the uploaded chunk", pack.ErrCorrupt)
	}
	if err != nil {
		return nil, fmt.Errorf("%s at offset %d: %w", pack.ID(p.ID).Object(), chunk.Offset, err)
	}
	return data, nil
}

// discard removes blocks from the cache, so that the next read requests them again.
func (c *Cache) discard(blocks []*block) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range blocks {
		c.blocks.remove(b)
	}
}

// confirmDamage records that an object is damaged and returns the error for the reader. A node that is behind may look
// for a chunk in an object that was rewritten and deleted, so confirmDamage first catches up.
func (c *Cache) confirmDamage(p *body.Pack, chunk body.RemoteChunk, cause error) error {
	ctx, cancel := context.WithTimeout(c.ctx, clusterTimeout)
	defer cancel()
	if err := c.deps.CatchUp(ctx); err != nil {
		return fmt.Errorf("%w; this node cannot confirm that its state is current: %v", cause, err)
	}
	if current, err := c.deps.State().RemoteChunk(chunk.ChunkID); current == nil || *current != chunk {
		return errors.Join(err, errMoved)
	}
	if !isReported(p) {
		c.deps.Log.Error("an object in the store is missing or corrupt; its messages are kept but cannot be read",
			"object", pack.ID(p.ID).Object(), "body", chunk.Body.String(), "error", cause, "do", "run bsmtpd objects repair")
		mark := body.MarkPackDamaged{Pack: p.Number, Reason: objstore.Printable(cause.Error(), body.MaxDamageBytes)}
		if err := command.Do(ctx, c.deps.Proposer, mark); err != nil {
			c.deps.Log.Warn("cannot record the damaged object; the next read will retry", "object", pack.ID(p.ID).Object(), "error", err)
		}
	}
	return fmt.Errorf("%w: %w", body.ErrObjectDamaged, cause)
}
