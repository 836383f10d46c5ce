package filter

import (
	"container/list"
	"net/netip"
	"sync"
	"time"
)

// MaxRateBuckets is the maximum number of clients that a RateLimiter tracks. The least recently seen is evicted
// first.
const MaxRateBuckets = 50_000

// Rate describes a token bucket that holds up to Burst tokens and gains Refill tokens per Interval.
type Rate struct {
	Burst    int
	Refill   int
	Interval time.Duration
}

// RateLimiter limits the rate of events per client IPv4 address or IPv6 /64. It is local to one node: its purpose
// is to protect that node, and legitimate clients do not reach the limits.
type RateLimiter struct {
	mu      sync.Mutex // guards the fields below; never held while blocking
	buckets map[netip.Prefix]*list.Element
	lru     list.List // of *bucket, most recently seen first
}

// bucket is the token bucket of one client.
type bucket struct {
	prefix  netip.Prefix
	tokens  float64 // available at time updated
	updated time.Time
}

// NewRateLimiter returns an empty RateLimiter.
func NewRateLimiter() *RateLimiter { return &RateLimiter{buckets: map[netip.Prefix]*list.Element{}} }

// Allow takes a token from the client's bucket and reports whether one was available. r may differ between calls.
func (l *RateLimiter) Allow(now time.Time, client netip.Addr, r Rate) bool {
	prefix := ratePrefix(client)
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.buckets[prefix]
	if e == nil {
		if len(l.buckets) >= MaxRateBuckets {
			last := l.lru.Back()
			delete(l.buckets, last.Value.(*bucket).prefix)
			l.lru.Remove(last)
		}
		e = l.lru.PushFront(&bucket{prefix: prefix, tokens: float64(r.Burst), updated: now})
		l.buckets[prefix] = e
	} else {
		l.lru.MoveToFront(e)
	}
	b := e.Value.(*bucket)
	b.tokens, b.updated = b.tokensAt(now, r)
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}

// WouldAllow is like Allow, but does not take a token.
func (l *RateLimiter) WouldAllow(now time.Time, client netip.Addr, r Rate) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.buckets[ratePrefix(client)]
	if e == nil {
		return true
	}
	tokens, _ := e.Value.(*bucket).tokensAt(now, r)
	return tokens >= 1
}

// tokensAt returns the bucket's token count and update time after refilling it up to now.
func (b *bucket) tokensAt(now time.Time, r Rate) (tokens float64, updated time.Time) {
	tokens, updated = b.tokens, b.updated
	if elapsed := now.Sub(updated); elapsed > 0 && r.Interval > 0 {
		tokens += float64(r.Refill) * float64(elapsed) / float64(r.Interval)
		updated = now
	}
	return min(tokens, float64(r.Burst)), updated
}

// ratePrefix returns the bucket key for a client. IPv6 uses the /64, because one client controls all of its
// addresses.
func ratePrefix(client netip.Addr) netip.Prefix {
	client = client.Unmap().WithZone("")
	bits := 64
	if client.Is4() {
		bits = 32
	}
	p, _ := client.Prefix(bits)
	return p
}
