package filter

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/filter/sender"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Limits on the DNS lookups about a sender.
const (
	senderDNSTimeout = 3 * time.Second // for the queries about one client or domain
	maxReverseNames  = 3               // PTR names that are confirmed
	maxCachedLookups = 20_000          // the cache is cleared when full
	lookupTTL        = 5 * time.Minute
	failedLookupTTL  = 30 * time.Second // so that an unresponsive name server does not delay every message
)

// senderDNS looks up clients' names and senders' domains, and caches the results.
type senderDNS struct {
	dns     host.DNS
	clients lookupCache[netip.Addr, sender.Reverse]
	domains lookupCache[mail.Domain, sender.DomainStatus]
}

// lookupCache caches the results of a lookup, whose zero value means that it failed.
type lookupCache[K, V comparable] struct {
	mu      sync.Mutex // never held during a lookup
	entries map[K]cachedLookup[V]
}

type cachedLookup[V any] struct {
	value   V
	expires time.Time
}

// cached returns the result for key, and whether it is current.
func (c *lookupCache[K, V]) cached(key K) (V, bool) {
	c.mu.Lock()
	e := c.entries[key]
	c.mu.Unlock()
	return e.value, time.Now().Before(e.expires)
}

func (c *lookupCache[K, V]) get(ctx context.Context, key K, lookup func(context.Context, K) V) V {
	if v, ok := c.cached(key); ok {
		return v
	}
	ctx, cancel := context.WithTimeout(ctx, senderDNSTimeout)
	defer cancel()
	var failed V
	e := cachedLookup[V]{lookup(ctx, key), time.Now().Add(lookupTTL)}
	if e.value == failed {
		e.expires = time.Now().Add(failedLookupTTL)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil || len(c.entries) >= maxCachedLookups {
		c.entries = map[K]cachedLookup[V]{}
	}
	c.entries[key] = e
	return e.value
}

// reverse returns the forward-confirmed reverse DNS name of a client.
func (d *senderDNS) reverse(ctx context.Context, client netip.Addr) sender.Reverse {
	return d.clients.get(ctx, client.Unmap().WithZone(""), d.lookupReverse)
}

func (d *senderDNS) lookupReverse(ctx context.Context, client netip.Addr) sender.Reverse {
	names, err := d.dns.PTR(ctx, client)
	switch {
	case err != nil && !host.IsNotFound(err):
		return sender.Reverse{}
	case len(names) == 0:
		return sender.Reverse{Status: sender.ReverseMissing}
	}
	status := sender.ReverseUnconfirmed
	for _, name := range names[:min(len(names), maxReverseNames)] {
		if _, err := mail.ParseDomain(name); err != nil {
			continue // spaces and brackets could forge the client's address in what scanners receive
		}
		addrs, _, err := d.dns.Addrs(ctx, name)
		if slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == client }) {
			return sender.Reverse{Name: strings.TrimSuffix(name, "."), Status: sender.ReverseConfirmed}
		}
		if err != nil && !host.IsNotFound(err) || len(names) > maxReverseNames {
			status = sender.ReverseUnknown
		}
	}
	return sender.Reverse{Status: status}
}

// domain returns whether a domain can receive mail (RFC 5321 section 5.1).
func (d *senderDNS) domain(ctx context.Context, name mail.Domain) sender.Domain {
	return sender.Domain{Name: name, Status: d.domains.get(ctx, name, d.lookupDomain)}
}

func (d *senderDNS) lookupDomain(ctx context.Context, name mail.Domain) sender.DomainStatus {
	records, _, err := d.dns.MX(ctx, string(name))
	switch {
	case errors.Is(err, host.ErrNoName):
		return sender.DomainMissing
	case err != nil && !host.IsNotFound(err):
		return sender.DomainUnknown
	case len(records) == 1 && records[0].Host == ".":
		return sender.DomainNullMX
	case len(records) > 0:
		return sender.DomainOK
	}
	switch _, _, err := d.dns.Addrs(ctx, string(name)); {
	case err == nil:
		return sender.DomainOK
	case host.IsNotFound(err):
		return sender.DomainNoServer
	}
	return sender.DomainUnknown
}
