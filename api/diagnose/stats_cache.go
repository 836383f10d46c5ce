package diagnose

import (
	"context"
	"sync"
	"time"

	"bsmtpd/mail"
)

// Figures that cost a look at every row are kept ready while somebody looks.
const (
	maxCacheAge      = 10 * time.Second // none is older
	cacheIdleTimeout = time.Minute      // nobody has asked for so long: nobody looks any more
)

// statsCache counts something again and again while somebody asks for it, so that nobody waits but the
// first. What it knows is dropped when nobody does: of 100,000 queues it takes some 30 MB.
type statsCache[T any] struct {
	compute func(stop <-chan struct{}) (T, error) // ends early when stop is closed

	stop chan struct{}
	wg   sync.WaitGroup

	mu      sync.Mutex // guards the rest
	closed  bool
	running bool
	lastGet time.Time
	ready   chan struct{} // closed when there is something
	value   T
	err     error
}

func newStatsCache[T any](compute func(stop <-chan struct{}) (T, error)) *statsCache[T] {
	return &statsCache[T]{compute: compute, stop: make(chan struct{})}
}

// get gives what was counted last.
func (c *statsCache[T]) get(ctx context.Context) (T, error) {
	c.mu.Lock()
	c.lastGet = time.Now()
	if !c.running && !c.closed {
		c.running, c.ready = true, make(chan struct{})
		c.wg.Go(c.run)
	}
	ready := c.ready
	c.mu.Unlock()
	var zero T
	if ready == nil {
		return zero, mail.Fail(mail.Unavailable, "the server is shutting down")
	}
	select {
	case <-ready:
	case <-ctx.Done():
		return zero, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value, c.err
}

func (c *statsCache[T]) run() {
	for {
		start := time.Now()
		v, err := c.compute(c.stop)
		elapsed := time.Since(start)
		c.mu.Lock()
		c.value, c.err = v, err
		select {
		case <-c.ready:
		default:
			close(c.ready)
		}
		c.mu.Unlock()
		// The next one is there before this is too old, unless counting takes more than 4 s.
		select {
		case <-c.stop:
			return
		case <-time.After(max(maxCacheAge-time.Second-2*elapsed, elapsed/2)):
		}
		c.mu.Lock()
		if time.Since(c.lastGet) > cacheIdleTimeout {
			var zero T
			c.value, c.running = zero, false
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
	}
}

// close returns when nothing is read any more.
func (c *statsCache[T]) close() {
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		close(c.stop)
	}
	c.mu.Unlock()
	c.wg.Wait()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
