package outbound

import (
	"context"
	"sync"
	"time"
)

// Questions to DNS while a client waits. One that has no answer in time goes on, so that who asks
// again may find it.
const (
	lookupWait     = 3 * time.Second        // a client waits so long for one answer,
	slowLookupWait = 250 * time.Millisecond // and so long while DNS is slow:
	slowPeriod     = time.Minute            // since an answer was last late
	lookupTimeout  = 20 * time.Second

	maxLookups       = 200    // at a time
	maxCachedLookups = 20_000 // that are remembered, some 4 MB
)

// How long an answer is believed.
const (
	positiveTTL = 10 * time.Minute
	negativeTTL = time.Minute // its owner may have mended it
	failureTTL  = 30 * time.Second
)

// dnsCache asks DNS, and remembers what it makes of the answers. When half of its room is full, the
// other half is forgotten.
type dnsCache struct {
	ctx    context.Context // of all questions
	cancel context.CancelFunc
	wg     sync.WaitGroup // questions

	mu                sync.Mutex // guards the rest; nobody waits for DNS while he holds it
	current, previous map[string]*dnsEntry
	inFlight          int
	lastTimeout       time.Time // an answer was, last
}

func newDNSCache() *dnsCache {
	c := &dnsCache{}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// close ends all questions; there are none afterwards.
func (c *dnsCache) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.wg.Wait()
}

// dnsEntry is one, or the wait for it: its fields are written before done is closed.
type dnsEntry struct {
	done    chan struct{}
	result  string // in words of whoever asks
	known   bool
	expires time.Time
}

// isFresh reports whether there is no need to ask again.
func (e *dnsEntry) isFresh(now time.Time) bool {
	select {
	case <-e.done:
		return now.Before(e.expires)
	default:
		return true
	}
}

// lookup gives what question makes of DNS, or what it has made of it before under this name. Not
// known: there was no answer in time. question says for how long its answer is good, and 0 if there
// is none.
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

// start finds an answer or asks; nil: there are too many questions already, or none any more. wait is how long the
// client may be held up.
func (c *dnsCache) start(key string, query func(context.Context) (string, time.Duration)) (e *dnsEntry, wait time.Duration) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if wait = lookupWait; now.Sub(c.lastTimeout) < slowPeriod {
		wait = slowLookupWait
	}
	if e = c.current[key]; e == nil {
		if e = c.previous[key]; e != nil {
			c.store(key, e)
		}
	}
	if e != nil && e.isFresh(now) {
		return e, wait
	}
	if c.inFlight >= maxLookups || c.ctx.Err() != nil {
		return nil, 0
	}
	c.inFlight++
	e = &dnsEntry{done: make(chan struct{})}
	c.store(key, e)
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

// store remembers an answer; a.mu is held.
func (c *dnsCache) store(key string, e *dnsEntry) {
	if len(c.current) >= maxCachedLookups/2 || c.current == nil {
		c.current, c.previous = map[string]*dnsEntry{}, c.current
	}
	c.current[key] = e
}
