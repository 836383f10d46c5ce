package msgauth

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
)

// How long an answer is believed. DNS tells us no times here, and an owner who changes a
// record will not wait longer than this.
const (
	positiveTTL = 5 * time.Minute
	negativeTTL = time.Minute
	errorTTL    = 10 * time.Second // so that a dead server does not hold up each message

	queryTimeout = 5 * time.Second // for one question
)

// Octets of memory for answers, and what an answer takes beside its text.
const (
	maxCacheBytes      = 16 << 20
	cacheEntryOverhead = 400
)

// dnsCache remembers TXT records. Half of its room has what was asked for last, the other
// half what was there before; when the first is full it becomes the second, whose answers
// are forgotten.
type dnsCache struct {
	dns host.DNS

	mu         sync.Mutex // guards what follows; nobody waits for DNS while he holds it
	young, old map[string]cacheEntry
	bytes      int // of young
}

type cacheEntry struct {
	records []string
	err     error
	expires time.Time

	// Of a name of keys: to read one takes as long as to check a signature.
	key     publicKey
	failure *failure
}

func newDNSCache(dns host.DNS) *dnsCache {
	return &dnsCache{dns: dns, young: map[string]cacheEntry{}}
}

func (c *dnsCache) get(name string) (cacheEntry, bool) {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.young[name]; ok {
		return e, now.Before(e.expires)
	}
	e, ok := c.old[name]
	if !ok || !now.Before(e.expires) {
		return e, false
	}
	c.putLocked(name, e)
	return e, true
}

// putLocked remembers an answer; a.mu is held.
func (c *dnsCache) putLocked(name string, e cacheEntry) {
	if old, exists := c.young[name]; exists {
		c.bytes -= old.size(name)
	}
	if c.bytes += e.size(name); c.bytes > maxCacheBytes/2 {
		c.young, c.old, c.bytes = map[string]cacheEntry{}, c.young, e.size(name)
	}
	c.young[name] = e
}

func (e cacheEntry) size(name string) int {
	n := cacheEntryOverhead + len(name)
	for _, s := range e.records {
		n += len(s) + 16
	}
	return n
}

// has says that a question would not wait.
func (c *dnsCache) has(name string) bool {
	_, ok := c.get(name)
	return ok
}

// TXT gives the records of a name in lower case. The error is one of a host.DNS.
func (c *dnsCache) TXT(ctx context.Context, name string) ([]string, error) {
	e := c.lookup(ctx, name)
	return e.records, e.err
}

func (c *dnsCache) lookup(ctx context.Context, name string) cacheEntry {
	if e, ok := c.get(name); ok {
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
		return e // it is the asker who had no more time, and that says nothing of the name
	}
	if strings.Contains(name, domainKeyInfix) {
		e.key, e.failure = firstValidKey(e.records)
	}
	e.expires = time.Now().Add(ttl)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.putLocked(name, e)
	return e
}

// spfResolver is a host.DNS as package spf wants it. That knows no error but a *net.DNSError.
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
