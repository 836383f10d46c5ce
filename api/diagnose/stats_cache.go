package diagnose

import (
	"context"
	"sync"
	"time"

	"bsmtpd/mail"
)

// Statistics that need a full scan are cached and refreshed for as long as clients request them.
const (
	maxCacheAge      = 10 * time.Second // target maximum age of a cached value
	cacheIdleTimeout = time.Minute      // refreshing stops after this long without a request
)

// Values of statsCache.rest.
const (
	restAfterScan  = 3   // a scan uses at most a quarter of the time, which leaves the CPU to mail
	restAfterQuery = 0.5 // a query mostly waits for other nodes
)

// statsCache recomputes a value in the background while it is being requested, so that only the first request has
// to wait. An idle cache drops its value, which takes about 30 MB for 100,000 queues.
type statsCache[T any] struct {
	compute func(stop <-chan struct{}) (T, error) // returns early if stop is closed
	rest    float64                               // minimum pause after a computation, as a multiple of its duration

	stop chan struct{}
	wg   sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	closed  bool
	running bool
	lastGet time.Time
	ready   chan struct{} // closed once the first result is available
	isSet   bool          // value is a result, or was given to startWith
	value   T
	err     error
}

func newStatsCache[T any](compute func(stop <-chan struct{}) (T, error), rest float64) *statsCache[T] {
	return &statsCache[T]{compute: compute, rest: rest, stop: make(chan struct{})}
}

// peek returns the latest or interim value without waiting, and reports whether there is one. It keeps the refresh
// loop running, but does not start it.
func (c *statsCache[T]) peek() (value T, ok bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastGet = time.Now()
	return c.value, c.isSet, c.err
}

// startWith starts the refresh loop. Until its first result, peek returns interim.
func (c *statsCache[T]) startWith(interim T) {
	c.start()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isSet {
		c.value, c.isSet, c.err = interim, true, nil
	}
}

// start records a request, and starts the refresh loop if the cache is idle. It returns c.ready.
func (c *statsCache[T]) start() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastGet = time.Now()
	if !c.running && !c.closed {
		c.running, c.ready = true, make(chan struct{})
		c.wg.Go(c.run)
	}
	return c.ready
}

// get returns the latest value. If the cache is idle, it starts the refresh loop and waits for the first result.
func (c *statsCache[T]) get(ctx context.Context) (T, error) {
	ready := c.start()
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
		c.value, c.isSet, c.err = v, true, err
		select {
		case <-c.ready:
		default:
			close(c.ready)
		}
		c.mu.Unlock()
		// Schedule the next computation to finish before this value reaches maxCacheAge. That holds unless a
		// scan takes more than 2 seconds, or a query more than 4.
		select {
		case <-c.stop:
			return
		case <-time.After(max(maxCacheAge-time.Second-2*elapsed, time.Duration(c.rest*float64(elapsed)))):
		}
		c.mu.Lock()
		if time.Since(c.lastGet) > cacheIdleTimeout {
			var zero T
			c.value, c.isSet, c.running = zero, false, false
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
	}
}

// close stops the refresh loop and waits for it to exit.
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
