package dnswatch

import (
	"context"
	"net"
	"net/netip"
	"sync"

	"bsmtpd/host"
)

// cachingResolver is a resolver for the time of one look, in which it is asked nothing twice: an SPF record is
// walked once for each of our addresses, and all walks are to see the same one. What records may ask for
// is bounded (RFC 7208 section 4.6.4), and so is this.
type cachingResolver struct {
	host.DNS
	answers sync.Map // by asked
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

// MX implements host.DNS; nobody here asks what is signed.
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
