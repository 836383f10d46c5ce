package outbound

import (
	"context"
	"sync"
	"time"

	"bsmtpd/internal/lru"
)

// Limits for DNS lookups made while an SMTP client waits. A slow lookup continues in the background, so that a
// later request may find its result.
const (
	lookupWait     = 3 * time.Second        // how long a client waits for a lookup
	slowLookupWait = 250 * time.Millisecond // the same while DNS is slow
	slowPeriod     = time.Minute            // how long DNS is considered slow after a wait times out
	lookupTimeout  = 20 * time.Second

	maxLookups       = 200    // concurrent lookups
	maxCachedLookups = 10_000 // per cache generation; about 2 MB
)

// Cache lifetimes.
const (
	positiveTTL = 10 * time.Minute
	negativeTTL = time.Minute // short, because the owner may fix the record
	failureTTL  = 30 * time.Second

	unconfirmedTTL = 5 * time.Second // for a negative answer about which no other node has answered
)

// dnsCache runs DNS-based checks and caches their results.
type dnsCache struct {
	ctx    context.Context // parent context of all lookups
	cancel context.CancelFunc
	wg     sync.WaitGroup // running lookups

	mu          sync.Mutex // guards the fields below; never held during a DNS query
	entries     *lru.Cache[string, *dnsEntry]
	inFlight    int
	lastTimeout time.Time // when a wait last timed out
}

func newDNSCache() *dnsCache {
	c := &dnsCache{entries: lru.New[string, *dnsEntry](maxCachedLookups)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// close cancels and waits for the running lookups, and prevents new ones.
func (c *dnsCache) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
}

// dnsEntry is a pending or completed lookup. Its other fields are written before done is closed.
type dnsEntry struct {
	done    chan struct{}
	result  string // as returned by the query function
	known   bool
	expires time.Time
}

// isFresh reports whether the lookup is still running or its result is unexpired.
func (e *dnsEntry) isFresh(now time.Time) bool {
	select {
	case <-e.done:
		return now.Before(e.expires)
	default:
		return true
	}
}

// lookup returns the cached result for key, running query if there is none. known is false if the query failed or
// did not finish in time. query returns its result and a TTL, which is 0 on failure.
func (c *dnsCache) lookup(ctx context.Context, key string, query func(context.Context) (string, time.Duration)) (result string, known bool) {
	e, wait := c.start(key, query)
	if e == nil {
		return "", false
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-e.done:
		return e.result, e.known
	case <-ctx.Done():
	case <-timer.C:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.lastTimeout = time.Now()
	}
	return "", false
}

// start returns the entry for key, starting a lookup if necessary, and how long the caller may wait for it. The
// entry is nil if too many lookups are running or the cache is closed.
func (c *dnsCache) start(key string, query func(context.Context) (string, time.Duration)) (e *dnsEntry, wait time.Duration) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if wait = lookupWait; now.Sub(c.lastTimeout) < slowPeriod {
		wait = slowLookupWait
	}
	if e, ok := c.entries.Get(key); ok && e.isFresh(now) {
		return e, wait
	}
	if c.inFlight >= maxLookups || c.ctx.Err() != nil {
		return nil, 0
	}
	c.inFlight++
	e = &dnsEntry{done: make(chan struct{})}
	c.entries.Put(key, e)
	c.wg.Go(func() { c.resolve(e, query) })
	return e, wait
}

func (c *dnsCache) resolve(e *dnsEntry, query func(context.Context) (string, time.Duration)) {
	ctx, cancel := context.WithTimeout(c.ctx, lookupTimeout)
	defer cancel()
	result, ttl := query(ctx)
	if e.known = ttl > 0; !e.known {
		ttl = failureTTL
	}
	e.result, e.expires = result, time.Now().Add(ttl)
	close(e.done)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inFlight--
}
