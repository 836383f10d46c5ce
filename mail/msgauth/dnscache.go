package msgauth

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/lru"
)

// Cache lifetimes. They are fixed because host.DNS returns no TTLs, and they bound the time until a changed record
// takes effect.
const (
	positiveTTL = 5 * time.Minute
	negativeTTL = time.Minute
	errorTTL    = 10 * time.Second // so that an unresponsive name server does not delay every message

	queryTimeout = 5 * time.Second // per query
)

// The cache's memory limit, and the estimated size of an entry apart from its strings, in bytes.
const (
	maxCacheBytes      = 16 << 20
	cacheEntryOverhead = 400
)

// dnsCache caches TXT lookups.
type dnsCache struct {
	dns     host.DNS
	entries *lru.Cache[string, cacheEntry]
}

// cacheEntry is the cached result of one TXT lookup.
type cacheEntry struct {
	records []string
	err     error

	// The parsed key, for DKIM key names. Parsing a key takes as long as verifying a signature.
	key     publicKey
	failure *failure
}

func newDNSCache(dns host.DNS) *dnsCache {
	return &dnsCache{dns, lru.NewSized(maxCacheBytes/2, entrySize)}
}

func entrySize(name string, e cacheEntry) int {
	n := cacheEntryOverhead + len(name)
	for _, s := range e.records {
		n += len(s) + 16
	}
	return n
}

// has reports whether name is cached, so that a lookup would not block.
func (c *dnsCache) has(name string) bool {
	_, ok := c.entries.Get(name)
	return ok
}

// TXT returns the TXT records of name, which must be in lower case. It returns the errors of host.DNS.
func (c *dnsCache) TXT(ctx context.Context, name string) ([]string, error) {
	e := c.lookup(ctx, name)
	return e.records, e.err
}

func (c *dnsCache) lookup(ctx context.Context, name string) cacheEntry {
	if e, ok := c.entries.Get(name); ok {
		return e
	}
	queryCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	e := cacheEntry{}
	e.records, e.err = c.dns.TXT(queryCtx, name)
	ttl := positiveTTL
	switch {
	case host.IsNotFound(e.err):
		ttl, e.records = negativeTTL, nil
	case e.err != nil:
		ttl, e.records = errorTTL, nil
	}
	if e.err != nil && ctx.Err() != nil {
		return e // not cached: the caller's context ended, which says nothing about the name
	}
	if strings.Contains(name, domainKeyInfix) {
		e.key, e.failure = firstValidKey(e.records)
	}
	c.entries.PutFor(name, e, ttl)
	return e
}

// spfResolver adapts dnsCache to the resolver interface of package spf, which recognizes only errors of type
// *net.DNSError.
type spfResolver struct{ *dnsCache }

func dnsError(err error) error {
	var d *net.DNSError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &d) && d.IsNotFound:
		return d
	}
	return &net.DNSError{Err: err.Error(), UnwrapErr: err, IsTemporary: true}
}

func (r spfResolver) LookupTXT(ctx context.Context, name string) ([]string, error) {
	list, err := r.TXT(ctx, strings.ToLower(strings.TrimSuffix(name, ".")))
	for _, s := range list {
		if IsSPF(s) && checkSPFSyntax(s) != nil {
			return nil, errSPFSyntax
		}
	}
	return list, dnsError(err)
}

func (r spfResolver) LookupMX(ctx context.Context, name string) ([]*net.MX, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	list, _, err := r.dns.MX(ctx, name)
	return list, dnsError(err)
}

func (r spfResolver) LookupIPAddr(ctx context.Context, name string) ([]net.IPAddr, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	list, _, err := r.dns.Addrs(ctx, name)
	out := make([]net.IPAddr, len(list))
	for i, a := range list {
		out[i].IP = a.AsSlice()
	}
	return out, dnsError(err)
}

func (r spfResolver) LookupAddr(ctx context.Context, addr string) ([]string, error) {
	a, err := netip.ParseAddr(addr)
	if err != nil {
		return nil, dnsError(err)
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	list, err := r.dns.PTR(ctx, a)
	return list, dnsError(err)
}
