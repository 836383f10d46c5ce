package objcache

import (
	"errors"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

// probeInterval is the pause between the probes of a failing store.
const probeInterval = time.Second

// breaker is a circuit breaker. It opens when a request fails and no other request has succeeded since that one began.
// No requests are then made, except for probes, and the first success closes it.
type breaker struct {
	cause   error     // the latest failure while the breaker is open; nil while it is closed
	since   time.Time // when the failure that opened it began
	probing bool      // the probe goroutine is running

	failed, succeeded blockKey // the latest read of each kind
	succeededAt       time.Time

	lastError   error
	lastErrorAt time.Time
}

// Health describes a node's reads from the object store.
type Health struct {
	FailingSince time.Time // since when all reads fail; zero if the store works
	LastError    string    // of the latest failed request, even if the store has recovered; empty if there was none
	LastErrorAt  time.Time
	CachedBytes  int64
}

// Health returns the state of this node's reads. It makes no request, so it knows of an outage only after a read has
// failed. It learns of the recovery without one.
func (c *Cache) Health() Health {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := &c.breaker
	h := Health{LastErrorAt: b.lastErrorAt, CachedBytes: c.blocks.bytes()}
	if b.cause != nil {
		h.FailingSince = b.since
	}
	if b.lastError != nil {
		h.LastError = b.lastError.Error()
	}
	return h
}

// IsFailing reports whether reads of uncached data currently fail without a request.
func (c *Cache) IsFailing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refusal() != nil
}

// recordResult updates the breaker after a request that began at start. c.mu must be held.
func (c *Cache) recordResult(key blockKey, start time.Time, err error) {
	b := &c.breaker
	switch {
	case c.ctx.Err() != nil:
		return
	case err == nil || errors.Is(err, objstore.ErrNotFound):
		if b.cause != nil {
			c.deps.Log.Info("the object store can be read again", "after", time.Since(b.since).Round(time.Second))
		}
		b.succeeded, b.succeededAt = key, time.Now()
		c.setFailure(nil)
		return
	}
	b.lastError, b.lastErrorAt = err, time.Now()
	if b.cause == nil {
		if b.succeededAt.After(start) {
			return
		}
		b.since, b.failed = start, key
		c.deps.Log.Error("cannot read from the object store; older mail is deferred until it works again", "error", err)
	}
	c.setFailure(err)
	c.failQueued(err)
	if !b.probing {
		b.probing = true
		c.wg.Go(c.probe)
	}
}

func (c *Cache) setFailure(err error) {
	c.breaker.cause = err
	failing := 0.0
	if err != nil {
		failing = 1
	}
	c.deps.Metrics.failing.Set(failing)
}

// probe makes one request at a time until the breaker closes. It alternates between a block that was readable and one
// that is wanted, so that a single unreadable object does not keep the breaker open.
func (c *Cache) probe() {
	for n := 0; ; n++ {
		disabled := !hasStore(c.deps.State())
		c.mu.Lock()
		b := &c.breaker
		if disabled {
			c.setFailure(nil)
		}
		key, stop := b.failed, b.cause == nil || c.ctx.Err() != nil
		if n%2 == 0 && !b.succeededAt.IsZero() {
			key = b.succeeded
		}
		b.probing = !stop
		c.mu.Unlock()
		if stop {
			return
		}
		start := time.Now()
		err := c.download(key, 1, func([]byte) {})
		c.mu.Lock()
		c.recordResult(key, start, err)
		c.mu.Unlock()
		_ = host.Sleep(c.ctx, probeInterval) // the next iteration checks for cancellation
	}
}
