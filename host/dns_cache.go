package host

import (
	"sync"
	"time"

	"github.com/miekg/dns"
)

// Bounds of answers.
const (
	maxCacheTTL     = 10 * time.Second
	maxCacheEntries = 10_000 // questions, twice
)

// dnsCache are those of the last moments. Whoever takes a message asks whether its domain exists, the
// planner asks whose servers it has, and the session asks where they are: the same question three
// times within a second, and for thousands of new domains that is a fifth of all work.
//
// Only records are remembered, never that there are none: a domain that was just set up works at once.
// And only those that say where mail goes: who repairs any other looks at once whether it is right.
type dnsCache struct {
	mu                sync.Mutex // guards what follows; nothing waits under it
	current, previous map[cacheKey]cacheEntry
}

type cacheKey struct {
	name  string
	qtype uint16
}

type cacheEntry struct {
	lookupResult
	expires time.Time
}

func (c *dnsCache) get(key cacheKey, now time.Time) (lookupResult, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry, ok := c.current[key]
	if !ok {
		entry, ok = c.previous[key]
	}
	return entry.lookupResult, ok && now.Before(entry.expires)
}

// put remembers an answer for as long as its records say, and not long.
func (c *dnsCache) put(key cacheKey, res lookupResult, now time.Time) {
	if key.qtype != dns.TypeMX && key.qtype != dns.TypeA && key.qtype != dns.TypeAAAA {
		return
	}
	ttl := maxCacheTTL
	for _, rr := range res.records {
		ttl = min(ttl, time.Duration(rr.Header().Ttl)*time.Second)
	}
	if ttl <= 0 || len(res.records) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil || len(c.current) >= maxCacheEntries {
		c.current, c.previous = map[cacheKey]cacheEntry{}, c.current
	}
	c.current[key] = cacheEntry{res, now.Add(ttl)}
}

// newCacheKey is a question as it is remembered: names are the same in capitals.
func newCacheKey(fqdn string, qtype uint16) cacheKey { return cacheKey{dns.CanonicalName(fqdn), qtype} }
