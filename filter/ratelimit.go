package filter

import (
	"container/list"
	"net/netip"
	"sync"
	"time"
)

// MaxRateBuckets is how many addresses a Rates knows. Those that were not seen for longest leave first.
const MaxRateBuckets = 50_000

// Rate is how often something may happen: so many times at once, and Per again within each Every.
type Rate struct {
	Burst    int
	Refill   int
	Interval time.Duration
}

// RateLimiter bounds how often something may come from one client address, or one /64 of IPv6. Each
// node has its own: they are for a node's safety, and an honest client does not notice.
type RateLimiter struct {
	mu      sync.Mutex // guards the rest; nobody waits while it is held
	buckets map[netip.Prefix]*list.Element
	lru     list.List // of *bucket; the one that was seen last stands in front
}

type bucket struct {
	prefix  netip.Prefix
	tokens  float64 // times
	updated time.Time
}

// NewRateLimiter makes one that has seen nobody.
func NewRateLimiter() *RateLimiter { return &RateLimiter{buckets: map[netip.Prefix]*list.Element{}} }

// Allow takes one time from a client's bucket; false: it is empty. r may change at any time.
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

// WouldAllow is what Allow would say. It takes nothing.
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

// tokensAt is what is in the bucket now, and since when.
func (b *bucket) tokensAt(now time.Time, r Rate) (tokens float64, updated time.Time) {
	tokens, updated = b.tokens, b.updated
	if elapsed := now.Sub(updated); elapsed > 0 && r.Interval > 0 {
		tokens += float64(r.Refill) * float64(elapsed) / float64(r.Interval)
		updated = now
	}
	return min(tokens, float64(r.Burst)), updated
}

// ratePrefix is whom a client's deeds are counted for: whoever has one address of a /64 has all.
func ratePrefix(client netip.Addr) netip.Prefix {
	client = client.Unmap().WithZone("")
	bits := 64
	if client.Is4() {
		bits = 32
	}
	p, _ := client.Prefix(bits)
	return p
}
