package host

import (
	"time"

	"github.com/miekg/dns"

	"bsmtpd/internal/lru"
)

// Limits of dnsCache.
const (
	maxCacheTTL     = 10 * time.Second
	maxCacheEntries = 10_000 // in each of the two generations
)

// dnsCache caches DNS answers for a few seconds. Accepting a message, planning its delivery and opening the session
// send the same query three times within a second. With thousands of new domains, these queries are a fifth of all
// work.
//
// Negative answers are not cached, so a newly set up domain works immediately. Only MX, A and AAAA records are
// cached, because a user who fixes any other record rechecks it right away.
type dnsCache struct {
	*lru.Cache[cacheKey, lookupResult]
}

func newDNSCache() dnsCache { return dnsCache{lru.New[cacheKey, lookupResult](maxCacheEntries)} }

type cacheKey struct {
	name  string
	qtype uint16
}

// put caches an MX, A or AAAA answer for the smallest TTL of its records, up to maxCacheTTL.
func (c dnsCache) put(key cacheKey, res lookupResult) {
	if key.qtype != dns.TypeMX && key.qtype != dns.TypeA && key.qtype != dns.TypeAAAA {
		return
	}
	ttl := maxCacheTTL
	for _, rr := range res.records {
		ttl = min(ttl, time.Duration(rr.Header().Ttl)*time.Second)
	}
	if ttl > 0 && len(res.records) > 0 {
		c.PutFor(key, res, ttl)
	}
}

// newCacheKey returns the cache key of a query. Names are case-insensitive.
func newCacheKey(fqdn string, qtype uint16) cacheKey { return cacheKey{dns.CanonicalName(fqdn), qtype} }
