package dnswatch

import (
	"context"
	"net"
	"net/netip"
	"sync"

	"bsmtpd/host"
)

// cachingResolver caches all answers for the duration of one domain check. An SPF record is evaluated once per
// source IP, and all evaluations must see the same data. The SPF lookup limits (RFC 7208 section 4.6.4) bound the
// size of the cache.
type cachingResolver struct {
	host.DNS
	answers sync.Map // cacheKey to answer[T]
}

type cacheKey struct{ kind, name string }

type answer[T any] struct {
	records T
	err     error
}

func newCachingResolver(dns host.DNS) host.DNS { return &cachingResolver{DNS: dns} }

func cachedLookup[T any](c *cachingResolver, kind, name string, lookup func() (T, error)) (T, error) {
	key := cacheKey{kind, normalizeHost(name)}
	if cached, ok := c.answers.Load(key); ok {
		a := cached.(answer[T])
		return a.records, a.err
	}
	records, err := lookup()
	c.answers.Store(key, answer[T]{records, err})
	return records, err
}

// MX implements host.DNS. It always reports the answer as unsigned, because the checks do not use DNSSEC.
func (c *cachingResolver) MX(ctx context.Context, domain string) ([]*net.MX, bool, error) {
	records, err := cachedLookup(c, "MX", domain, func() ([]*net.MX, error) {
		records, _, err := c.DNS.MX(ctx, domain)
		return records, err
	})
	return records, false, err
}

// Addrs implements host.DNS.
func (c *cachingResolver) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	records, err := cachedLookup(c, "A", name, func() ([]netip.Addr, error) {
		records, _, err := c.DNS.Addrs(ctx, name)
		return records, err
	})
	return records, false, err
}

// TXT implements host.DNS.
func (c *cachingResolver) TXT(ctx context.Context, name string) ([]string, error) {
	return cachedLookup(c, "TXT", name, func() ([]string, error) { return c.DNS.TXT(ctx, name) })
}
